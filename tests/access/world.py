"""Makes the model's changes in a cluster, tries every way in, and notes where the two differ."""

import json
from contextlib import suppress
from itertools import count
from random import Random
from urllib.parse import quote

from dfs.client import snapshots
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree, require
from dfs.errors import Failure
from dfs.gateway.identity.access.questions import Action
from dfs.gateway.s3.api import routing
from dfs.gateway.s3.gateway import Gateway
from dfs.gateway.web.access import Access
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Create, Rename, SetAttributes, Unlink
from dfs.messages.trash import ShowLost
from dfs.rules.namespace.permissions import READ
from tests.access import routes
from tests.access.model import (
    ADDED,
    ANN,
    ANONYMOUS,
    BOB,
    DELETE,
    EVE,
    GET,
    LIST,
    MADE,
    PUT,
    TAGS,
    Model,
    Object,
    directory_of,
    draw_statement,
)
from tests.gateway.s3.requests import anonymous
from tests.gateway.web import site as sites
from tests.support.s3_keys import OK, Holder, new_key

BUCKETS = (*MADE, ADDED)
KEPT_AFTER_S = 26  # the trash keeps no younger file


class Stranger(Holder):
    async def begin(self, method, target, data=b"", headers=None):
        return await self.gateway.answer(anonymous(method, target, data, headers))


