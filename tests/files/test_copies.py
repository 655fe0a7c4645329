"""One awkward tree goes through every way to copy or move, and all that it has is compared."""

import errno
import os
import stat
from urllib.parse import quote

import pytest

from dfs.cli.files import mv
from dfs.client import classes
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.files.walk import Walk, bottom_up
from dfs.gateway.accounts.team_folders import open_to_group
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.keys import Key
from dfs.gateway.search.tags import IGNORE
from dfs.library import cluster_history
from dfs.library.cluster import ClusterBackend
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, MakeSymlink, SetAttributes, SetXattr
from dfs.remote.crypt.marks import MARK
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import READ, may
from dfs.volume_moves.copying import Progress, ShardCopier
from fuse.csi.copies import copy_tree
from tests.drive.devices import reasons
from tests.drive.virtual_laptop import with_laptop
from tests.files.access_methods import command, session_of
from tests.files.access_methods import stat as find
from tests.gateway.s3.simulated import BUCKET, KEY, SECRET, Program
from tests.gateway.web.site import ANN, BOB, EVE, on_site
from tests.support.awkward_tree import CIPHERTEXT, TEAM, TOP, acl_for, files_of, make_awkward_tree
from tests.support.sim_snapshots import take
from tests.support.web_files import with_quota
from tests.support.web_jobs import Jobs

BARE = {"data", "marks"}
DUPLICATED = BARE | {"xattrs", "mtime"}
MOVED = DUPLICATED | {"owner", "mode", "acls", "links", "class"}
ALL = MOVED | {"set-id"}


async def described(site, path):
    """Return all that a tree has, by aspect and path."""
    files, client, top = files_of(site), site.mount, await find(site, path)
    walk = Walk(files, top, hidden="include", vanished="raise", junctions="enter")
    found, first_names = {}, {}
    for at, one in [(b"", top), *[(walk.path, item.attributes) async for item in walk]]:
        names = await client.list_xattrs(one.inode, ROOT)
        xattrs = {name: await client.get_xattr(one.inode, name, ROOT) for name in names}
        read = client.read_link if stat.S_ISLNK(one.mode) else files.read_all
        set_id = one.mode & 0o6000 if stat.S_ISREG(one.mode) else 0
        aspects = {
            "data": None if stat.S_ISDIR(one.mode) else await read(one.inode),
            "marks": [xattrs.pop(name, None) for name in (MARK, IGNORE)],
            "acls": [xattrs.pop(name, None) for name in acls.NAMES],
            "xattrs": xattrs,
            "mtime": one.mtime_ns,
            "owner": (one.uid, one.gid),
            "mode": oct(one.mode & ~set_id),
            "set-id": set_id,
            "links": first_names.setdefault(one.inode, at),
            "class": one.storage_class,
        }
        found |= {(aspect, at): value for aspect, value in aspects.items()}
    return found


class Ways:
    """Each takes a tree into a folder, whose default ACL would let Eve in."""

    def __init__(self, site, ann, local):
        self.site, self.ann, self.local = site, ann, local
        self.session, self.jobs = session_of(site, ANN), Jobs(site)

    async def _command(self, *words, **how):
        assert await command(self.session, *words, recursive=True, **how) == 0

    async def _job(self, do, source, into):
        source, into = [str((await find(self.site, one)).inode) for one in (source, into)]
        assert await self.jobs.codes(self.ann, do, source, to=into) == []

    async def _as_root(self, source, into):
        return await find(self.site, source), int(await self.site.folder(ANN, f"{into}/tree"))

    async def _spare(self, into):
        """Return a tree to move. A hard link ties it to its quota, so no rename works."""
        await with_quota(self.site, f"{into}-from")
        await self.csi_clone(TOP, f"{into}-from")
        above = await find(self.site, f"{into}-from")
        file = await find(self.site, f"{into}-from/tree/salaries")
        await self.site.mount.perform(MakeLink(file.inode, above.inode, b"outside", ROOT))
        return f"{into}-from/tree"

    async def cp(self, source, into):
        await self._command("cp", source, into)

    async def cp_p(self, source, into):
        await self._command("cp", source, into, preserve=True)

    async def cp_p_from_snapshot(self, source, into):
        await take(self.site.mount, b"then")
        await self._command("cp", f"/.snapshots/then{source}", into, preserve=True)

    async def get_and_put_p(self, source, into):
        await self._command("get", source, self.local, preserve=True)
        await self._command("put", self.local / "tree", into, preserve=True)

    async def library_copy(self, source, into):
        await ClusterBackend(self.session).copy(source.encode(), f"{into}/tree".encode())

    async def browser_copy(self, source, into):
        await self._job("copy", source, into)

    async def webdav_copy(self, source, into, method="COPY"):
        source, into = (one.replace("/ann", "/dav") for one in (source, into))
        await self.ann.good(method, source, destination=f"{into}/tree")

    async def library_move(self, _, into):
        paths = (await self._spare(into)).encode(), f"{into}/tree".encode()
        await ClusterBackend(self.session).move_by_copy(*paths, replace=False)

    async def browser_move(self, _, into):
        await self._job("move", await self._spare(into), into)

    async def webdav_move(self, _, into):
        await self.webdav_copy(await self._spare(into), into, "MOVE")

    async def csi_clone(self, source, into):
        await copy_tree(files_of(self.site), *await self._as_root(source, into))

    async def volume_move(self, source, into):
        numbers = {number: number for number in await classes.names(self.site.mount)}
        copier = ShardCopier(files_of(self.site), numbers, (), Progress())
        await copier.copy(*await self._as_root(source, into))

    async def mv(self, source, into):
        assert await mv.move_all(self.session, (source,), into, no_replace=True) == 0


