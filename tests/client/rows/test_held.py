"""Rows held by a client answer the namespace's own questions, or say what is missing."""

import errno
from collections.abc import Callable
from functools import partial
from itertools import product

import pytest

from dfs.client.rows.cache import NO_NAME, HeldRows, Missing
from dfs.config import MasterLimits
from dfs.errors import Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeSymlink,
    Operation,
    Rename,
    SetXattr,
    Unlink,
)
from dfs.messages.rows import Wanted
from dfs.rules.namespace import queries
from dfs.rules.namespace.operations import RULES
from dfs.rules.namespace.records import key, new_root
from dfs.rules.namespace.rows import Rows, write
from dfs.rules.namespace.tables import INODES
from master.leases.row_replies import reply_with_rows
from tests.master.state.memory_tables import MemoryTables


class Always:
    """Leases for everybody."""

    def owned_by_others(self, inode: int) -> bool:
        return False

    def miss(self, inode: int) -> None:
        """Nobody else creates anything."""

    def pass_over(self, inode: int) -> None:
        """Nobody owns anything."""

    def want_along(self, inode: int) -> None:
        """Nobody owns anything."""

    def grant(self, inode: int, *, own: bool, directory: bool) -> tuple[bool, bool]:
        return True, own

    def grant_along(self, inode: int, *, own: bool) -> tuple[bool, bool]:
        return True, own


class Scene:
    """The masters' rows, and a client that holds some of them."""

    def __init__(self) -> None:
        self.tables, self.held, self._next = MemoryTables(), HeldRows(), 2
        self.tables.put(INODES, key(ROOT_INODE), new_root(1).encode())

    def do(self, operation: Operation) -> int:
        """Carry out an operation on the masters' rows; the inode it was about, if it tells."""
        rows = Rows(self.tables, 1, self._next)
        self._next += 1
        answer = RULES[type(operation)](rows, operation)
        write(self.tables, rows.changes())
        return answer.inode if isinstance(answer, Attributes) else 0

    def create(self, name: bytes, parent: int = ROOT_INODE) -> int:
        return self.do(Create(parent, name, 0o644, True, ROOT))

    def ask(self, *wanted: Wanted, limits: MasterLimits | None = None) -> None:
        for rows in reply_with_rows(self.tables, wanted, limits or MasterLimits(), Always()).inodes:
            self.held.take(rows)


def names(page: object) -> list[bytes]:
    return [entry.name for entry in page.entries]  # type: ignore[attr-defined]


def missing(question: Callable[[], object]) -> Wanted:
    with pytest.raises(Missing) as caught:
        question()
    return caught.value.wanted


def test_a_name_that_was_asked_for_is_known_and_others_are_not() -> None:
    scene = Scene()
    inode = scene.create(b"a")
    scene.ask(Wanted(ROOT_INODE, (b"a", b"b")))
    assert queries.lookup(scene.held, ROOT_INODE, b"a").inode == inode
    with pytest.raises(Failure) as absent:
        queries.lookup(scene.held, ROOT_INODE, b"b")
    assert absent.value.errno == errno.ENOENT
    wanted = missing(lambda: queries.lookup(scene.held, ROOT_INODE, b"c"))
    assert wanted == Wanted(ROOT_INODE, (b"c",))


def test_what_an_operation_does_to_an_inode_is_not_seen_before_it_is_taken() -> None:
    scene = Scene()
    scene.ask(Wanted(ROOT_INODE))
    for mode in (0o40700, 0o40500):
        changed = scene.held.copy_of(ROOT_INODE)
        assert changed is not None
        changed.mode = mode
        assert queries.attributes(scene.held, ROOT_INODE).mode != mode
        scene.held.change([changed], {})
        assert queries.attributes(scene.held, ROOT_INODE).mode == mode


def test_a_small_directory_comes_along_and_answers_for_absent_names() -> None:
    scene = Scene()
    for number in range(9):
        scene.create(b"%d" % number)
    scene.ask(Wanted(ROOT_INODE, (b"3",), neighbours=True))
    with pytest.raises(Failure):
        queries.lookup(scene.held, ROOT_INODE, b"never made")
    page = queries.read_directory(scene.held, ROOT_INODE, 0, 100)
    assert names(page) == [b".", b"..", *(b"%d" % n for n in range(9))]
    assert page == queries.read_directory(scene.tables, ROOT_INODE, 0, 100)


