"""Who finds a snapshot's state of a file that was overwritten in place and renamed."""

from dfs.client import snapshots, versions
from dfs.client.tree import Tree
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Rename, SetAttributes
from tests.gateway.web.site import ANN, BOB, GUEST, on_site
from tests.shards.rig import Rig, case
from tests.support.sim_snapshots import take
from tests.support.web_reading import read
from tests.support.web_shares import share
from tests.volumes.rig import put

AS_BOB = Credentials(BOB.uid, BOB.gid, ())


async def move(client, old: str, new: str) -> None:
    source, target = [await Tree(client, ROOT).place(path.encode()) for path in (old, new)]
    await client.perform(Rename(source.parent, source.name, target.parent, target.name, 0, ROOT))


async def overwrite(client, inode: int, data: bytes) -> None:
    file = await client.open_file(inode, ROOT, write=True)
    await file.write(0, data)
    await file.close()


async def earlier(user, inode: int) -> set[bytes]:
    listed = (await user.good("GET", f"files/{inode}/versions"))["versions"]
    return {await read(user, f"kept/{one['kept_id']}/download") for one in listed}


def test_a_version_is_for_those_who_could_reach_and_read_it(tmp_path):
    both, shared, none = {b"one", b"two"}, {b"two"}, set()
    rows = [  # the old path, the new one in /top, and what Bob and the share's guest find
        ("/top/a", "a.locked", both, shared),
        ("/top/b", "other", both, shared),
        ("/top/old/c", "new/c.locked", both, shared),
        ("/top/private", "opened", none, shared),
        ("/closed/d", "d", none, none),
        ("/closed/inner/e", "inner/e.locked", none, none),
        ("/outside/f", "inside/f.locked", both, none),
    ]

    async def work(site):
        mount, ann, bob, guest = site.mount, *[await site.user(one) for one in (ANN, BOB, GUEST)]
        top = await site.folder(ANN, "/top")
        for path in ("/top/old", "/closed", "/closed/inner", "/outside"):
            await site.folder(ANN, path, 0o700 if path == "/closed" else 0o755)
        files = [
            int(await site.put(ANN, old, b"one", 0o600 if "private" in old else 0o644))
            for old, *_ in rows
        ]
        await snapshots.create(mount, b"before")
        await share(ann, top, users=[GUEST.name], permission="edit")
        for file in files:
            await overwrite(mount, file, b"two")
        await snapshots.create(mount, b"shared")
        for file, (old, new, *_) in zip(files, rows, strict=True):
            await overwrite(mount, file, b"bad")
            await mount.perform(SetAttributes(file, ROOT, mode=0o644))
            if folder := new.rpartition("/")[0]:
                await move(mount, old[:-2], f"/top/{folder}")
            await move(mount, f"/top/{folder}{old[-2:]}" if folder else old, f"/top/{new}")
            await mount.commit()
        for file, (_, new, for_bob, for_guest) in zip(files, rows, strict=True):
            found = [await earlier(user, file) for user in (ann, bob, guest)]
            assert found == [both, for_bob, for_guest], new
            frozen = await versions.in_snapshots(mount, AS_BOB, f"/top/{new}".encode())
            assert len(frozen) == len(for_bob), new

    on_site(tmp_path, work)


@case()
async def test_the_directories_above_another_shards_volume_count_as_they_were(rig: Rig):
    tree = Tree(rig.client, ROOT)
    await put(rig.client, rig.roots[1], b"a", b"one")
    above, file = await tree.find(b"/v"), await tree.find(b"/v/1/a")
    for name, mode in ((b"closed", 0o700), (b"open", 0o755)):
        await rig.client.perform(SetAttributes(above.inode, ROOT, mode=mode))
        await take(rig.client, name)
        await overwrite(rig.client, file.inode, name)
    await move(rig.client, "/v/1/a", "/v/1/b")
    (found,) = await versions.in_snapshots(rig.client, AS_BOB, b"/v/1/b")
    assert found.snapshot.name == b"open"