KEPT = {
    Ways.cp: BARE,
    Ways.cp_p: ALL,
    Ways.cp_p_from_snapshot: MOVED,
    Ways.get_and_put_p: ALL - {"class"},
    Ways.library_copy: DUPLICATED,
    Ways.browser_copy: DUPLICATED,
    Ways.webdav_copy: DUPLICATED,
    Ways.library_move: MOVED,
    Ways.browser_move: MOVED,
    Ways.webdav_move: MOVED,
    Ways.csi_clone: ALL,
    Ways.volume_move: ALL,
    Ways.mv: ALL,
}


def keeps_everything(directory):
    """Whether this user can store owners, ACLs and extended attributes there."""
    (probe := directory / "probe").touch()
    try:
        os.chown(probe, ANN.uid, TEAM)
        os.setxattr(probe, acls.ACCESS, acl_for(BOB.uid, 6))
        os.setxattr(probe, "user.probe", b"")
    except OSError:
        return False
    return True


def test_every_way_keeps_exactly_what_its_policy_says(tmp_path):
    async def work(site):
        await make_awkward_tree(site)
        original, ways = await described(site, TOP), Ways(site, await site.user(ANN), tmp_path)
        for way, kept in KEPT.items():
            if way is Ways.get_and_put_p and not keeps_everything(tmp_path):
                continue
            into = f"/ann/{way.__name__}"
            folder = int(await site.folder(ANN, into))
            await site.mount.perform(SetXattr(folder, acls.DEFAULT, acl_for(EVE.uid, 7), 0, ROOT))
            await way(ways, TOP, into)
            copy = await described(site, f"{into}/tree")
            assert copy.keys() == original.keys(), way
            changed = {key: copy[key] for key in copy if copy[key] != original[key]}
            assert {key: one for key, one in changed.items() if key[0] in kept} == {}, way
            assert {aspect for aspect, _ in changed} == ALL - kept, way

    on_site(tmp_path, work, masters=1)


async def readable_by_bob(site, path):
    """Return the names in a folder that their own permissions let him read."""
    entries = files_of(site).listed((await find(site, path)).inode)
    return {one.name async for one in entries if may(one.attributes, BOB.credentials, READ)}


async def make_tree_with_private_files(site):
    await make_awkward_tree(site)
    await site.put(ANN, f"{TOP}/private", b"private", 0o600)
    await site.folder(ANN, f"{TOP}/closed", 0o700)
    for name, acl in (("for eve", acl_for(EVE.uid, 6)), ("for her group", b"")):
        file = int(await site.put(ANN, f"{TOP}/{name}", name.encode(), 0o640))
        await site.mount.perform(SetXattr(file, acls.ACCESS, acl, 0, ROOT))
    await site.mount.perform(SetAttributes((await find(site, f"{TOP}/own key")).inode, ROOT, 0o444))
    return await described(site, TOP)


def differences(original, copy):
    """Return the paths that differ, by aspect."""
    found = {}
    for aspect, path in copy:
        if copy[aspect, path] != original[aspect, path]:
            found.setdefault(aspect, set()).add(path)
    return found


OPEN_FILES = {"Bu\u0308ro\n".encode(), b"large", b"own key"}


