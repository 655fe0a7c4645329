"""Which names are public, which of them are new, and which private ones leave their module.

All of it is read from the source, without types. So a use of `other._name` goes unnoticed in a
module that has a `_name` of its own.
"""

from __future__ import annotations

import ast
import io
import re
import subprocess
import tarfile

import pytest

from tests.house import PACKAGES, ROOT, Module

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
# The commits of all releases, the latest first.
RELEASES = re.findall(
    r"(?m)^[\d-]+, commit `(\w+)`", (ROOT / "docs/reference/release-notes.md").read_text()
)
# Messages and levels are public by their nature.
NEED_NO_ENTRY = ("dfs.messages.", "dfs.upgrade.levels.")
# Public names of Python's library: those of named tuples, and `os._exit`.
OF_PYTHON = {"_asdict", "_fields", "_make", "_replace", "_exit"}


def released_files(release):
    """The content of each Python file of that commit, by its path."""
    archive = subprocess.run(["git", "archive", release, *PACKAGES], cwd=ROOT, capture_output=True)
    if archive.returncode:
        pytest.skip(f"needs the history of this repository, with {release}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        return {file.name: tar.extractfile(file).read() for file in tar if file.name[-3:] == ".py"}


def public_module(path):
    """The name of the module in that file; None for a private one, and for other files."""
    if path.endswith(".py") and not re.search(r"/_[a-z]", path):
        return path.removesuffix(".py").replace("/", ".").removesuffix(".__init__")
    return None


def public_names(tree):
    """Yield the dotted names that a module defines or exports, each with its node."""
    for node in tree.body:
        if isinstance(node, ast.ImportFrom):
            yield from ((name.name, node) for name in node.names if name.asname == name.name)
        for target in getattr(node, "targets", [getattr(node, "target", None)]):
            if isinstance(target, ast.Name) and target.id == "__all__":
                yield from ((name, node) for name in ast.literal_eval(node.value))
            for name in getattr(target, "elts", [target]):
                if isinstance(name, ast.Name) and name.id[0] != "_" and name.id != "log":
                    yield name.id, node
        if isinstance(node, (*FUNCTIONS, ast.ClassDef)) and node.name[0] != "_":
            yield node.name, node
            for member in node.body if isinstance(node, ast.ClassDef) else ():
                if isinstance(member, FUNCTIONS) and member.name[0] != "_":
                    yield f"{node.name}.{member.name}", member


def attributes_in(node):
    """Return the fields, members and attributes that a class's body or its methods assign."""
    names = {
        name.id
        for member in node.body
        for target in getattr(member, "targets", [getattr(member, "target", None)])
        for name in getattr(target, "elts", [target])
        if isinstance(name, ast.Name)
    }
    for each in ast.walk(node):
        if isinstance(each, ast.Attribute) and isinstance(each.ctx, ast.Store):
            names |= {each.attr} if getattr(each.value, "id", "") == "self" else set()
    return {name for name in names if name[0] != "_"}


def new_public_names(present, released):
    """Return `module:name` for all that is public in these modules, and not in those files."""
    now = {module.name: module for module in present}
    then = {}
    for path, content in released.items():
        old = Module(path, content.decode())
        then[old.name] = now[old.name] if now.get(old.name) == old else old  # parsed only once
    new = set()
    for name, module in now.items():
        if not public_module(module.path) or f"{name}.".startswith(NEED_NO_ENTRY):
            continue
        before = dict(_exported(then[name], then)) if name in then else {}
        for exported, node in _exported(module, now):
            if before.get(exported) is not node and not _is_message(node):
                added = _with_members(exported, node)
                if exported in before:
                    added -= _with_members(exported, before[exported])
                new |= {f"{name}:{each}" for each in added}
    return new


def _exported(module, modules):
    """Yield a module's public names, each with its definition, even if a private module has it."""
    origins = module.aliases()
    classes = {node.name: node for node in module.tree.body if isinstance(node, ast.ClassDef)}
    for name, node in (dict(public_names(module.tree)) | classes).items():  # over `__all__`
        if "." in name or name[0] == "_":
            continue
        home, _, original = origins.get(name, "").rpartition(".")
        if home in modules and not public_module(modules[home].path):
            node = dict(public_names(modules[home].tree)).get(original, node)
        yield name, node


def _with_members(name, node):
    if not isinstance(node, ast.ClassDef):
        return {name}
    defined = {each.name for each in node.body if isinstance(each, (*FUNCTIONS, ast.ClassDef))}
    return {name} | {f"{name}.{each}" for each in defined | attributes_in(node) if each[0] != "_"}


def _is_message(node):
    return isinstance(node, ast.ClassDef) and any(each.arg == "tag" for each in node.keywords)


def foreign_private_names(modules):
    """The uses of another module's underscore names, each under its line in the exceptions."""
    defined = {module.name: _private_definitions(module) for module in modules}
    ours = set().union(*defined.values()) - OF_PYTHON
    found = {}
    for module in modules:
        uses = [
            (alias.name, node)
            for node in module.nodes(ast.ImportFrom)
            for alias in node.names
            if alias.name in defined.get(node.module, ())
        ]
        foreign = ours - defined[module.name]
        uses += [(node.attr, node) for node in module.nodes(ast.Attribute) if node.attr in foreign]
        for name, node in uses:
            found[f"{module.path} {name}"] = module.at(node, f"uses {name} of another module")
    return found


def _private_definitions(module):
    """Its functions, classes, constants, fields and attributes that begin with one underscore."""
    names = {node.name for node in module.nodes(*FUNCTIONS, ast.ClassDef)}
    for scope in (module.tree, *module.nodes(ast.ClassDef)):
        for statement in scope.body:
            for target in getattr(statement, "targets", [getattr(statement, "target", None)]):
                names |= {getattr(each, "id", "") for each in getattr(target, "elts", [target])}
    for node in module.nodes(ast.Attribute):
        if isinstance(node.ctx, ast.Store) and getattr(node.value, "id", "") in ("self", "cls"):
            names.add(node.attr)
    return {name for name in names if re.match(r"_[^_]", name)}
