"""Carries out the lifecycle rules of all buckets. One gateway at a time does this (`election`)."""

import logging
import stat
from dataclasses import replace

from dfs.client import Client
from dfs.client.shards.isolation import is_away, one_request
from dfs.client.shards.moves import MOVES
from dfs.errors import Failure
from dfs.files import leftovers
from dfs.gateway.common.election import Holder, Turn
from dfs.gateway.common.steady_time import SteadyTime
from dfs.gateway.s3.api.call import Call, Parts
from dfs.gateway.s3.api.payload import Payload
from dfs.gateway.s3.api.removal_calls import remove
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import lifecycle
from dfs.gateway.s3.store.access_settings import lifecycle_caller
from dfs.gateway.s3.store.buckets import Bucket
from dfs.gateway.s3.store.classes import Classes
from dfs.gateway.s3.store.directories import remove_if_made
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.lifecycle import Rule
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.store.versions import NULL
from dfs.gateway.s3.store.walk import Walk
from dfs.messages.common import ROOT
from dfs.net.http.connection import Request
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.queries import Listed
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

DAY_S = 24 * 3600.0
PASSES_A_DAY = 24
TERM_S = 300.0  # seconds for which a gateway has this task, unless it renews that
LEFTOVER_DAYS = 7  # a hidden file that no upload knows is removed after so many days
NAME = "expiry"


