"""Walking path names as one user."""

import errno
import stat
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from dfs.client import Client
from dfs.client.tree import Tree, require
from dfs.errors import Failure
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import MakeDirectory, MakeSymlink
from dfs.rules.namespace.permissions import READ
from tests.client.scene import Scene, create, play

SOMEBODY = Credentials(1000, 1000)


def walk(tmp_path: Path, check: Callable[[Client], Awaitable[None]]) -> None:
    """A tree to walk: /d (0755), /d/private (0700), /d/file, and links."""

    async def scene(s: Scene) -> None:
        async with s.command() as client:
            root = client.root_inode
            directory = await client.perform(MakeDirectory(root, b"d", 0o755, ROOT))
            assert isinstance(directory, Attributes)
            private = await client.perform(MakeDirectory(directory.inode, b"private", 0o700, ROOT))
            assert isinstance(private, Attributes)
            await (await create(client, b"file")).close()
            for name, target in (
                (b"to-d", b"d"),
                (b"absolute", b"/d/private"),
                (b"dangling", b"nowhere"),
                (b"loop", b"loop"),
                (b"up", b"../d/../file"),
            ):
                await client.perform(MakeSymlink(root, name, target, ROOT))
            await check(client)

    play(tmp_path, scene)


def test_paths_name_what_they_should(tmp_path: Path) -> None:
    async def check(client: Client) -> None:
        tree = Tree(client, ROOT)
        file = await tree.find(b"/file")
        for path in (b"file", b"//file", b"/./d/../file", b"/to-d/../file", b"up"):
            assert (await tree.find(path)).inode == file.inode
        private = await tree.find(b"/d/private")
        for path in (b"absolute", b"/to-d/private/", b"d/private/."):
            assert (await tree.find(path)).inode == private.inode
        assert (await tree.find(b"/")).inode == client.root_inode
        link = await tree.find(b"to-d", follow=False)
        assert link.inode != (await tree.find(b"to-d")).inode

    walk(tmp_path, check)


NOWHERE = [
    (b"/absent", ROOT, errno.ENOENT),
    (b"/absent/deeper", ROOT, errno.ENOENT),
    (b"dangling", ROOT, errno.ENOENT),
    (b"/file/x", ROOT, errno.ENOTDIR),
    (b"/file/", ROOT, errno.ENOTDIR),
    (b"loop", ROOT, errno.ELOOP),
    (b"/d/private/x", SOMEBODY, errno.EACCES),
    (b"/" + b"n" * 256, ROOT, errno.ENAMETOOLONG),
    (b"/d" * 2048, ROOT, errno.ENAMETOOLONG),
]


def test_paths_that_lead_nowhere(tmp_path: Path) -> None:
    async def check(client: Client) -> None:
        for path, caller, expected in NOWHERE:
            with pytest.raises(Failure) as caught:
                await Tree(client, caller).find(path)
            assert caught.value.errno == expected, path

    walk(tmp_path, check)


def test_the_place_of_a_new_name(tmp_path: Path) -> None:
    async def check(client: Client) -> None:
        tree = Tree(client, ROOT)
        place = await tree.place(b"/to-d/new/")
        assert place.parent == (await tree.find(b"/d")).inode
        assert (place.name, await tree.at(place)) == (b"new", None)
        assert await tree.at(await tree.place(b"to-d")) is not None
        for path in (b"/", b"/d/.", b"/d/.."):
            with pytest.raises(Failure) as caught:
                await tree.place(path)
            assert caught.value.errno == errno.EINVAL

    walk(tmp_path, check)


def test_a_refusal_names_the_path() -> None:
    file = Attributes(7, stat.S_IFREG | 0o640, 1, 1, 10, 0, 0, 0, 0, 0, 0, 1)
    require(file, Credentials(2, 3, (10,)), READ, b"/secret")
    with pytest.raises(Failure, match="/secret") as refused:
        require(file, Credentials(2, 3), READ, b"/secret")
    assert refused.value.errno == errno.EACCES
