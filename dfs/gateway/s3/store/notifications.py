"""Notifies webhooks of changes through S3: at least once, even if a gateway dies.

An event is stored just before its change takes effect. It is marked as certain when the change is
durable, and only then the request is answered. One gateway at a time sends the events that are
certain. It also sends those that have waited so long that their gateway must be dead. In that case
it is not known whether the change happened. If a webhook does not accept a notification, it is sent
again for a week, with growing pauses.

The format is:
    POST of a JSON document (`events.message`), with
    X-Dfs-Signature-256: sha256=HMAC-SHA256(the webhook's secret, the body), in hexadecimal
"""

import hashlib
import hmac
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import msgspec

from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.gateway.common.election import Holder, Turn
from dfs.gateway.common.steady_time import SteadyTime
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import events
from dfs.gateway.s3.store.buckets import Bucket
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.events import Event
from dfs.gateway.s3.store.record import Found
from dfs.net.http.connection import Request
from dfs.net.http.webhook import WebhookSender
from dfs.runtime import Env
from dfs.tasks import backoff
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

POLL_S = 0.5
TERM_S = 15.0
UNCERTAIN_S = 60.0  # seconds after which the gateway that stored an event counts as dead
KEPT_S = 7 * 24 * 3600.0
RETRY_S, RETRY_MAX_S = 1.0, 300.0
ANSWER_S = 10.0
SIGNATURE = "X-Dfs-Signature-256"
_SENDER = WebhookSender()


class Webhook(msgspec.Struct):
    """The receiver of notifications. Only root can read the document, which contains the secret."""

    url: str
    secret: str


class Notices:
    """The stored events, and the webhooks."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self.events = Documents(env, client, Event, "events")
        self.webhooks = Documents(env, client, Webhook, "webhooks")

    @asynccontextmanager
    async def of(
        self, bucket: Bucket, request: Request, kind: str, key: str
    ) -> AsyncIterator[Notice]:
        """A context for a change. The caller reports the outcome to the `Notice`."""
        targets = events.targets_of(bucket.settings, kind, key)
        about = Event(
            kind,
            bucket.name,
            bucket.owner,
            key.encode("utf-8", "replace").decode(),
            0,
            request.who,
            request.address,
            request.id,
            targets,
            quoted_key=events.quoted(key),
        )
        notice = Notice(self._env, self.events, about)
        try:
            yield notice
        except (S3Error, Failure) as error:
            if notice.is_done:
                await notice.confirm()
            elif isinstance(error, S3Error) or error.code is Code.ERRNO:
                await notice.withdraw()  # otherwise the outcome is not known
            raise
        await (notice.confirm() if notice.is_done else notice.withdraw())


class Notice:
    """One event while its change is in progress."""

    def __init__(self, env: Env, documents: Documents[Event], event: Event) -> None:
        self._env, self._documents, self._event = env, documents, event
        self._id = ""  # set once the event is stored
        self.is_done = False

    async def begin(self) -> None:
        """Store the event. Call this just before the change takes effect."""
        if self._event.targets and not self._id:
            self._event.at_ns = self._env.clock.wall_ns()
            self._id = f"{self._event.at_ns:016x}{self._env.random.token(4).hex()}"
            await self._documents.add(self._id, self._event)

    def made(self, found: Found) -> None:
        """Note that this object exists now."""
        self._event.etag, self._event.size_bytes = found.etag, found.size_bytes
        self.done(found.record.id)

    def done(self, version_id: str) -> None:
        """Note that the change has taken effect, with the id of the version."""
        self.is_done, self._event.version_id = True, version_id

    async def confirm(self) -> None:
        """Mark the stored event as certain. It may have been sent already as an uncertain one."""
        self._event.is_certain = True
        if self._id and await self._documents.change(self._id, lambda _: self._event) is None:
            await self._documents.add(self._id, self._event)

    async def withdraw(self) -> None:
        """Remove the event, since nothing has changed."""
        if self._id:
            await self._documents.remove(self._id)


class Delivery:
    """One gateway's part in sending notifications."""

    def __init__(self, env: Env, notices: Notices, holders: Documents[Holder]) -> None:
        self._env, self._notices = env, notices
        self._turn = Turn(env, holders, "delivery", TERM_S)
        # webhook -> when the pause ends, and the failures in a row
        self._pauses: dict[str, tuple[float, int]] = {}
        self.job = Periodic(
            env, "webhooks", self._deliver_all, lambda: POLL_S, expected=(Failure, S3Error)
        )

    async def _deliver_all(self) -> None:
        time = SteadyTime(self._notices._client)
        async for id_, _ in self._notices.events.each():
            if not await self._turn.take():
                break
            await self._deliver(id_, time)

    async def _deliver(self, id_: str, time: SteadyTime) -> None:
        event = await self._notices.events.read(id_)
        age_s = 0.0 if event is None else (self._env.clock.wall_ns() - event.at_ns) / 1e9
        if event is None or (not event.is_certain and age_s < UNCERTAIN_S):
            return
        left = {
            webhook: rule
            for webhook, rule in event.targets.items()
            if not await self._send(webhook, events.message(event, rule, id_))
        }
        if left and await time.has_passed(event.at_ns + KEPT_S * 1e9):
            text = "%s: %s of %s/%s could not be sent to %s for a week: given up"
            about = event.kind, event.bucket, event.key, ", ".join(left)
            log.error(text, self._env.name, *about)
            left = {}
        if not left:
            await self._notices.events.remove(id_)
        elif left != event.targets:
            changed = msgspec.structs.replace(event, targets=left)
            await self._notices.events.change(id_, lambda _: changed)

    async def _send(self, name: str, body: bytes) -> bool:
        """Notify a webhook. Returns whether this is finished."""
        webhook = await self._notices.webhooks.read(name)
        if webhook is None:
            return True  # the webhook was removed
        now = self._env.clock.monotonic()
        until, failures = self._pauses.get(name, (0.0, 0))
        if now < until:
            return False
        refusal = await self._env.run_blocking(partial(post, webhook, body), "s3-webhooks")
        if not refusal:
            self._pauses.pop(name, None)
            return True
        pause_s = backoff.delay_s(failures + 1, first_s=RETRY_S, most_s=RETRY_MAX_S)
        self._pauses[name] = self._env.clock.monotonic() + pause_s, failures + 1
        text = "%s: webhook %s: %s; trying again in %.0f s"
        log.warning(text, self._env.name, name, refusal, pause_s)
        return False


def post(webhook: Webhook, body: bytes) -> str:
    """Send a notification. Returns the error; "" for none. Blocks.

    An answer with a status of 300 or more is an error.
    """
    digest = hmac.new(webhook.secret.encode(), body, hashlib.sha256).hexdigest()
    headers = {"Content-Type": "application/json", SIGNATURE: f"sha256={digest}"}
    return _SENDER.post(webhook.url, body, headers, ANSWER_S)