def test_pages_of_a_listing_are_put_together() -> None:
    scene = Scene()
    for number in range(50):
        scene.create(b"%02d" % number)
    few = MasterLimits(max_directory_page=10)
    after, seen = 0, []
    while True:
        try:
            page = queries.read_directory(scene.held, ROOT_INODE, after, 7)
        except Missing as error:
            scene.ask(error.wanted, limits=few)
            continue
        seen += names(page)
        if page.complete:
            break
        after = page.entries[-1].cookie
    assert seen == [b".", b"..", *(b"%02d" % n for n in range(50))]
    assert names(queries.read_directory(scene.held, ROOT_INODE, 0, 100)) == seen


def test_a_page_of_what_is_known_already_takes_nothing_away() -> None:
    """Whoever creates files while he lists the directory need not ask for each name."""
    scene = Scene()
    for number in range(9):
        scene.create(b"%d" % number)
    scene.ask(Wanted(ROOT_INODE, listing=20))
    for after in (0, 6):
        scene.ask(Wanted(ROOT_INODE, listing=2, after_cookie=after))
        assert scene.held.find_name(ROOT_INODE, b"absent") == NO_NAME
        assert len(queries.read_directory(scene.held, ROOT_INODE, 2, 20).entries) == 9


def test_a_page_is_what_the_query_answers() -> None:
    scene, asked = Scene(), 0
    for number in range(9):
        scene.create(b"%d" % number)
    for listing in (Wanted(ROOT_INODE, listing=7), Wanted(ROOT_INODE, listing=9, after_cookie=9)):
        scene.ask(listing)  # some names are known, then all
        for after, limit in product(range(queries.DOTDOT_COOKIE, 13), range(1, 11)):
            page = scene.held.page(ROOT_INODE, after, limit)
            query = partial(queries.read_directory, scene.held, ROOT_INODE, after, limit)
            if page is None:
                assert missing(query)
            else:
                assert page == query()
                asked += 1
    assert asked > 100


def test_a_page_from_the_middle_answers_for_itself_only() -> None:
    scene = Scene()
    for number in range(20):
        scene.create(b"%02d" % number)
    scene.ask(Wanted(ROOT_INODE, listing=5, after_cookie=9))
    page = queries.read_directory(scene.held, ROOT_INODE, 9, 4)
    assert names(page) == [b"07", b"08", b"09", b"10"]
    missing(lambda: queries.lookup(scene.held, ROOT_INODE, b"00"))
    missing(lambda: queries.read_directory(scene.held, ROOT_INODE, 0, 4))


def test_a_name_that_was_recalled_is_asked_for_again_and_the_others_stay() -> None:
    scene = Scene()
    for name in (b"a", b"b"):
        scene.create(name)
    scene.ask(Wanted(ROOT_INODE, (b"a",), neighbours=True))
    scene.do(Unlink(ROOT_INODE, b"a", ROOT))
    new = scene.create(b"c")
    scene.held.invalidate(ROOT_INODE, (b"a", b"c"))
    missing(lambda: queries.lookup(scene.held, ROOT_INODE, b"b"))  # the directory's own row is gone
    scene.ask(Wanted(ROOT_INODE))
    queries.lookup(scene.held, ROOT_INODE, b"b")
    for name in (b"a", b"c"):
        assert missing(lambda n=name: queries.lookup(scene.held, ROOT_INODE, n)).names == (name,)  # type: ignore[misc]
    assert missing(lambda: queries.read_directory(scene.held, ROOT_INODE, 0, 9)).listing
    scene.ask(Wanted(ROOT_INODE, (b"a", b"c")))
    assert queries.lookup(scene.held, ROOT_INODE, b"c").inode == new
    assert names(queries.read_directory(scene.held, ROOT_INODE, 0, 9)) == [b".", b"..", b"b", b"c"]