class Expiry:
    """One gateway's part in the lifecycle rules.

    `day_s` is the length of a day in the rules. It can be shortened for tests.
    """

    def __init__(self, parts: Parts, documents: Documents[Holder], day_s: float = DAY_S) -> None:
        self._env, self._parts = parts.env, parts
        self._day_s = day_s
        self._refreshed: list[Classes] = []  # for the present bucket
        self._pause_s = min(TERM_S / 3, day_s / PASSES_A_DAY)
        self._turn = Turn(parts.env, documents, NAME, 3 * self._pause_s)
        self.job = Periodic(
            parts.env,
            "lifecycle-rules",
            self._pass_if_due,
            self._interval_s,
            retry_s=self._pause_s,
            expected=(Failure, S3Error),
        )

    def _interval_s(self) -> float:
        return self._pause_s * self._env.random.uniform(0.5, 1.0)

    async def _pass_if_due(self) -> None:
        if await self._is_due():
            await self.pass_once()
            await self._turn.done()

    async def _is_due(self) -> bool:
        """Whether it is time for a pass, and this gateway has to make it."""
        next_ns = await self._turn.done_ns() + self._day_s / PASSES_A_DAY * 1e9
        return next_ns <= self._env.clock.wall_ns() and await self._turn.take()

    async def pass_once(self) -> None:
        """Apply the rules of all buckets. Those of a shard that is away wait for a later pass."""
        client = self._parts.objects.client
        for bucket in await self._parts.buckets.owned_by(Identity(ROOT, NAME)):
            try:
                if not await is_away(client, bucket.directory):
                    with one_request():
                        await self._apply(bucket)
            except (Failure, S3Error) as error:
                text = "%s: bucket %s: lifecycle rules wait: %s"
                log.warning(text, self._env.name, bucket.name, error)
        for shard in await client.clients(on_failure=lambda _: None):
            await self._tidy_documents(shard.shard)
            await self._recount(shard)

    async def _recount(self, shard: Client) -> None:
        buckets, sections = self._parts.buckets, []
        for bucket in await buckets.owned_by(Identity(ROOT, NAME)):
            if bucket.keeps_versions:
                sections += [bucket.section, *await buckets.sections.volumes_in(bucket.section)]
        await buckets.charges.recount(shard, [one for one in sections if one.shard == shard.shard])

    async def _tidy_documents(self, shard: int) -> None:
        """Remove documents that gateways have begun to write before they died."""
        files = self._parts.objects.files(Identity(ROOT, NAME))
        if (top := await files.gateway_folder(shard=shard)) is None:
            return
        async for entry in files.entries(top):
            if entry.name != MOVES.encode():  # it has whole copies of volumes
                await self._remove_if_left(files, top, entry, set())

    async def _apply(self, bucket: Bucket) -> None:
        rules = lifecycle.rules_of(bucket.settings)
        call = self._call(bucket)
        time = SteadyTime(self._parts.objects.client)
        await self._end_uploads(bucket, rules, time)
        if not rules and not bucket.locks:
            return
        self._refreshed.clear()
        now_s = await time.now_ns() / 1e9
        async for found in Walk(call.files, lambda _: True).keys(bucket.directory, b""):
            # A retention may have ended, or a gateway may have died before it set the protection.
            if bucket.locks:
                await self._parts.objects.guard(call.files, found.attributes.inode)
            due = (r.expires_s(found, self._day_s) for r in rules if r.concerns(found))
            if any(at is not None and at <= now_s for at in due):
                await self._remove(call, found.key, "", found)
            elif name := lifecycle.class_due(rules, found, now_s, self._day_s):
                await self._move(bucket, found, name)
        if bucket.keeps_versions:
            async for key in self._parts.versions.keys(bucket, b""):
                await self._apply_to_versions(call, key, rules, now_s)

    async def _apply_to_versions(
        self, call: Call, key: str, rules: list[Rule], now_s: float
    ) -> None:
        """Remove or move old versions that are due. Their age counts from the next one's coming."""
        versions = await self._parts.versions.of_key(call.bucket, key)
        current = await self._parts.objects.find(call.files, call.bucket, key)
        successor = current
        kept = 0
        for place, version in enumerate(versions):
            is_latest = current is None and place == 0
            if version.is_marker and is_latest and len(versions) == 1:
                if any(self._drops(r, version.found, now_s) for r in rules):
                    await self._remove(call, key, version.id)
            elif successor is not None and not is_latest:
                # A file may have come with an old time. Keeping a version changes the ctime of its
                # inode.
                since_ns = max(successor.attributes.mtime_ns, version.found.attributes.ctime_ns)
                since_s = since_ns / 1e9
                if any(self._is_over(r, version.found, since_s, kept, now_s) for r in rules):
                    await self._remove(call, key, version.id)
                else:
                    age_days = (now_s - since_s) / self._day_s
                    name = lifecycle.old_class_due(rules, version.found, age_days, kept)
                    if name and not version.is_marker:
                        await self._move(call.bucket, version.found, name)
                    kept += 1
            successor = version.found

    def _drops(self, rule: Rule, marker: Found, now_s: float) -> bool:
        """Whether a delete marker that hides nothing any more is due.

        That depends on the rule: at once, or by age like an object.
        """
        at = rule.expires_s(marker, self._day_s) if rule.concerns(marker) else None
        is_due = at is not None and at <= now_s
        return is_due or (rule.drops_markers and marker.key.startswith(rule.prefix))

    def _is_over(self, rule: Rule, old: Found, since_s: float, kept: int, now_s: float) -> bool:
        if rule.old_days is None or not rule.concerns(old) or kept < rule.newer_kept:
            return False
        return since_s + rule.old_days * self._day_s <= now_s

    async def _end_uploads(self, bucket: Bucket, rules: list[Rule], time: SteadyTime) -> None:
        """Abort uploads that are due. Also remove what dead gateways have left."""
        known = set[bytes]()
        for upload in await self._parts.uploads.all(bucket):
            fitting = (r for r in rules if upload.key.startswith(r.prefix))
            days = [r.upload_days for r in fitting if r.upload_days is not None]
            if days and (await time.now_ns() - upload.begun_ns) / 1e9 / self._day_s >= min(days):
                await self._parts.uploads.abort(bucket, upload)
            else:
                known |= {upload.file.encode(), upload.joined.encode()}
                parts = await self._parts.uploads.parts(bucket, upload)
                known |= {part.file.encode() for part in parts}
        await self._remove_leftovers(bucket.directory, known)

    async def _remove_leftovers(self, directory: int, known: set[bytes]) -> bool:
        """Remove old hidden files that no upload knows. Returns whether the directory is empty now.

        Directories that were made for objects which never came are removed, too.
        """
        files = self._parts.objects.files(Identity(ROOT, NAME))
        is_empty = True
        async for entry in files.entries(directory):
            is_gone = await self._remove_if_left(files, directory, entry, known)
            is_empty = is_empty and is_gone
        return is_empty

    async def _remove_if_left(
        self, files: Files, directory: int, entry: Listed, known: set[bytes]
    ) -> bool:
        """Remove an entry if it is such a leftover. Returns whether it is gone."""
        found = entry.attributes
        if stat.S_ISDIR(found.mode) and leftovers.session_of(entry.name) is None:
            if not await self._remove_leftovers(found.inode, known):
                return False
            now = await files.child(directory, entry.name)
            return now is None or await remove_if_made(files, directory, entry.name, now)
        age_s = (self._env.clock.wall_ns() - found.mtime_ns) / 1e9
        is_old = stat.S_ISREG(found.mode) and age_s > LEFTOVER_DAYS * DAY_S
        if not entry.name.startswith(HIDDEN) or entry.name in known:
            return False
        return await leftovers.remove_if_left(files, directory, entry, lambda _: is_old)

    async def _remove(
        self, call: Call, key: str, version_id: str, judged: Found | None = None
    ) -> None:
        """Remove an object or version. It stays if it is no longer the one that was `judged`."""

        def check(current: Found | None) -> None:
            if judged is not None and (current is None or current.stamp != judged.stamp):
                raise S3Error("PreconditionFailed", "it was replaced meanwhile")

        if call.bucket.as_mounted:  # the rules do no more than their author could on a mount
            author = replace(call.identity, credentials=lifecycle_caller(call.bucket.settings))
            call = replace(call, identity=author, files=self._parts.objects.files(author))
        try:
            await remove(call, key, version_id, check)
        except (Failure, S3Error) as error:
            log.debug("%s: %s stays: %s", self._env.name, key, error)

    async def _move(self, bucket: Bucket, found: Found, name: str) -> None:
        try:
            classes = self._parts.objects.classes_of(found.directory)
            if classes not in self._refreshed:
                await classes.refresh()
                self._refreshed.append(classes)
            await classes.move(bucket, found, name)
        except (Failure, S3Error) as error:
            log.debug("%s: %s keeps its class: %s", self._env.name, found.key, error)

    def _call(self, bucket: Bucket) -> Call:
        """A call as if root had sent a request."""
        identity, payload = Identity(ROOT, NAME, NULL), Payload.none(self._env)
        request = Request("DELETE", f"/{bucket.name}", {}, payload.body)
        files = self._parts.objects.files(identity)
        return Call(
            self._parts,
            request,
            identity,
            "LifecycleExpiration",
            bucket.name,
            "",
            payload,
            files,
            bucket,
        )
