"""Programs that were written against earlier releases find every documented name."""

from __future__ import annotations

import ast
import importlib
import inspect
import re
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from dfs import aliases
from tests.house import PACKAGES, ROOT
from tests.names import (
    FUNCTIONS,
    RELEASES,
    attributes_in,
    public_module,
    public_names,
    released_files,
)

RELEASE = "07e69c4f"  # the first of which all names and signatures are kept
pytestmark = pytest.mark.xdist_group("aliases")


@pytest.fixture(autouse=True, scope="module")
def _forget_the_trees():
    """They are millions of objects, which each later garbage collection would visit."""
    yield
    for cached in (released_sources, parsed, compared_modules, present_definitions):
        cached.cache_clear()


@cache
def released_sources(release):
    """The text of each public module."""
    files = released_files(release).items()
    return {module: source for path, source in files if (module := public_module(path))}


@cache
def parsed(source):
    """Many releases have the same file. Bodies without public attributes are dropped."""
    tree = ast.parse(source)
    lines = source.splitlines()
    for top in tree.body:
        for node in top.body if isinstance(top, ast.ClassDef) else [top]:
            if isinstance(node, FUNCTIONS):
                text = b"".join(lines[node.lineno - 1 : node.end_lineno])
                if not re.search(rb"self\.[^_]", text):
                    node.body = []
    return tree


def find(module, dotted):
    found = importlib.import_module(module)
    for name in dotted.split("."):
        found = getattr(found, name)
    return found


@pytest.mark.long_except(RELEASE, *RELEASES[:3])  # the other tests parse these anyway
@pytest.mark.parametrize("release", RELEASES)
def test_public_names_are_found_by_their_old_paths(release):
    missing = []
    for module, source in released_sources(release).items():
        for name in ("__name__", *dict(public_names(parsed(source)))):
            try:
                find(module, name)
            except ImportError, AttributeError:
                missing.append(f"{module}:{name}")
    is_early = RELEASES.index(release) > RELEASES.index(RELEASE)
    gone = removed_names() if is_early else ()
    missing = [name for name in missing if name not in gone]
    assert not missing, "\n".join(missing)


def removed_names():
    text = re.sub(r"#.*\n", "", (ROOT / "tests/removed_names.txt").read_text())
    rows = map(str.split, text.replace("\n ", " ").splitlines())
    return {f"{module}:{name}" for module, *names in rows for name in names}


def test_no_old_module_hides_a_present_one():
    paths = (ROOT / name.replace(".", "/") for name in aliases.MODULES)
    assert not [p for p in paths if p.with_suffix(".py").exists() or (p / "__init__.py").exists()]


@cache
def compared_modules():
    """Those of the releases whose signatures are compared."""
    versions = (item for one in (RELEASE, *RELEASES[:3]) for item in released_sources(one).items())
    return [(module, parsed(source)) for module, source in dict.fromkeys(versions)]


def definitions(*kinds):
    """Yield their functions or classes: the old path, the node, what it is now."""
    for module, tree in compared_modules():
        for name, node in public_names(tree):
            if isinstance(node, kinds):
                yield f"{module}:{name}", node, find(module, name)


def calls_of(node):
    """Yield the shortest and the longest calls that the function took: (arguments, keywords)."""
    known = node.args
    positional = [each.arg for each in (*known.posonlyargs, *known.args)]
    keywords = [each.arg for each in known.kwonlyargs]
    needed = [name for name, given in zip(keywords, known.kw_defaults, strict=True) if not given]
    yield positional[: len(positional) - len(known.defaults)], needed
    yield positional, keywords


def constructor_of(node, cls):
    """Return a class's `__init__`, or the one that its fields have generated; None for neither."""
    for member in node.body:
        if isinstance(member, FUNCTIONS) and member.name == "__init__":
            return member
    if not any(hasattr(cls, a) for a in ("__dataclass_fields__", "_fields", "__struct_fields__")):
        return None
    head = " ".join(map(ast.unparse, (*node.decorator_list, *node.keywords)))
    positional, named = ["self"], []
    for field in (each for each in node.body if isinstance(each, ast.AnnAssign)):
        text = ast.unparse(field)
        if "ClassVar" not in text and "init=False" not in text:
            has_default = field.value and ("= field(" not in text or "default" in text)
            among = named if "kw_only=True" in head + text else positional
            among.append(field.target.id + "=0" * bool(has_default))
    parameters = ", ".join(positional + ["*"] * bool(named) + named)
    return ast.parse(f"def __init__({parameters}): ...").body[0] if positional[1:] + named else None


