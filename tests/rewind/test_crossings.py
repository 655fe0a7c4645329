"""Rewinds meet the steps of real programs, shards, credentials and encrypted classes."""

from dfs.client import classes
from dfs.files import from_snapshot
from dfs.files.rewind.nodes import Reason
from dfs.files.trees import Progress
from dfs.files.user_files import Files
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.common.history import History
from dfs.gateway.common.rights import Node, Right
from dfs.messages.common import ROOT
from dfs.messages.operations import Keep
from dfs.messages.trash import EmptyTrash
from dfs.rules.namespace import acls
from tests.rewind.desk import ANN, BOB, Desk, changes, skips
from tests.shards import rig as of_shards
from tests.shards.rig import refusal
from tests.support.audit_trail import turn_on
from tests.support.sim_packs import Packs
from tests.support.sim_snapshots import take
from tests.volumes.rig import LARGE, Rig, case

ACL = acls.pack(
    (
        acls.AclEntry(acls.OWNER, 7, 0),
        acls.AclEntry(acls.USER, 6, 3001),
        acls.AclEntry(acls.GROUP_OWNER, 7, 0),
        acls.AclEntry(acls.MASK, 7, 0),
        acls.AclEntry(acls.OTHERS, 5, 0),
    )
)


async def sed(desk):
    await desk.write("sedAb12Cd", b"bad", 0o600)
    await desk.change("sedAb12Cd", mode=0o664)
    await desk.move("sedAb12Cd", "file")


async def rsync(desk):
    await desk.write(".file.Ab12Cd", b"bad", 0o600)
    await desk.change(".file.Ab12Cd", mtime_ns=10**18)
    await desk.change(".file.Ab12Cd", mode=0o666)
    await desk.move(".file.Ab12Cd", "file")


async def vim(desk):
    for _ in range(2):
        await desk.move("file", "file~")
        await desk.write("file", b"bad")
        await desk.remove("file~", keep=Keep.BY_AGE)


async def mv_with_backup(desk):
    await desk.move("file", "file~")
    await desk.move("folder/inner", "file")


async def cp_with_links(desk):
    await desk.mkdir("copy")
    await desk.link("folder/inner", "copy/inner")
    await desk.write("copy/inner", b"bad")


async def chmod(desk):
    for path in ("folder/inner", "folder"):
        await desk.change(path, mode=0o500)


async def setfacl(desk):
    await desk.set_xattr("file", acls.ACCESS, ACL)
    await desk.set_xattr("folder", acls.DEFAULT, ACL)


async def replace_symlink(desk):
    await desk.symlink("CuAb12Cd", b"folder")
    await desk.move("CuAb12Cd", "symlink")


async def replace_folder(desk):
    await desk.remove("folder/inner", "folder", keep=Keep.BY_AGE)
    await desk.write("folder", b"bad")


PROGRAMS = (
    sed,
    rsync,
    vim,
    mv_with_backup,
    cp_with_links,
    chmod,
    setfacl,
    replace_symlink,
    replace_folder,
)


@case()
async def test_by_undoes_what_real_programs_do(rig: Rig):
    ann = Desk(rig.client, ANN)
    desks = {one: Desk(rig.client, ANN, f"/ours/{one.__name__}") for one in PROGRAMS}
    await turn_on(rig.client)
    for desk in desks.values():
        await desk.mkdir(desk.top, "folder")
        await desk.symlink("symlink", b"file")
        for path in ("file", "folder/inner"):
            await desk.write(path, path.encode())
    await take(rig.client, b"good")
    good = await ann.state()
    for program, desk in desks.items():
        await program(desk)
    done = await ann.rewind("good", by=ANN)
    assert {path.partition("/")[0] for path in changes(done)} == {one.__name__ for one in PROGRAMS}
    assert (skips(done), await ann.state()) == ({}, good)


async def empty_trash(desk):
    await desk.client.commit()
    shard = await desk.client.client_of(await desk.inode())
    await shard.cluster_call(EmptyTrash(0, ROOT), may_last=True)


