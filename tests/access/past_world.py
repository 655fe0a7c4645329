"""Changes permissions and documents in a cluster, and reads their past by every way in."""

import re
from contextlib import suppress
from itertools import count
from random import Random
from types import SimpleNamespace

from pyfuse3 import FUSEError

from dfs.client import snapshots, versions
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree, require
from dfs.errors import Failure
from dfs.files.user_files import Files
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Rename, SetAttributes, SetXattr
from dfs.messages.trash import ShowLost
from dfs.rules.namespace import acls, snapshot_inodes
from dfs.rules.namespace.acls import AclEntry
from dfs.rules.namespace.permissions import EXECUTE, READ
from fuse.handlers.past import Past as MountedPast
from tests.access import steps
from tests.access.model import ANN
from tests.access.past_model import OTHERS, Content, Node, Past
from tests.access.rig import VERSIONED, Rig
from tests.gateway.web import site as sites
from tests.support.s3_keys import new_key

MARKER = re.compile(r"content\d+x")


class PastWorld:
    def __init__(self, rig: Rig, random: Random) -> None:
        self.rig, self.client, self.random = rig, rig.client, random
        self.differences, self._numbers, self._snapshots = [], count(100), []
        self._paths, self._versions = [], []  # of all times

    async def begin(self):
        top = Node("added", None, 0o755)
        inner = Node("a", top, 0o755)
        self.model = Past([top, inner, Node("b", top, 0o700), Node("c", inner, 0o755)])
        self.root = await new_key(self.rig.s3, 0)
        await self.rig.add(top.path)
        await self.rig.do("PUT", "/added?versioning", VERSIONED)
        for folder in self.model.folders:
            if folder is not top:
                await self.rig.site.folder(sites.ANN, folder.path)
            await self._apply(folder)
            self.model.documents.append(Node(f"name{next(self._numbers)}.md", folder, 0o644))
        for document in self.model.documents * 2:
            await self._save(document)
            self.model.note()
            if document is self.model.documents[-1]:
                await self._snapshot(document)
                await self.rig.age()
        self.keys = {sites.BOB.uid: self.rig.bob, sites.EVE.uid: self.rig.eve}
        accounts = sites.BOB, sites.EVE
        self.users = {one.uid: await self.rig.site.user(one) for one in accounts}
        self.devices = {one.uid: await self.rig.site.user(one, directory=1) for one in accounts}
        self.ann = await self.rig.site.user(sites.ANN)

    # -- changes

    async def change(self):
        changes = [self._chmod, self._chmod, self._chgrp, self._chown, self._set_acl] * 2
        changes += [self._open]
        changes += [self._save, self._save, self._remove, self._purge, self._move, self._snapshot]
        changes += [self._edit, self._rename, self._wander, self._wander, self._wander]
        if present := [one for one in self.model.documents if not one.is_removed]:
            await self.random.choice(changes)(self.random.choice(present))
            self.model.note()

    def _or_a_folder(self, document):
        return self.random.choice([document, document.parent])

    async def _chmod(self, document):
        node = self._or_a_folder(document)
        modes = [0o600, 0o640, 0o644] if node.content else [0o700, 0o750, 0o755]
        node.mode = self.random.choice([mode for mode in modes if mode != node.mode])
        await self._apply(node)

    async def _open(self, _document):
        folder = min(self.model.folders, key=lambda one: one.mode)
        folder.mode = 0o755
        await self._apply(folder)

    async def _chown(self, document):
        node = self._or_a_folder(document)
        node.uid = self.random.choice([ANN, *OTHERS])
        await self._apply(node)

    async def _chgrp(self, document):
        node = self._or_a_folder(document)
        node.gid = self.random.choice([ANN, *OTHERS])
        await self._apply(node)

    async def _set_acl(self, document):
        node = self._or_a_folder(document)
        node.guest = self.random.choice([None, *OTHERS])
        await self._apply(node)

    async def _apply(self, node):
        inode, bits = (await self.rig.find(node.path)).inode, node.mode >> 3 & 7
        entries = [(acls.OWNER, node.mode >> 6, 0), (acls.USER, bits, node.guest)]
        entries += [
            (acls.GROUP_OWNER, bits, 0),
            (acls.MASK, bits, 0),
            (acls.OTHERS, node.mode & 7, 0),
        ]
        acl = acls.pack(tuple(AclEntry(*one) for one in entries)) if node.guest else b""
        await self.client.perform(SetXattr(inode, acls.ACCESS, acl, 0, ROOT))
        await self.client.perform(
            SetAttributes(inode, ROOT, mode=node.mode, uid=node.uid, gid=node.gid)
        )

    async def _save(self, document):
        """It becomes another inode with the same permissions, as in an editor."""
        document.content = f"content{next(self._numbers)}x"
        self.model.contents[document.content] = Content(document)
        answer = await self.root.ask("PUT", document.path, document.content.encode())
        await self._apply(document)
        self._versions.append(f"{document.path}?versionId={answer.headers['x-amz-version-id']}")
        self._paths += [document.path] * (document.path not in self._paths)

    async def _wander(self, document):
        """Saves and moves in any order, and then perhaps a closing and the end of the trash."""
        some = self.random.choices([self._edit, self._rename], k=3)
        for step in (*some, *self.random.sample([self._chmod, self._empty_trash], k=2)):
            await step(document)
            self.model.note()

    async def _edit(self, document):
        """A save on a mount, which leaves no version in S3."""
        document.content = f"content{next(self._numbers)}x"
        self.model.contents[document.content] = Content(document)
        save = self.random.choice(steps.SAVES)
        await save(self.rig, document.path, document.content.encode())
        await self._apply(document)

    async def _rename(self, document):
        old, document.name = document.path, f"name{next(self._numbers)}.md"
        document.parent = self.random.choice(self.model.folders)
        await self.random.choice(steps.MOVES)(self.rig, old, document.path)
        self._paths.append(document.path)

    async def _empty_trash(self, _document):
        await TrashCan(self.client, ROOT).empty(None)
        await self.rig.age()

    async def _remove(self, document):
        await self.rig.age()
        assert (await self.root.ask("DELETE", document.path)).status == 204
        document.is_removed = True

    async def _purge(self, document):
        """It is closed, and leaves nothing but its snapshots."""
        document.mode = 0o600
        await self._apply(document)
        self.model.note()
        await self._remove(document)
        for target in self._versions:
            if target.partition("?")[0].endswith(document.name):
                await self.root.ask("DELETE", target)
        await self._empty_trash(document)
        for marker, one in self.model.contents.items():
            if marker != one.document.content or one.document.is_removed:
                one.always.clear()  # S3 has moved it out of their reach

    async def _move(self, _document):
        """A folder, with the past of all that is in it."""
        _, inner, other, moved = self.model.folders
        tree = Tree(self.client, ROOT)
        old = await tree.place(moved.path.encode())
        moved.parent = inner if moved.parent is other else other
        new = await tree.place(moved.path.encode())
        await self.client.perform(Rename(old.parent, old.name, new.parent, new.name, 0, ROOT))
        self._paths += [one.path for one in self.model.documents if one.path not in self._paths]

    async def _snapshot(self, _document):
        name = f"then{next(self._numbers)}"
        await snapshots.create(self.client, name.encode())
        present = (one for one in self.model.documents if not one.is_removed)
        self._snapshots += [(name, one.path, one.content, one.folders_above) for one in present]

    # -- trying

    async def try_all(self):
        await self.client.commit()
        ways = self._mount, self._library, self._commands, self._trash, self._rest, self._s3
        for user in OTHERS:
            for way in (*ways, self._webdav):
                name = way.__name__.lstrip("_")
                got = set(MARKER.findall(b" ".join([one async for one in way(user)]).decode()))
                wrong = {one for one in got if not self.model.may_read(user, one)}
                if name in ("mount", "library"):
                    wrong |= self._due_from_snapshots(user) - got
                for one in sorted(wrong):
                    about = f"{one} is {'read' if one in got else 'refused'}"
                    self.differences.append((f"past {name}", user, f"{about}: {self._state(one)}"))

    def _due_from_snapshots(self, user):
        return {
            content
            for _, _, content, folders in self._snapshots
            if self.model.must_read(user, content, folders)
        }

    def _state(self, marker):
        node, steps = self.model.contents[marker].document, []
        while node:
            steps.append(f"{node.name} {node.mode:o} {node.gid} {node.guest} {node.is_removed}")
            node = node.parent
        return f"{self.model.contents[marker].ever} {' in '.join(steps)}"

    def _files(self, user):
        return Files(self.client.env, self.client, Credentials(user, user))

    async def _mount(self, user):
        """The calls of a kernel, which checks the permissions that it is shown."""
        mounted, caller = MountedPast(self.client), Credentials(user, user)
        ctx = SimpleNamespace(uid=user, gid=user, pid=0)
        for name, path, *_ in self._snapshots:
            with suppress(Failure, FUSEError):
                at = await self.client.attributes(snapshot_inodes.SNAPSHOTS)
                for step in f"{name}{path}".split("/"):
                    require(at, caller, EXECUTE, b"")
                    at = await mounted.lookup(at.inode, step.encode(), ctx)
                require(at, caller, READ, b"")
                await mounted.must_permit(at.inode, ctx, READ)
                yield await self._files(0).read_all(at.inode)

    async def _library(self, user):
        files = self._files(user)
        for name, path, *_ in self._snapshots:
            with suppress(Failure):
                found = await Tree(self.client, files.caller).find(
                    f"/.snapshots/{name}{path}".encode()
                )
                yield await files.read_all(found.inode)

    async def _commands(self, user):
        files = self._files(user)
        for path in self._paths:
            for one in await versions.in_snapshots(self.client, files.caller, path.encode()):
                with suppress(Failure):
                    yield await files.read_all(one.attributes.inode)

    async def _trash(self, user):
        caller = Credentials(user, user)
        for path in self._paths:
            lost = []
            with suppress(Failure):
                lost = await TrashCan(self.client, caller).versions(path.encode())
            for one in lost:
                with suppress(Failure):
                    shown = ShowLost(one.directory, one.lost.name, one.lost.id, caller)
                    await self.client.cluster_call(shown)
                    yield await self._files(0).read_all(one.lost.inode)

    async def _rest(self, user):
        for path in self._paths:
            kept = await self.ann.ask("GET", f"posix/versions?path={path}")
            for version in kept.json["versions"] if kept.status == 200 else ():
                yield (
                    await self.users[user].ask("GET", f"kept/{version['kept_id']}/download")
                ).data

    async def _webdav(self, user):
        for name, path, *_ in self._snapshots[-2:]:
            yield (await self.devices[user].ask("GET", f"/dav/.snapshots/{name}{path}")).data

    async def _s3(self, user):
        """Those of a key whose file has left are for their owners alone: see `test_versions`."""
        names = tuple(one.name for one in self.model.documents)
        for target in (one for one in self._versions if one.partition("?")[0].endswith(names)):
            yield (await self.keys[user].ask("GET", target)).body
