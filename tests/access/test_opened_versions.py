"""Opening a folder opens none of the S3 versions that were lost in it before."""

import pytest

from dfs.client.trash import TrashCan
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from tests.access import steps
from tests.access.rig import VERSIONED, simulated
from tests.gateway.web.site import ANN

FOLDER, FILE = "/added/d", "/added/d/f"


async def closed_folder(rig):
    await rig.add("/added")
    await rig.do("PUT", "/added?versioning", VERSIONED)
    await rig.site.folder(ANN, FOLDER, 0o700)


async def put(rig):
    answer = await rig.do("PUT", FILE, b"secret")
    await rig.chmod(FILE, 0o644)
    await rig.age()
    return f"{FILE}?versionId={answer.headers['x-amz-version-id']}"


async def is_for_bob(rig, version):
    return (await rig.bob.ask("GET", version)).status == 200


@pytest.mark.parametrize("is_put_again", [False, True])
@pytest.mark.parametrize("is_saved_on_a_mount", [False, True])
@simulated
async def test_a_version_stays_closed_when_the_next_goes(rig, is_saved_on_a_mount, is_put_again):
    await closed_folder(rig)
    first, second = await put(rig), await put(rig)
    await rig.chmod(FOLDER, 0o755)
    if is_saved_on_a_mount:
        await steps.like_sed(rig, FILE, b"later")
    else:
        await put(rig)
        await rig.do("DELETE", second)
    if is_put_again:
        await put(rig)
    await rig.do("PUT", f"{first}&tagging", b"<Tagging><TagSet></TagSet></Tagging>")
    assert not await is_for_bob(rig, first)
    assert (
        first.partition("=")[2].encode() not in (await rig.bob.ask("GET", "/added?versions")).body
    )


@simulated
async def test_versions_that_were_current_since_the_opening_are_open(rig):
    await closed_folder(rig)
    versions = [await put(rig), await put(rig)]
    await rig.chmod(FOLDER, 0o755)
    versions += [await put(rig), await put(rig)]
    assert [await is_for_bob(rig, one) for one in versions] == [False, True, True, True]


@simulated
async def test_the_last_version_of_a_deleted_key_decides_even_if_it_is_not_shown(rig):
    await closed_folder(rig)
    await put(rig)
    await rig.chmod(FOLDER, 0o755)
    version = await put(rig)
    await rig.do("PUT", FILE, b"later")
    inode = (await rig.find(FILE)).inode
    await rig.client.perform(SetAttributes(inode, ROOT, mode=0o600, mtime_ns=1))
    await rig.do("DELETE", FILE)
    await TrashCan(rig.client, ROOT).empty(None)
    await rig.age()
    assert not await is_for_bob(rig, version)