@of_shards.case()
async def test_what_the_trash_of_another_shard_loses_during_a_rewind_is_copied(rig):
    root = Desk(rig.client, top="/v/1")
    for path in ("/v", "/v/1"):
        await root.change(path, mode=0o777)
    await root.of(ANN).write("file", b"old")
    await take(rig.client, b"good")
    good = await root.state()

    class Meanwhile(Progress):
        async def check(self):
            await empty_trash(root)

    above = Desk(rig.client, ANN, top="/v")
    with_credential = Desk(await of_shards.tenant(rig, 1), ANN, top="")
    for desk in (above, with_credential):
        await root.change("file", uid=BOB.uid)  # so that the first plan may not copy it instead
        await root.remove("file")
        await rig.client.commit()
        done = await desk.rewind("good", progress=Meanwhile())
        assert (done.changed, skips(done), await root.state()) == (1, {}, good)


@of_shards.case()
async def test_a_file_that_was_renamed_in_another_shard_is_no_version_of_the_next_one(rig):
    root, client = Desk(rig.client, top="/v/1"), rig.client
    for path in ("renamed", "saved"):
        await root.write(path, b"old")
    await take(client, b"then")
    await root.move("renamed", "other")
    await take(client, b"later")
    await root.remove("other")
    await root.write("renamed", b"new")
    await root.save("saved", b"new")
    await empty_trash(root)
    ancestry = await AncestryFinder(client).first(rig.roots[1])
    right = Right(client.root_inode, ROOT, may_change=True)
    history = History(client.env, client, Node(ancestry, (right,)))
    assert len(await history.in_snapshots(b"renamed")) == 1
    assert await history.of_file(b"renamed", await root.find("renamed")) == []
    assert len(await history.of_file(b"saved", await root.find("saved"))) == 1


@case()
async def test_a_credential_restores_encrypted_contents_only_under_their_key(rig: Rig):
    packs, ann = Packs(rig.cluster, rig.client, {}), Desk(rig.client, ANN)
    packs.put_key("archive")
    secret = (await packs.create("secret", key="archive")).number
    await ann.mkdir("safe")
    await classes.set_class(rig.client, await ann.inode("safe"), secret, ROOT)
    for path in ("safe/file", "single"):
        await ann.write(path, LARGE)
    await classes.set_class(rig.client, await ann.inode("single"), secret, ROOT)
    await take(rig.client, b"good")
    for path in ("safe/file", "single"):
        await ann.save(path, b"bad")
    await rig.client.commit()
    client = await rig.honest()
    desk, files = Desk(client, ANN, top=""), Files(client.env, client, ANN)
    frozen = await desk.find("/.snapshots/good/single")
    restoring = from_snapshot.restore(files, frozen, await desk.inode(), b"single", None, None)
    assert "needs the cluster key" in await refusal(restoring)
    assert list(skips(await desk.rewind("good"))) == ["single"]
    assert await ann.contents() == {"safe": None, "safe/file": LARGE, "single": b"bad"}
    assert (await ann.find("safe/file")).storage_class == secret


async def undo_exactly(rig, work):
    ann = Desk(rig.client, ANN, "/ours/top")
    await turn_on(rig.client)
    await ann.mkdir("/ours/top", mode=0o770)
    for path in "fg":
        await ann.write(path, path.encode())
    await take(rig.client, b"good")
    good = await ann.state()
    await work(ann)
    done = await ann.rewind("good", by=ANN)
    assert (skips(done), await ann.state()) == ({}, good)


@case()
async def test_by_undoes_chmod_r_of_the_rewound_folder_itself(rig):
    async def work(ann):
        for path in ("", "f", "g"):
            await ann.change(path, mode=0o777)

    await undo_exactly(rig, work)


@case()
async def test_by_undoes_ln_f_and_a_write(rig):
    async def work(ann):
        await ann.link("g", "CuAb12Cd")
        await ann.move("CuAb12Cd", "f")
        await ann.write("f", b"bad")

    await undo_exactly(rig, work)


@case()
async def test_a_credential_makes_no_plain_copy_of_an_encrypted_file(rig):
    packs, ann = Packs(rig.cluster, rig.client, {}), Desk(rig.client, ANN)
    packs.put_key("archive")
    secret = (await packs.create("secret", key="archive")).number
    for name in ("written", "saved"):
        await ann.write(name, LARGE)
        await classes.set_class(rig.client, await ann.inode(name), secret, ROOT)
    await take(rig.client, b"good")
    await ann.write("written", b"bad")
    await ann.save("saved", b"bad")
    await rig.client.commit()
    desk = Desk(await rig.honest(), ANN, top="")
    assert skips(await desk.preview("good")) == {"saved": Reason.ENCRYPTED}
    assert skips(await desk.rewind("good")) == {"saved": Reason.ENCRYPTED}
    assert await ann.contents() == {"written": LARGE, "saved": b"bad"}