def test_a_move_into_a_synced_team_folder_keeps_what_protects_the_tree(tmp_path):
    async def work(laptop):
        site = laptop.site
        original = await make_tree_with_private_files(site)
        await laptop.sync()
        laptop.local(TOP).rename(laptop.local("/team/tree"))
        statuses = await laptop.sync()
        moved, left = await described(site, "/team/tree"), await described(site, TOP)
        assert (moved | left).keys() == original.keys()
        assert reasons(statuses["ann"]).keys() == {"tree/dangling", "tree/encrypted"}
        stayed = {path.decode() for _, path in left}
        assert stayed == {"", "dangling", "encrypted", f"encrypted/{CIPHERTEXT}"}

        changed = differences(original, moved)
        assert changed.keys() == {"owner", "mode", "acls", "links", "set-id", "mtime"}
        assert {original["data", path] for path in changed["mtime"]} == {None}  # folders
        assert await readable_by_bob(site, "/team/tree") == OPEN_FILES | {b"keyed"}
        assert (await find(site, "/team/tree/program")).mode & stat.S_IXUSR

    with_laptop(tmp_path, work)


async def s3_copy(s3, source, target, **headers):
    await s3.good("PUT", target, x_amz_copy_source=source, **headers)


async def s3_copy_with_checksum(s3, source, target):
    await s3_copy(s3, source, target, x_amz_checksum_algorithm="SHA256")


async def s3_copy_in_parts(s3, source, target, attempts=1):
    begun = xml.read(await s3.good("POST", f"{target}?uploads"), "InitiateMultipartUploadResult")
    place = f"{target}?uploadId={begun['UploadId']}"
    for _ in range(attempts):
        answer = await s3.good("PUT", f"{place}&partNumber=1", x_amz_copy_source=source)
    part = {"PartNumber": 1, "ETag": xml.read(answer, "CopyPartResult")["ETag"]}
    await s3.good("POST", place, xml.write("CompleteMultipartUpload", {"Part": part}))


async def s3_copy_in_joined_parts(s3, source, target):
    await s3_copy_in_parts(s3, source, target, attempts=2)


def test_s3_copies_are_new_files_and_private_ones_stay_so(tmp_path):
    async def work(site):
        original, s3 = await make_tree_with_private_files(site), Program(site.mount)
        team = int(await site.folder(ANN, "/team", 0o700))
        await open_to_group(files_of(site), await find(site, "/team"), TEAM)
        parts = s3.gateway.parts
        await parts.keys.create(Key(SECRET, ANN.uid, ANN.gid), None, KEY)
        await parts.buckets.adopt("tree", (await find(site, TOP)).inode, ANN.uid)
        await parts.buckets.adopt(BUCKET, team, ANN.uid)
        modes = {path: int(one, 8) for (aspect, path), one in original.items() if aspect == "mode"}
        files = {path for path, mode in modes.items() if stat.S_ISREG(mode)}
        of_a_group = {b"program", b"for her group"}  # as with `cp`, they get the new place's
        for way in (s3_copy, s3_copy_with_checksum, s3_copy_in_parts, s3_copy_in_joined_parts):
            for path in map(quote, sorted(files)):
                await way(s3, f"tree/{path}", f"/{way.__name__}/{path}")
            top = f"/team/{way.__name__}"
            copy = await described(site, top)
            assert {path for _, path in copy} >= files
            assert differences(original, copy).keys() == ALL - {"data"}, way
            assert await readable_by_bob(site, top) & files == OPEN_FILES | of_a_group, way
            assert stat.S_IMODE((await find(site, f"{top}/large")).mode) == 0o660

        for_bob = int(await site.folder(ANN, "/team/for-bob", 0o770))
        await site.mount.perform(SetXattr(for_bob, acls.DEFAULT, acl_for(BOB.uid, 7), 0, ROOT))
        await s3_copy(s3, "tree/for%20eve", "/for-bob/hers")
        await s3_copy(s3, "tree/large", "/for-bob/large")
        await s3_copy(s3, f"{BUCKET}/for-bob/large", "/for-bob/again")
        assert await readable_by_bob(site, "/team/for-bob") == {b"large", b"again"}
        with pytest.raises(AssertionError, match="the source is private"):
            await s3_copy(s3, "tree/private", "/folder/")

    on_site(tmp_path, work, masters=1)


def test_no_group_gains_by_a_copy(tmp_path, monkeypatch, capsys):
    def unsupported(*_):
        raise OSError(errno.ENOTSUP, "no ACLs here")

    async def work(site):
        ann, bob = session_of(site, ANN), session_of(site, BOB)
        for name, group in (("/closed", 0), ("/open", 6)):
            file = int(await site.put(ANN, name))
            await site.mount.perform(
                SetXattr(file, acls.ACCESS, acl_for(BOB.uid, 6, group), 0, ROOT)
            )
        await ClusterBackend(ann).copy(b"/closed", b"/ann/copy")
        assert stat.S_IMODE((await find(site, "/ann/copy")).mode) == 0o600

        assert await command(bob, "cp", "/open", "/bob", preserve=True) == 0
        his = await find(site, "/bob/open")
        assert (his.gid, his.acl) == (BOB.gid, acl_for(BOB.uid, 6))

        monkeypatch.setattr(os, "setxattr", unsupported)
        assert await command(ann, "get", "/closed", tmp_path, preserve=True) == 0
        assert stat.S_IMODE((tmp_path / "closed").stat().st_mode) == 0o600
        assert "/closed lacks system.posix_acl_access" in capsys.readouterr().err

    on_site(tmp_path, work, masters=1)


