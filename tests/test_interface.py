"""A program that follows the manual of the last release finds its names, and its calls fit.

The release's source is read from the repository's history. Its commands, options, configuration
keys, JSON fields, routes and metrics are compared with today's, and so are the Python modules that
its `docs/reference/library.md` names.
"""

import ast
import importlib
import inspect
import os
import re
import subprocess
import sys
from fnmatch import fnmatch

import pytest

from tests.house import FUNCTIONS, PACKAGES, ROOT
from tests.support.monitoring_page import METRICS

pytestmark = pytest.mark.xdist_group("interface")
# What the release notes name as removed, with its upgrade step.
REMOVED = {
    "dfs.client.snapshots:LOOKS",
    "dfs.client.snapshots:LOOK_S",
    "dfs.messages.audit:TOO_EARLY",
    "dfs.messages.classes:RETURNS_TOO_EARLY",
    "dfs.messages.classes:TOO_EARLY",
    "dfs.messages.erasure:LEVEL",
    "dfs.messages.erasure:TOO_EARLY",
    "dfs.messages.mirror:TOO_EARLY",
    "dfs.messages.snapshots:LEVEL",
    "dfs.messages.snapshots:TOO_EARLY",
    "dfs.messages.trash:LEVEL",
}
REMOVED_COMMAND = "dfs s3 bucket strict"
REMOVED_FIELD = "--json strict"


def git(*arguments):
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True)
    if done.returncode:
        pytest.skip("needs the history of this repository")
    return done.stdout


@pytest.fixture(scope="module")
def release():
    notes = (ROOT / "docs/reference/release-notes.md").read_text()
    return re.search(r"(?m)^[\d-]+, commit `(\w+)`", notes)[1]


def interface_of(source):
    command = [sys.executable, "-P", ROOT / "tests/interface.py"]
    variables = os.environ | {"PYTHONPATH": str(source)}
    return set(subprocess.check_output(command, env=variables, text=True).splitlines())


def test_commands_keys_fields_and_routes_are_still_there(release, tmp_path):
    git("archive", f"--output={tmp_path / 'source.tar'}", release, *PACKAGES)
    subprocess.run(["tar", "-xf", "source.tar"], cwd=tmp_path, check=True)
    old = interface_of(tmp_path)
    assert {"dfs status --json", "client.toml masters", "GET /api/v1/me responses.name"} <= old
    lost = old - interface_of(ROOT)
    assert {one for one in lost if not one.startswith(REMOVED_COMMAND)} == {REMOVED_FIELD}


def test_metrics_are_still_there(release):
    """`tests/metrics` compares today's page with what the processes report."""
    metric = re.compile(r"\b(?:dfs|process)_\w+")
    old = set(metric.findall(git("show", f"{release}:docs/reference/metrics.md")))
    assert "dfs_raft_term" in old
    assert old - set(metric.findall(METRICS)) == set()


@pytest.fixture(scope="module")
def released(release):
    """The definitions of the documented modules, by `module:name`."""
    page = git("show", f"{release}:docs/reference/library.md")
    patterns = re.search(r"(?s)generated: library (.*?)-->", page)[1].split()
    found = {}
    for path in git("ls-tree", "-r", "--name-only", release, "dfs").split():
        module = path.removesuffix(".py").replace("/", ".").removesuffix(".__init__")
        is_public = path.endswith(".py") and "._" not in module
        if is_public and any(fnmatch(module, pattern) for pattern in patterns):
            tree = ast.parse(git("show", f"{release}:{path}"))
            found |= {f"{module}:{name}": node for name, node in public_names(tree)}
    assert "dfs.errors:Failure" in found
    return found


def assigned(node):
    targets = getattr(node, "targets", [getattr(node, "target", None)])
    names = (name for target in targets for name in getattr(target, "elts", [target]))
    return [name.id for name in names if isinstance(name, ast.Name)]


def public_names(tree):
    """Yield the dotted names that a module defines or exports, each with its node."""
    for node in tree.body:
        names = [getattr(node, "name", "_"), *assigned(node)]
        if "__all__" in names:
            names = ast.literal_eval(node.value)
        elif isinstance(node, ast.ImportFrom):
            names = [name.name for name in node.names if name.asname == name.name]
        yield from ((name, node) for name in names if name[0] != "_" and name != "log")
        if isinstance(node, ast.ClassDef) and node.name[0] != "_":
            methods = (one for one in node.body if isinstance(one, FUNCTIONS))
            public = (one for one in methods if one.name[0] != "_" or one.name == "__init__")
            yield from ((f"{node.name}.{one.name}", one) for one in public)


def find(path):
    module, dotted = path.split(":")
    found = importlib.import_module(module)
    for name in dotted.split("."):
        found = inspect.getattr_static(found, name, None) or getattr(found, name)
    return found


def is_missing(path):
    try:
        find(path)
    except ImportError, AttributeError:
        return True
    return False


def test_every_name_is_still_there(released):
    assert set(filter(is_missing, released)) == REMOVED


def takes_the_calls(old, function):
    """Whether each old argument still reaches the parameter of its name."""
    positional = [one.arg for one in (*old.posonlyargs, *old.args)]
    named = [one.arg for one in old.kwonlyargs]
    needed = [name for name, default in zip(named, old.kw_defaults, strict=True) if not default]
    shortest = positional[: len(positional) - len(old.defaults)], needed
    for arguments, keywords in (shortest, (positional, named)):
        try:
            bound = inspect.signature(function).bind(*arguments, **{one: one for one in keywords})
        except TypeError:
            return False
        if any(isinstance(was, str) and name != was for name, was in bound.arguments.items()):
            return False
    return True


def test_functions_take_the_calls_that_they_took(released):
    changed = []
    for path, node in released.items():
        if isinstance(node, FUNCTIONS) and path not in REMOVED:
            function = getattr(find(path), "__func__", find(path))
            if inspect.isfunction(function) and not takes_the_calls(node.args, function):
                changed.append(path)
    assert changed == []


def test_a_changed_signature_is_noticed():
    old = ast.parse("def f(a, b=0, *, c=0): ...").body[0].args
    assert takes_the_calls(old, lambda a, b=0, d=0, *, c=0: None)
    assert not takes_the_calls(old, lambda a, d=0, b=0, *, c=0: None)
    assert not takes_the_calls(old, lambda a, b, *, c=0: None)
    assert not takes_the_calls(old, lambda a, b=0: None)


def test_records_keep_their_fields_and_messages_their_order(released):
    changed = []
    for path, node in released.items():
        if isinstance(node, ast.ClassDef):
            cls, old = find(path), [name for one in node.body for name in assigned(one)]
            known = {name for base in cls.__mro__ for name in inspect.get_annotations(base)}
            lost = [name for name in old if name not in known and not hasattr(cls, name)]
            fields = getattr(cls, "__struct_fields__", ())
            is_in_order = [one for one in fields if one in old] == [o for o in old if o in fields]
            changed += [f"{path}.{name}" for name in lost if name[0] != "_"]
            changed += [path] * (not is_in_order)
    assert changed == []
