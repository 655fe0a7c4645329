"""The list of all that grows has each table, kind of row and kind of record."""

import ast
import re

from dfs import config
from dfs.files.records.catalogue import KINDS
from master.store import RAFT_TABLES
from master.tables import STATE_TABLES
from tests.house import ROOT

PAGE = (ROOT / "tests/lists/growth.md").read_text()
KEY_PREFIX = re.compile(rb"[a-z]{3,}( [a-z]+)? ?")


def named_in(*sections: str) -> set[str]:
    parts = (part for part in PAGE.split("\n## ") if part.startswith(sections))
    return set(re.findall(r"`([^`]+)`", "".join(parts)))


def key_prefixes() -> set[str]:
    """The constants of `master.state` that look like the start of a key in `settings`."""
    constants = (
        node.value
        for path in (ROOT / "master/state").rglob("*.py")
        for statement in ast.parse(path.read_text()).body
        if isinstance(statement, ast.Assign | ast.AnnAssign)
        for node in ast.walk(statement)
        if isinstance(node, ast.Constant) and isinstance(node.value, bytes)
    )
    return {one.decode().strip() for one in constants if KEY_PREFIX.fullmatch(one)}


def test_each_table_and_kind_of_row_of_the_masters_is_listed() -> None:
    prefixes = key_prefixes() - {"lost"}  # that stands for all rows of the trash
    assert {"snap p", "space sample", "leaps"} <= prefixes
    assert {*STATE_TABLES, *RAFT_TABLES, *prefixes} - named_in("Masters", "Kept") == set()


def test_each_kind_of_record_of_the_gateways_is_listed() -> None:
    assert {kind.folder for kind in KINDS} - named_in("Gateways", "Kept") == set()


def test_the_keys_that_it_names_as_bounds_exist() -> None:
    tables = {
        "limits": (config.MasterLimits, config.ChunkserverLimits, config.ClientLimits),
        "raft": (config.Raft,),
        "rpc": (config.Rpc,),
        "mount": (config.Mount,),
        "gateway": (config.Gateway,),
    }
    keys = re.findall(r"`([a-z]+)\.([a-z_]+)`", PAGE)
    assert keys
    assert [key for table, key in keys if not any(hasattr(t, key) for t in tables[table])] == []
