"""A tree that has one of everything that a copy could lose."""

from dfs.client import classes
from dfs.files.user_files import Files
from dfs.gateway.search.tags import IGNORE
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, MakeSymlink, SetAttributes, SetXattr
from dfs.remote.crypt.marks import MARK, MARK_VALUE
from dfs.rules.namespace import acls
from tests.gateway.web.site import ANN, BOB
from tests.simulation.cluster import KEYS_DIR

TEAM, TOP, CIPHERTEXT = 2000, "/ann/tree", "A" * 22


def acl_for(uid, permissions, group=0):
    tags = acls.OWNER, acls.USER, acls.GROUP_OWNER, acls.MASK, acls.OTHERS
    allowed = permissions, permissions, group, permissions, 0
    entries = tuple(acls.AclEntry(tag, may, uid) for tag, may in zip(tags, allowed, strict=True))
    return acls.pack(acls.parse(acls.pack(entries)))


def files_of(site):
    return Files(site.mount.shared.env, site.mount, ROOT)


async def class_with_key(site):
    cluster = site.scene.cluster
    for server in cluster.chunkservers:
        disk = cluster.world.env(f"chunkserver-{server}").disk
        disk.make_directory(KEYS_DIR)
        disk.write_file(f"{KEYS_DIR}/key.key", b"ab" * 32)
    wanted = StorageClass(0, "secret", 86_400, key="key")
    made = await classes.define(site.mount, wanted, ROOT, creates=True, force=True)
    return made.storage_class.number


async def make_awkward_tree(site):
    perform, inodes = site.mount.perform, {"": int(await site.folder(ANN, TOP))}
    for name in ("team", "team/empty", "encrypted", "keyed", "read-only"):
        inodes[name] = int(await site.folder(ANN, f"{TOP}/{name}"))
    secret = await class_with_key(site)
    await classes.set_class(site.mount, inodes["keyed"], secret, ROOT)
    for name in ("salaries", "team/plan", f"encrypted/{CIPHERTEXT}", "program", "Bu\u0308ro\n"):
        inodes[name] = int(await site.put(ANN, f"{TOP}/{name}", name.encode()))
    inodes["large"] = int(await site.put(ANN, f"{TOP}/large", b"large" * 5000, 0o444))
    for name in ("keyed/inner", "own key"):
        inodes[name] = int(await site.put(ANN, f"{TOP}/{name}"))
    await classes.set_class(site.mount, inodes["own key"], secret, ROOT)
    await perform(MakeLink(inodes["salaries"], inodes["team"], b"same", ROOT))
    await perform(MakeSymlink(inodes[""], b"dangling", b"nowhere", ANN.credentials))
    for name, attribute, value in (
        ("salaries", acls.ACCESS, acl_for(BOB.uid, 6)),
        ("team", acls.ACCESS, acl_for(BOB.uid, 7)),
        ("team", acls.DEFAULT, acl_for(BOB.uid, 7)),
        ("team", IGNORE, b""),
        ("encrypted", MARK, MARK_VALUE),
        ("large", b"user.empty", b""),
        ("read-only", b"user.note", b"\0\xff"),
    ):
        await perform(SetXattr(inodes[name], attribute, value, 0, ROOT))
    for name, mode in (("team", 0o3770), ("program", 0o6750), ("read-only", 0o550)):
        await perform(SetAttributes(inodes[name], ROOT, gid=TEAM))
        await perform(SetAttributes(inodes[name], ROOT, mode=mode))
    for number, inode in enumerate(inodes.values(), 1):
        await perform(SetAttributes(inode, ROOT, mtime_ns=number * 1_234_567_891))
    await site.mount.commit()
