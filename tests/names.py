"""Which names a release has documented, and which private ones leave their module.

All of it is read from the source, without types. So a use of `other._name` goes unnoticed in a
module that has a `_name` of its own.
"""

from __future__ import annotations

import ast
import io
import re
import subprocess
import tarfile
from fnmatch import fnmatch

import pytest

from tests.house import PACKAGES, ROOT

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
# The commits of all releases, the latest first.
RELEASES = re.findall(
    r"(?m)^[\d-]+, commit `(\w+)`", (ROOT / "docs/reference/release-notes.md").read_text()
)
DOCUMENTED = re.findall(
    r"(?s)generated: library (.*?)-->", (ROOT / "docs/reference/library.md").read_text()
)[0].split()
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
    """The name of the module in that file, if the manual documents it; else None."""
    name = path.removesuffix(".py").replace("/", ".").removesuffix(".__init__")
    is_documented = any(fnmatch(name, pattern) for pattern in DOCUMENTED)
    return name if is_documented and not re.search(r"/_[a-z]", path) else None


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
