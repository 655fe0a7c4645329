"""The table of the names that programs give to their own files."""

import re
from itertools import product

from dfs.remote.drive.names import is_scratch_name_of
from dfs.rules.namespace import saves
from dfs.rules.namespace.program_names import document_of, role_of
from tests.support.saves import DOCUMENT, SAVES

# Masters of two releases have to agree on these (C7).
RELEASED = re.compile(
    rb"~.*|.*~|.*\.(tmp|temp|bak|backup|orig|new|part|partial)|.*\.sb-[0-9a-f]{8}-\w+"
    rb"|.*___jb_(old|tmp)___|\.goutputstream-\w+",
    re.IGNORECASE | re.DOTALL,
)
PIECES = (
    b"|a|.|~|#|\n|.un|.~1|.tmp|.TEMP|.bak|.backup|.orig|.New|.part|ial|.swp|.save|sed|Ab12Cd"
    b"|.SB-0123abCD-|___jb_old___|___JB_tmp___|.Goutputstream-"
).split(b"|")


def test_the_masters_take_the_same_names_for_temporary_as_before():
    for name in map(b"".join, product(PIECES, repeat=3)):
        assert saves.is_temporary(name) == bool(RELEASED.fullmatch(name)), name


def test_each_name_of_a_save_is_known_with_its_document():
    document = DOCUMENT.encode()
    for name in (one.encode() for save in SAVES.values() for one in save if one):
        assert is_scratch_name_of(name, document), name
        assert (document_of(name) == document) == name.startswith(document), name


def test_recovery_files_have_a_document_and_ordinary_names_have_none():
    for name in (b".a.swp", b".a.un~", b".a.kate-swp", b"#a#", b"a.save"):
        assert document_of(name) == b"a"
    assert not any(map(document_of, (b"a.txt", b"~", b"..~", b".bak")))
    assert not any(map(role_of, (b"a.txt", b"news")))