class World:
    def __init__(self, site: sites.Site, random: Random) -> None:
        self.site, self.client, self.random = site, site.mount, random
        self.model, self.differences = Model(), []
        self._numbers, self._snapshots = count(100), []

    async def begin(self):
        s3 = Gateway(self.client.env, self.client)
        self.keys = {uid: await new_key(s3, uid) for uid in (ANN, BOB, EVE)}
        self.keys[ANONYMOUS] = Stranger(s3)
        self.limits = [draw_statement(self.random) for _ in range(2)]
        self.limits = [one for one in self.limits if one.user != EVE] or None
        statements = [
            one.document(name, of_key=True) for one in self.limits or () for name in BUCKETS
        ]
        policy = json.dumps({"Statement": statements}) if statements else ""
        self.limited = await new_key(s3, BOB, policy=policy)
        accounts = sites.ANN, sites.BOB, sites.EVE
        self.users = {one.uid: await self.site.user(one) for one in accounts}
        self.devices = {one.uid: await self.site.user(one, directory=1) for one in accounts}
        self.access = Access(self.site.gateways[1].parts)
        await s3.parts.buckets.adopt(
            ADDED, int(await self.site.folder(sites.ANN, "/ann/added")), ANN
        )
        for bucket in MADE:
            await self._as_ann("PUT", f"/{bucket}")
        for bucket in (*BUCKETS, *MADE, *MADE):
            await self._put(bucket, self._new_key())
        await self.site.scene.clock.sleep(KEPT_AFTER_S)

    # -- changes

    def _marker(self, kind):
        return f"{kind}{next(self._numbers)}x"

    def _new_key(self):
        return self.random.choice(["", "a/", "b/"]) + self._marker("name") + ".md"

    async def _as_ann(self, *request):
        assert await self.keys[ANN].tries(*request) == OK, request

    async def _put(self, bucket, key):
        new = Object(bucket, key, self._marker("content"), self._marker("tag"))
        headers = {"x-amz-tagging": f"t={new.tag}"}
        if self.random.random() < 0.4:
            headers["x-amz-acl"], new.public_in = "public-read", bucket
        if (
            await self.keys[ANN].tries("PUT", f"/{bucket}/{key}", new.content.encode(), headers)
            != OK
        ):
            return None  # a Deny binds her, too
        self.model.objects.append(new)
        return new

    def _lose(self, old):
        self.model.objects.remove(old)
        self.model.gone.append(old)

    async def change(self):
        changes = [self._set_policy] * 4 + [self._replace, self._delete, self._move, self._move]
        changes += [self._chmod, self._toggle_home, self._snapshot]
        if self.model.objects:
            await self.random.choice(changes)(self.random.choice(self.model.objects))

    async def _set_policy(self, found):
        statements = [draw_statement(self.random) for _ in range(self.random.randint(1, 2))]
        policy = {"Statement": [one.document(found.bucket) for one in statements]}
        await self._as_ann("PUT", f"/{found.bucket}?policy", json.dumps(policy).encode())
        self.model.policies[found.bucket] = statements

    async def _replace(self, old):
        if new := await self._put(old.bucket, old.key):
            new.is_private = old.is_private and old.bucket == ADDED  # there it keeps its mode
            self._lose(old)

    async def _delete(self, old):
        if await self.keys[ANN].tries("DELETE", f"/{old.bucket}/{old.key}") == OK:
            self._lose(old)

    async def _move(self, found):
        old, bucket = await self._tree().place(found.path.encode()), self.random.choice(MADE)
        if found.bucket in MADE and bucket != found.bucket:
            found.bucket, found.key = bucket, found.name
            new = await self._tree().place(found.path.encode())
            await self.client.perform(Rename(old.parent, old.name, new.parent, new.name, 0, ROOT))

    async def _chmod(self, found):
        found.is_private = not found.is_private
        await self._set_mode(found.path, 0o600 if found.is_private else 0o644)

    async def _toggle_home(self, _found):
        self.model.is_home_open = not self.model.is_home_open
        await self._set_mode("/ann", 0o755 if self.model.is_home_open else 0o700)

    async def _set_mode(self, path, mode):
        inode = (await self._tree().find(path.encode())).inode
        await self.client.perform(SetAttributes(inode, ROOT, mode=mode))

    async def _snapshot(self, _found):
        name = self._marker("then")
        await snapshots.create(self.client, name.encode())
        self._snapshots.append((name, [(one.path, one.bucket) for one in self.model.objects]))

    def _tree(self, user=0):
        return Tree(self.client, Credentials(user, user))

    # -- trying

    def _note(self, way, is_right, *about):
        if not is_right:
            self.differences.append((way, *about, self.model.policies, self.model.is_home_open))

    async def try_all(self):
        await self._try_s3()
        for user in (ANN, BOB, EVE):
            await self._try_mount(user)
        for user in (BOB, EVE):
            await self._try_history(user)
            await self._try_web(user)
            await self._try_writing(user)

    async def _try_s3(self):
        keys = [(user, key, None) for user, key in self.keys.items()]
        for user, key, limits in [*keys, (BOB, self.limited, self.limits)]:
            for bucket in BUCKETS:
                listing = await key.ask("GET", f"/{bucket}")
                wanted = self.model.s3_allows(user, LIST, bucket, limits=limits)
                self._note("s3", (listing.status == 200) == wanted, user, limits, LIST, bucket)
            for found in self.model.objects:
                target = f"/{found.bucket}/{found.key}"
                for action, method, query in (GET, "GET", ""), (TAGS, "GET", "?tagging"):
                    answer = await key.ask(method, target + query)
                    wanted = self.model.s3_allows(user, action, found.bucket, found, limits=limits)
                    self._note("s3", (answer.status == 200) == wanted, user, limits, action, found)
                name = key.access_key or "anonymous"
                said = await self._said(name, f"S3 {found.bucket}", found)
                wanted = self.model.s3_allows(user, GET, found.bucket, found, limits=limits)
                self._note("access", said == wanted, name, user, limits, found)

    async def _said(self, who, way, found):
        verdicts = await self.access.verdicts(who, Action.READ, found.path.encode())
        return next(one.is_allowed for one in verdicts if one.way == way)

    async def try_other_operations(self):
        """No drawn policy allows any of these. An ACL could."""
        private = (one for one in self.model.objects if one.public_in != one.bucket)
        found = next((one for one in private if one.bucket in MADE), None)
        tables = [(routing._BUCKET, ""), (routing._OBJECT, found.key)] if found else []
        for table, key in tables:
            for (method, part), (name, _) in table.items():
                if name not in routes.S3_TRIED | routes.S3_ALIKE:
                    answer = await self.keys[BOB].ask(method, f"/{found.bucket}/{key}?{part}=")
                    self._note("s3", answer.status >= 400, name)

    async def _read(self, user, inode):
        caller = Credentials(user, user)
        require(await self.client.attributes(inode), caller, READ, b"")  # as the kernel does
        file = await self.client.open_file(inode, caller, write=False)
        try:
            return bytes(await file.read(0, 100)).decode()
        finally:
            await file.close()

    async def _read_path(self, user, path):
        with suppress(Failure):
            return await self._read(user, (await self._tree(user).find(path.encode())).inode)
        return None

    def _judge_reading(self, way, user, found, has_read):
        may = self.model.others_may_allow(user, GET, found.bucket, found)
        must = self.model.others_must_allow(user, found)
        self._note(way, must <= has_read <= may, user, found, has_read)
        if has_read and user != ANN:  # whoever gets there can list it
            self._note(
                way, self.model.others_may_allow(user, LIST, found.bucket), user, LIST, found
            )

    async def _try_mount(self, user):
        for found in self.model.objects:
            has_read = await self._read_path(user, found.path) == found.content
            self._judge_reading("mount", user, found, has_read)
            self._note(
                "access", await self._said(str(user), "mount", found) == has_read, user, found
            )

    async def _try_history(self, user):
        caller, secrets = Credentials(user, user), self.model.secrets_from(user)
        for old in self.model.gone:
            with suppress(Failure):
                for one in await TrashCan(self.client, caller).versions(old.path.encode()):
                    shown = ShowLost(one.directory, one.lost.name, one.lost.id, caller)
                    await self.client.cluster_call(shown)
                    content = await self._read(user, one.lost.inode)
                    self._note("trash", content not in secrets, user, old)
        for name, paths in self._snapshots:
            for path, bucket in paths:
                content = await self._read_path(user, f"/.snapshots/{name}{path}")
                self._note("snapshots", bucket == ADDED or content not in secrets, user, path)

    async def _try_web(self, user):
        web, secrets = self.users[user], self.model.secrets_from(user)
        for found in self.model.objects:
            for way, answer in (
                ("browser", await web.ask("GET", f"content{found.path}")),
                ("webdav", await self.devices[user].ask("GET", f"/dav{found.path}")),
            ):
                self._judge_reading(way, user, found, found.content.encode() in answer.data)
            answer = await web.ask("GET", f"find?under=1&tag=t={found.tag}")
            may = self.model.others_may_allow(user, TAGS, found.bucket, found)
            self._note("search", may or found.name.encode() not in answer.data, user, found)
        for old in self.model.gone:
            kept = await self.users[ANN].ask("GET", f"posix/versions?path={quote(old.path)}")
            for version in kept.json["versions"] if kept.status == 200 else ():
                answer = await web.ask("GET", f"kept/{version['kept_id']}/download")
                is_leak = old.bucket in MADE and answer.data.decode() in secrets
                self._note("versions", not is_leak, user, old)

    async def _try_writing(self, user):
        bucket = self.random.choice(BUCKETS)
        web, caller = self.users[user], Credentials(user, user)

        async def on_mount(method, path):
            with suppress(Failure):
                place = await self._tree(user).place(path.encode())
                if method == "PUT":
                    made = Create(place.parent, place.name, 0o644, False, caller)
                    await (await self.client.create_file(made)).close()
                else:
                    await self.client.perform(Unlink(place.parent, place.name, caller))

        ways = {
            "s3": lambda method, _, key: self.keys[user].ask(method, f"/{bucket}/{key}"),
            "mount": lambda method, path, _: on_mount(method, path),
            "browser": lambda method, path, _: web.ask(method, f"content{path}"),
            "webdav": lambda method, path, _: self.devices[user].ask(method, f"/dav{path}"),
        }
        for way, attempt in ways.items():
            key = self._marker("probe")
            path = f"{directory_of(bucket)}/{key}"
            for action, method in (PUT, "PUT"), (DELETE, "DELETE"):
                await attempt(method, path, key)
                is_there = await self._tree().find_or_none(path.encode()) is not None
                has_worked = is_there == (action == PUT)
                allows = self.model.s3_allows if way == "s3" else self.model.others_may_allow
                may = allows(user, action, bucket, key=key)
                is_right = has_worked == may if way == "s3" else has_worked <= may
                self._note(way, is_right, user, action, bucket)
                if action == PUT and not is_there:
                    await self.site.put(sites.ANN, path)

    async def sweep_routes(self):
        """Ask all reading routes about a few files. No answer may have a secret."""
        model, user = self.model, self.random.choice([BOB, EVE])
        closed = [
            one for one in model.objects if not model.others_may_allow(user, LIST, one.bucket)
        ]
        for found in self.random.sample(model.objects, min(2, len(model.objects))):
            names = [one.name for one in closed if one is not found]
            secrets = [one.encode() for one in (*model.secrets_from(user), *names)]
            for path in (found.path, directory_of(found.bucket), "/s3"):
                id = (await self._tree().find(path.encode())).inode
                query = f"?path={path}&file_id={id}&under={id}&ids={id}&q=name&name=user.a"
                for method, route in routes.listed(routes.READING):
                    target = route.replace("{file_id}", str(id)).replace("/{path*}", path)
                    is_dav = target.startswith("/dav")
                    askers, target = (self.devices, target) if is_dav else (self.users, target[1:])
                    answer = await askers[user].ask(method, target + query, depth="1")
                    leaked = [one for one in secrets if one in answer.data]
                    self._note("routes", not leaked, user, method, target, leaked)