def test_a_team_may_write_to_the_copies_that_it_may_read(tmp_path):
    modes = {"plain": (0o644, 0o660), "private": (0o600, 0o600), "read-only": (0o444, 0o440)}

    async def work(site):
        await site.mount.perform(SetAttributes(int(await site.folder(ANN, TOP)), ROOT, mode=0o755))
        for name, (mode, _) in modes.items():
            await site.put(ANN, f"{TOP}/{name}", b"1", mode)
        team = int(await site.folder(ANN, "/team"))
        closed = await site.mount.perform(SetAttributes(team, ROOT, mode=0o700))
        await open_to_group(files_of(site), closed, TEAM)
        ann = session_of(site, ANN)
        assert await command(ann, "cp", TOP, "/team/command", recursive=True) == 0
        await ClusterBackend(ann).copy(TOP.encode(), b"/team/library")
        for copy in ("/team/command", "/team/library"):
            assert stat.S_IMODE((await find(site, copy)).mode) == 0o2770
            for name, (_, mode) in modes.items():
                assert stat.S_IMODE((await find(site, f"{copy}/{name}")).mode) == mode

    on_site(tmp_path, work, masters=1)


def test_directories_that_a_restore_makes_are_protected_as_they_were(tmp_path):
    async def work(site):
        await make_awkward_tree(site)
        original = await described(site, TOP)
        await take(site.mount, b"then")
        await files_of(site).empty((await find(site, "/ann")).inode)
        for name in ("salaries", "team/plan", "keyed/inner", f"encrypted/{CIPHERTEXT}"):
            await cluster_history.restore(session_of(site, ANN), f"{TOP}/{name}".encode(), "@then")
        back = await described(site, TOP)
        assert {key[0] for key in back if back[key] != original[key]} == {"mtime"}

    on_site(tmp_path, work, masters=1)


def test_no_plain_name_enters_an_encrypted_folder_by_a_detour(tmp_path, capsys):
    async def work(site):
        ann, inner = session_of(site, ANN), f"/ann/hr/{CIPHERTEXT}"
        await site.mount.perform(
            SetXattr(int(await site.folder(ANN, "/ann/hr")), MARK, b"", 0, ROOT)
        )
        for path in (inner, "/ann/old", "/ann/old/hr", "/ann/old/hr/folder"):
            await site.folder(ANN, path)
        for path in ("/ann/old/hr/plain", "/ann/old/beside"):
            await site.put(ANN, path)
        await site.mount.perform(MakeSymlink(1, b"link", inner.encode(), ROOT))
        (tmp_path / "hr" / CIPHERTEXT).mkdir(parents=True)
        (tmp_path / "hr" / CIPHERTEXT / "plain").touch()
        assert await command(ann, "put", tmp_path / "hr", "/ann", recursive=True)
        assert await command(ann, "cp", "/ann/old/.", "/ann", recursive=True)
        assert capsys.readouterr().err.count("takes no unencrypted files") == 3
        with pytest.raises(Failure, match="takes no unencrypted files"):
            await mv.move_all(ann, ("/ann/beside",), "/link", no_replace=False)
        assert await Tree(site.mount, ROOT).find_or_none(b"/ann/beside")
        left = [item.name async for item in bottom_up(files_of(site), await find(site, "/ann/hr"))]
        assert left == [CIPHERTEXT.encode()]

    on_site(tmp_path, work, masters=1)


def test_a_walk_prunes_revisits_and_passes_over_what_has_vanished(tmp_path):
    async def work(site):
        for path in (".dfs-s3-own", "a", "a/b", "gone", "pruned", "pruned/c"):
            await site.folder(ANN, f"/ann/{path}")
        files, top, seen = files_of(site), await find(site, "/ann"), []
        walk = Walk(files, top, hidden="skip", vanished="skip", junctions="skip", revisits=True)
        async for item in walk:
            seen.append(walk.path + b"/" * walk.is_leaving)
            if item.name == b"gone":
                await files.remove_directory(item.directory, item.name)
                await files.commit()
            if item.name == b"pruned":
                walk.prune()
        assert seen == b"a a/b a/b/ a/ gone gone/ pruned".split()

    on_site(tmp_path, work, masters=1)
