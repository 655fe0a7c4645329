"""To S3 `.snapshots` is a name like any other. On mounts snapshots keep what S3 keeps private."""

import errno
from pathlib import Path

import pytest

from dfs.client import snapshots
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.messages.common import ROOT, Credentials
from tests.gateway.s3.inside import BUCKET, USERS, Inside, play_inside


def test_no_key_leads_into_a_snapshot(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.parts.env.clock.sleep(3.0)
        await s.do("PUT", f"{BUCKET}/d/k", b"deleted")
        await snapshots.create(s.client, b"one")
        await s.do("DELETE", f"{BUCKET}/d/k")
        for key in (".snapshots/one/d/k", "d/.snapshots/one/k"):
            assert await s.refusal("GET", f"{BUCKET}/{key}") == "NoSuchKey"
            assert b"<Key>" not in await s.read(f"{BUCKET}?prefix={key[:-1]}")
            await s.do("PUT", f"{BUCKET}/{key}", b"ordinary")
            assert await s.read(f"{BUCKET}/{key}") == b"ordinary"
            assert key.encode() in await s.read(BUCKET)

        path = b"/.snapshots/one/s3/bucket/d/k"
        alice, bob = (Credentials(USERS[name], USERS[name]) for name in ("alice", "bob"))
        assert (await Tree(s.client, alice).find(path)).size_bytes == len(b"deleted")
        hidden = await Tree(s.client, ROOT).find(b"/.snapshots/one/.dfs-s3")
        assert (hidden.uid, hidden.mode & 0o777) == (0, 0o700)
        with pytest.raises(Failure) as raised:
            await Tree(s.client, bob).find(path)
        assert raised.value.errno == errno.EACCES

    play_inside(tmp_path, scene)
