"""Programs that were written against earlier releases find every public name by its old path."""

from __future__ import annotations

import ast
import importlib
import inspect
import io
import subprocess
import sys
import tarfile
from functools import cache

import pytest

from dfs import aliases
from tests.house import PACKAGES, ROOT

RELEASE = "07e69c4f"
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
DOCUMENTED = (
    *(
        f"dfs.client.{name}"
        for name in ["client", "tree", "trash", "versions", "snapshots", "diff", "feed"]
    ),
    *("dfs.client.file.open_file", "dfs.config", "dfs.errors", "dfs.layout", "dfs.cli.main"),
    *(f"dfs.runtime.{name}" for name in ["clock", "disk", "env", "network", "real.env"]),
)
# Methods of internal objects that went with the faults that they were part of.
REMOVED = [
    "ClusterTarget.share",
    "ClusterTarget.know",
    "WriteBack.discard",
    "Opens.leave",
    "Opens.is_used",
    "Opens.let_go",
    "Sessions.leave_inode",
    "Leases.is_unseen",
    "Destination.as_root",
    "Destination.mode",
    "Destination.create",
    "TrashLimits.is_spent",
    "SnapshotService.has_scheduled",
]
pytestmark = pytest.mark.xdist_group("aliases")


@cache
def released_modules():
    archive = subprocess.run(["git", "archive", RELEASE, *PACKAGES], cwd=ROOT, capture_output=True)
    if archive.returncode:
        pytest.skip(f"needs the history of this repository, with {RELEASE}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        return {
            file.name[:-3].replace("/", ".").removesuffix(".__init__"): ast.parse(
                tar.extractfile(file).read()
            )
            for file in tar
            if file.name.endswith(".py")
        }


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


def find(module, dotted):
    found = importlib.import_module(module)
    for name in dotted.split("."):
        found = getattr(found, name)
    return found


def test_every_public_name_is_found_by_its_old_path():
    missing = []
    for module, tree in released_modules().items():
        for name in ("__name__", *dict(public_names(tree))):
            try:
                find(module, name)
            except (ImportError, AttributeError):
                missing += [f"{module}:{name}"] * (name not in REMOVED)
    assert not missing, "\n".join(missing)


def calls_of(node):
    """Yield the shortest and the longest calls that the function took: (arguments, keywords)."""
    known = node.args
    positional = [each.arg for each in (*known.posonlyargs, *known.args)]
    keywords = [each.arg for each in known.kwonlyargs]
    needed = [name for name, given in zip(keywords, known.kw_defaults, strict=True) if not given]
    yield positional[: len(positional) - len(known.defaults)], needed
    yield positional, keywords


@pytest.mark.parametrize("module", DOCUMENTED)
def test_documented_functions_take_the_calls_that_they_took(module):
    for name, node in public_names(released_modules()[module]):
        function = find(module, name)
        function = getattr(function, "__func__", function)
        if isinstance(node, FUNCTIONS) and inspect.isfunction(function):
            for arguments, keywords in calls_of(node):
                bound = inspect.signature(function).bind(*arguments, **{k: k for k in keywords})
                assert all(key == was for key, was in bound.arguments.items()), name


def test_messages_keep_their_fields():
    for module, tree in released_modules().items():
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

    file = LockedFile()
    file.keeper = 7
    assert (file.keeper, file.delegate) == (7, 7)


def test_a_name_that_never_existed_is_an_ordinary_error():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("dfs.s3.nothing")
    assert not hasattr(importlib.import_module(next(iter(aliases.NAMES))), "nothing")