def test_a_replaced_name_keeps_its_place_in_the_listing() -> None:
    scene = Scene()
    for name in (b"a", b"b", b"c"):
        scene.create(name)
    scene.ask(Wanted(ROOT_INODE, neighbours=True))
    scene.do(Rename(ROOT_INODE, b"c", ROOT_INODE, b"a", 0, ROOT))
    scene.held.invalidate(ROOT_INODE, (b"a", b"c"))
    scene.ask(Wanted(ROOT_INODE, (b"a", b"c")))
    assert names(queries.read_directory(scene.held, ROOT_INODE, 0, 9)) == [b".", b"..", b"a", b"b"]


def test_links_and_extended_attributes_come_along() -> None:
    scene = Scene()
    link = scene.do(MakeSymlink(ROOT_INODE, b"l", b"target", ROOT))
    directory = scene.do(MakeDirectory(ROOT_INODE, b"d", 0o755, ROOT))
    scene.do(SetXattr(directory, b"user.a", b"1", 0, ROOT))
    scene.do(SetXattr(directory, b"user.b", b"x" * 5000, 0, ROOT))
    scene.ask(Wanted(link), Wanted(directory))
    assert queries.read_link(scene.held, link) == b"target"
    wanted = missing(lambda: queries.get_xattr(scene.held, directory, b"user.a", ROOT))
    assert wanted.xattrs  # too many to come unasked
    scene.ask(wanted)
    assert queries.get_xattr(scene.held, directory, b"user.a", ROOT) == b"1"
    assert queries.list_xattrs(scene.held, directory, ROOT) == (b"user.a", b"user.b")
    assert queries.list_xattrs(scene.held, link, ROOT) == ()


def test_an_inode_that_is_gone_is_known_to_be() -> None:
    scene = Scene()
    scene.ask(Wanted(4711))
    with pytest.raises(Failure) as gone:
        queries.attributes(scene.held, 4711)
    assert gone.value.errno == errno.ENOENT


def all_by_name(scene: Scene, limit: int) -> list[bytes]:
    """The directory's names in pages, what is missing asked for."""
    seen: list[bytes] = []
    ends = False
    while not ends:
        after = seen[-1] if seen else b""
        try:
            found, ends = queries.entries_after(scene.held, ROOT_INODE, after, limit, b"user.x")
        except Missing:
            scene.ask(Wanted(ROOT_INODE, listing=limit + 1, by_name=True, after_name=after))
            continue
        seen += [entry.name for entry in found]
    return seen


def test_names_are_listed_in_the_order_of_their_bytes() -> None:
    scene = Scene()
    expected = sorted(b"%d" % (n * 37 % 101) for n in range(60))
    for name in sorted(expected, key=lambda n: n[::-1]):
        scene.create(name)
    assert all_by_name(scene, 7) == expected
    scene.do(Unlink(ROOT_INODE, expected[3], ROOT))
    scene.create(b"00 new")
    scene.held.invalidate(ROOT_INODE, (expected[3], b"00 new"))
    assert all_by_name(scene, 7) == sorted({*expected, b"00 new"} - {expected[3]})


def tree(scene: Scene, *names_: bytes) -> list[int]:
    """Directories with a file each, and one file between any two."""
    made = []
    for name in names_:
        made.append(scene.do(MakeDirectory(ROOT_INODE, name, 0o755, ROOT)))
        scene.create(b"f", made[-1])
        scene.create(b"beside " + name)
    return made


def test_the_next_directory_is_the_one_behind_for_who_was_in_the_one_before() -> None:
    scene = Scene()
    a, _, c = tree(scene, b"a", b"b", b"c")
    held = scene.held
    assert not held.next_directory(ROOT_INODE, b"b")
    scene.ask(Wanted(ROOT_INODE, listing=100))
    assert not held.next_directory(ROOT_INODE, b"b")
    scene.ask(Wanted(a, listing=100))
    assert held.next_directory(ROOT_INODE, b"b") == c
    assert not held.next_directory(ROOT_INODE, b"a")
    assert not held.next_directory(ROOT_INODE, b"c")
    assert not held.next_directory(ROOT_INODE, b"none")
    scene.ask(Wanted(c, listing=100, along=True))
    assert held.find_name(c, b"f")
    assert held.find_name(c, b"none") == NO_NAME
    assert not held.next_directory(ROOT_INODE, b"b")
