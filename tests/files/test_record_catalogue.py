"""The catalogue has every kind of record, and its fields are those that gateways store."""

import ast
from importlib import import_module

import pytest

from dfs.files.records.catalogue import KINDS
from dfs.files.records.schema import DOCUMENT_NAME, WHOLE
from dfs.gateway.accounts.notices import Notice
from dfs.gateway.accounts.outbox import Letter
from dfs.gateway.accounts.shares import Share
from dfs.gateway.accounts.tokens import Token
from dfs.gateway.identity.providers import Identity
from dfs.gateway.s3.auth.key_ring import Limits
from dfs.gateway.s3.auth.keys import Key
from dfs.gateway.web.editing.log import Head
from dfs.gateway.web.name_locks import Lock
from dfs.gateway.web.sharing.staged_backups import Backup
from tests.house import PACKAGES, ROOT

# The modules that compute a folder's name, and the folders that can result.
COMPUTED = {
    "dfs.files.records.upkeep": (),
    "dfs.files.documents": (),
    "dfs.gateway.accounts.shares": ("shares", "share-lists", "anchors", "anchor-lists"),
    "dfs.gateway.s3.store.uploads": ("buckets",),
    "dfs.gateway.web.editing.log": ("edit-logs",),
    "dfs.gateway.web.jobs.job_records": ("jobs",),
    "dfs.gateway.web.uploads": ("web-uploads", "web-uploaded"),
    "dfs.volume_moves.buckets": ("buckets",),
}
TYPES = {
    "anchors": Share,
    "edits": Head,
    "identities": Identity,
    "key-limits": Limits,
    "keys": Key,
    "locks": Lock,
    "notices": Notice,
    "outbox": Letter,
    "shares": Share,
    "tokens": Token,
    "web-backups": Backup,
}


def folders_in(module: str, source: str):
    for call in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)):
        called = ast.unparse(call.func).partition("[")[0].rpartition(".")[2]
        if called == "Documents" or (called == "gateway_folder" and call.args):
            folder = ast.unparse(call.args[3 if called == "Documents" else 0])
            try:
                yield eval(folder, vars(import_module(module))).partition("/")[0]
            except NameError, SyntaxError:
                yield from COMPUTED.get(module, [f"{folder} in {module}"])


def test_every_folder_of_records_is_declared():
    """A new one needs a `Kind` in dfs/files/records/catalogue.py."""
    used = {"audit"}  # the leader writes it
    for path in (path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        source = path.read_text()
        if "Documents" in source or "gateway_folder" in source:
            used.update(folders_in(".".join(path.relative_to(ROOT).with_suffix("").parts), source))
    assert sorted(used) == sorted(kind.folder for kind in KINDS)


@pytest.mark.parametrize("folder", ["'new'", "computed"])
def test_an_undeclared_folder_is_noticed(folder):
    (found,) = folders_in("dfs.errors", f"Documents(env, client, int, {folder})")
    assert found not in [kind.folder for kind in KINDS]


def test_the_declared_fields_exist():
    for kind in KINDS:
        fields = {*kind.uid_fields, kind.written_field}
        if kind.file:
            fields |= {kind.file.inode, kind.file.identity, kind.file.folder, kind.file.name}
        if fields := fields - {"", WHOLE, DOCUMENT_NAME}:
            assert fields <= set(TYPES[kind.folder].__struct_fields__), kind.folder
