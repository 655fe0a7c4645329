"""The leader closes the past to a credential whose client does not."""

from unittest.mock import patch

from dfs.client import past
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from master.access.scope import Scope
from tests.support.sim_snapshots import take
from tests.support.sim_trash import ALICE, BOB
from tests.volumes.rig import Rig, case, get, mkdir, outcome, put


async def as_then(_client, _caller, then):
    return then


@case(
    (Scope._may_follow, "return self._has_path(now)", "return True"),
    (Scope._may_follow, "user is None or", "True or"),
)
async def test_a_modified_client_reads_no_past_that_was_closed(rig: Rig):
    private = await mkdir(rig.client, rig.ours, b"private", 0o700)
    await put(rig.client, await mkdir(rig.client, rig.ours, b"folder", 0o755), b"file")
    names = b"kept", b"removed", b"moved", b"replaced"
    for name in names:
        await put(rig.client, rig.ours, name, b"old", 0o644, BOB)
    await rig.clock.sleep(60)  # or the trash would not keep them
    await take(rig.client, b"one")
    for name in (b"folder", b"moved"):
        await rig.client.perform(ops.Rename(rig.ours, name, private, name, 0, ROOT))
    await put(rig.client, rig.ours, b"new", b"secret", 0o600, BOB)
    await rig.client.perform(ops.Rename(rig.ours, b"new", rig.ours, b"replaced", 0, ROOT))
    await rig.client.perform(ops.Unlink(rig.ours, b"removed", ROOT))
    await rig.client.commit_all()
    client = await rig.honest(user=ALICE)
    with patch.object(past, "as_now", as_then):
        paths = (b"/.snapshots/one/" + name for name in (*names, b"folder/file"))
        outcomes = [await outcome(get(client, path)) for path in paths]
    assert outcomes == ["ok", "ok", "EACCES", "EACCES", "EACCES"]