def takes_the_calls(node, function):
    """Whether each old argument reaches the parameter of its name, or of its new name."""
    renamed, signature = {}, inspect.signature(function)
    while getattr(getattr(function, "__code__", None), "co_filename", "") == aliases.__file__:
        known = inspect.getclosurevars(function).nonlocals
        if "find" in known:  # a method that is defined elsewhere
            return takes_the_calls(node, known["find"](known["name"]))
        if "old" not in known:
            converter = find("dfs.retired", known["new"])
            return takes_the_calls(node, with_self(converter))
        renamed[known["old"]], function = known["new"], function.__wrapped__
    given = {each.arg for each in node.args.posonlyargs} | {"self", "cls"}
    for arguments, keywords in calls_of(node):
        first = [name for name in arguments if name in given]
        by_name = [name for name in arguments if name not in given] + keywords
        for positional, named in ((arguments, keywords), (first, by_name)):
            named = {renamed.get(name, name): name for name in named}
            try:
                bound = signature.bind(*positional, **named).arguments
            except TypeError:
                return False
            plain = [(key, was) for key, was in bound.items() if isinstance(was, str)]
            if any(key != renamed.get(was, was) and was not in given for key, was in plain):
                return False
    return True


def with_self(function):
    """Return a function that has this one's parameters after a `self`."""

    def method(): ...

    signature = inspect.signature(function)
    first = inspect.Parameter("self", inspect.Parameter.POSITIONAL_ONLY)
    method.__signature__ = signature.replace(parameters=[first, *signature.parameters.values()])
    return method


def present_tree(module):
    return parsed(Path(importlib.import_module(module).__file__).read_bytes())


@cache
def present_definitions(module):
    return dict(public_names(present_tree(module)))


def is_declared_to_take(old, path, cls=None):
    """Whether the present source takes the old calls. Unlike the loaded object, it has neither
    inherited fields nor the aliases of earlier releases, just as the old source."""
    module, name = path.split(":")
    node = present_definitions(aliases.present_name(module)).get(name)
    if isinstance(node, ast.ClassDef):
        node = constructor_of(node, cls)
    if not isinstance(node, FUNCTIONS):
        return False
    (needed, needed_named), (positional, named) = calls_of(node)
    (old_needed, old_needed_named), (old_positional, old_named) = calls_of(old)
    return (
        positional[: len(old_positional)] == old_positional
        and {*old_named} <= {*named}
        and {*needed, *needed_named} <= {*old_needed, *old_needed_named}
    )


def test_functions_and_methods_take_the_calls_that_they_took():
    changed = []
    for path, node, found in definitions(*FUNCTIONS):
        function = getattr(found, "__func__", found)
        if not inspect.isfunction(function):
            continue  # a property, a command or the like
        is_property = any("property" in ast.unparse(each) for each in node.decorator_list)
        if is_property or not (is_declared_to_take(node, path) or takes_the_calls(node, function)):
            changed.append(path)
    assert not changed, "\n".join(changed)


def test_constructors_take_the_calls_that_they_took():
    changed = []
    for path, node, cls in definitions(ast.ClassDef):
        old = constructor_of(node, cls)
        if old and not is_declared_to_take(old, path, cls):
            new = cls.__new__ if issubclass(cls, tuple) else cls.__init__
            if not takes_the_calls(old, new if inspect.isfunction(new) else with_self(cls)):
                changed.append(path)
    assert not changed, "\n".join(changed)


@cache
def present_classes(module):
    is_ours = module.partition(".")[0] in PACKAGES
    nodes = present_tree(module).body if is_ours else ()
    return {node.name: attributes_in(node) for node in nodes if isinstance(node, ast.ClassDef)}


def test_classes_keep_their_fields_members_and_attributes():
    missing = []
    for path, node, cls in definitions(ast.ClassDef):
        lost = {name for name in attributes_in(node) if not hasattr(cls, name)}
        for base in cls.__mro__ if lost else ():
            lost -= present_classes(base.__module__).get(base.__name__, set())
        missing += [f"{path}.{name}" for name in sorted(lost)]
    assert not missing, "\n".join(missing)


def test_messages_keep_their_fields():
    for module, tree in compared_modules():
        for name, node in public_names(tree) if module.startswith("dfs.messages") else ():
            if isinstance(node, ast.ClassDef) and node.keywords:
                old = [each.target.id for each in node.body if isinstance(each, ast.AnnAssign)]
                now = find(module, name).__struct_fields__
                assert [field for field in now if field in old] == old, name


def test_an_old_module_is_the_new_one_in_a_fresh_process():
    script = """
import master.chunks.settling, dfs.s3.signing
from dfs.people.visitor import Visitor
from dfs.config import from_table
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.s3.auth import sigv4
assert Visitor is Principal and dfs.s3.signing is sigv4 and sigv4.__spec__.name == sigv4.__name__
"""
    subprocess.run([sys.executable, "-c", script], cwd=ROOT, check=True)


def test_an_old_attribute_is_the_new_one():
    from master.locks.table import LockedFile

    file = LockedFile(keeper=6)
    file.keeper += 1
    assert (file.keeper, file.delegate) == (7, 7)


def test_a_renamed_parameter_has_both_names():
    from dfs.cli.operators.fsck import Repair

    assert Repair(mended=["a"]) == Repair(repaired=["a"]) == Repair(["a"]) != Repair()
    with pytest.raises(TypeError):
        Repair(mended=[], repaired=[])


def test_a_name_that_never_existed_is_an_ordinary_error():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("dfs.s3.nothing")
    assert not hasattr(importlib.import_module(next(iter(aliases.NAMES))), "nothing")
