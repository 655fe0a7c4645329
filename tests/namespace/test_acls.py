"""Access control lists and flags; `test_against_kernel` compares them with Linux at random."""

import pytest

from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeLink,
    Rename,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.rules.namespace import acls, queries
from dfs.rules.namespace.acls import (
    DEFAULT,
    GROUP,
    GROUP_OWNER,
    MASK,
    OTHERS,
    OWNER,
    USER,
    AclEntry,
)
from dfs.rules.namespace.flags import APPEND, IMMUTABLE, check_open
from dfs.rules.namespace.permissions import READ, WRITE, may
from tests.master.state.machine_driver import ALICE, BOB, Driver

ACCESS = acls.ACCESS


def acl(*entries: tuple[int, int] | tuple[int, int, int]) -> bytes:
    return acls.pack(tuple(AclEntry(*(*entry, 0)[:3]) for entry in entries))


FOR_BOB = acl((OWNER, 6), (USER, 6, BOB.uid), (GROUP_OWNER, 0), (MASK, 4), (OTHERS, 0))


def test_a_named_user_may_what_the_mask_leaves(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.done(SetXattr(inode, ACCESS, FOR_BOB, 0, ROOT))
    found = machine.attributes(inode)
    assert found.mode & 0o777 == 0o640  # the group's bits are the mask
    assert may(found, BOB, READ)
    assert not may(found, BOB, WRITE)
    machine.set(inode, mode=0o660)
    assert may(machine.attributes(inode), BOB, WRITE)
    assert not may(machine.attributes(inode), Credentials(7, 7), READ)


def test_a_list_that_is_only_a_mode_is_not_kept(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.done(SetXattr(inode, ACCESS, acl((OWNER, 7), (GROUP_OWNER, 5), (OTHERS, 1)), 0, ROOT))
    assert machine.attributes(inode).mode & 0o777 == 0o751
    assert queries.list_xattrs(machine.tables, inode, ROOT) == ()


def test_what_is_made_in_a_directory_inherits_its_default(machine: Driver) -> None:
    machine.done(SetXattr(1, DEFAULT, FOR_BOB, 0, ROOT))
    machine.perform(Create(1, b"file", 0o666, True, ROOT, umask=0o077))
    machine.perform(MakeDirectory(1, b"directory", 0o777, ROOT, umask=0o077))
    file = queries.lookup(machine.tables, 1, b"file")
    assert file.mode & 0o777 == 0o640  # the list's, in spite of the umask
    assert may(file, BOB, READ)
    directory = queries.lookup(machine.tables, 1, b"directory").inode
    assert queries.get_xattr(machine.tables, directory, DEFAULT, ROOT) == acls.pack(
        acls.parse(FOR_BOB)
    )


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (b"\2", "EINVAL"),
        (b"\3\0\0\0", "EOPNOTSUPP"),
        (acl((OWNER, 7), (OTHERS, 0)), "EINVAL"),
        (acl((OWNER, 7), (GROUP, 7, 5), (GROUP_OWNER, 0), (MASK, 7), (OTHERS, 0)), "EINVAL"),
        (acl((OWNER, 7), (USER, 7, 5), (GROUP_OWNER, 0), (OTHERS, 0)), "EINVAL"),  # no mask
        (acl((OWNER, 9), (GROUP_OWNER, 0), (OTHERS, 0)), "EINVAL"),
    ],
)
def test_lists_that_make_no_sense(machine: Driver, value: bytes, expected: str) -> None:
    assert machine.fails(SetXattr(1, ACCESS, value, 0, ROOT)) == expected


def test_a_list_is_the_owners_to_change(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.set(inode, uid=ALICE.uid)
    assert machine.fails(SetXattr(inode, ACCESS, FOR_BOB, 0, BOB)) == "EPERM"
    machine.done(SetXattr(inode, ACCESS, FOR_BOB, 0, ALICE))


def test_nobody_changes_what_is_immutable(machine: Driver) -> None:
    inode = machine.file(b"f")
    assert machine.fails(SetAttributes(inode, ALICE, flags=IMMUTABLE)) == "EPERM"
    machine.set(inode, flags=IMMUTABLE)
    for operation in (
        Unlink(1, b"f", ROOT),
        Rename(1, b"f", 1, b"g", 0, ROOT),
        MakeLink(inode, 1, b"g", ROOT),
        SetAttributes(inode, ROOT, mode=0o600),
        SetAttributes(inode, ROOT, size_bytes=0),
        SetXattr(inode, b"user.a", b"", 0, ROOT),
    ):
        assert machine.fails(operation) == "EPERM"
    with pytest.raises(Exception, match="immutable"):
        check_open(machine.attributes(inode), inode, write=True, append=True, cut=False)
    machine.set(inode, flags=0)
    machine.done(Unlink(1, b"f", ROOT))


def test_what_is_append_only_grows(machine: Driver) -> None:
    inode = machine.file(b"f")
    machine.set(inode, flags=APPEND)
    assert machine.fails(SetAttributes(inode, ROOT, size_bytes=0)) == "EPERM"
    found = machine.attributes(inode)
    check_open(found, inode, write=True, append=True, cut=False)
    with pytest.raises(Exception, match="append-only"):
        check_open(found, inode, write=True, append=False, cut=False)
    directory = machine.directory(b"d")
    machine.set(directory, flags=APPEND)
    machine.perform(Create(directory, b"new", 0o644, True, ROOT))
    assert machine.fails(Unlink(directory, b"new", ROOT)) == "EPERM"
