"""The calls for locks of single objects."""

from collections.abc import Callable

import msgspec

from dfs.gateway.s3 import xml
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.finding import find_allowed
from dfs.gateway.s3.api.object_calls import DOCUMENT_MAX_BYTES, document
from dfs.gateway.s3.auth.policy_context import Context, of_lock
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import locks
from dfs.gateway.s3.store.record import Found, Lock, Record
from dfs.gateway.s3.times import iso_time
from dfs.net.http.connection import Response


async def _locked(call: Call, action: str, more: Context | None = None) -> Found:
    """The object, if its bucket supports locks. Raises S3Error."""
    found = await find_allowed(call, action, "", more)
    if not call.bucket.locks:
        raise S3Error("InvalidRequest", "Bucket is missing Object Lock Configuration")
    return found


async def _lock(call: Call, found: Found, change: Callable[[Lock], Lock]) -> Response:
    def changed(record: Record) -> None:
        record.lock = change(record.lock)

    await call.parts.objects.describe_anew(call.files, found, changed)
    return Response(200)


async def get_retention(call: Call) -> Response:
    """GetObjectRetention."""
    lock = (await _locked(call, "s3:GetObjectRetention")).record.lock
    if not lock.mode:
        raise S3Error("NoSuchObjectLockConfiguration", "the object has no retention")
    fields = {"Mode": lock.mode, "RetainUntilDate": iso_time(lock.until_ns)}
    return document("Retention", fields)


async def put_retention(call: Call) -> Response:
    """PutObjectRetention."""
    parsed = xml.read(await call.payload.whole(DOCUMENT_MAX_BYTES), "Retention")
    mode, until = str(parsed.get("Mode", "")), str(parsed.get("RetainUntilDate", ""))
    context = of_lock(call.parts.env.clock.wall_ns(), mode, until)
    found = await _locked(call, "s3:PutObjectRetention", context)
    now_ns = await found.record.lock.now_ns(call.parts.objects.client)
    return await _lock(call, found, lambda old: locks.retention(call, mode, until, old, now_ns))


async def get_legal_hold(call: Call) -> Response:
    """GetObjectLegalHold."""
    lock = (await _locked(call, "s3:GetObjectLegalHold")).record.lock
    return document("LegalHold", {"Status": "ON" if lock.hold else "OFF"})


async def put_legal_hold(call: Call) -> Response:
    """PutObjectLegalHold."""
    hold = locks.hold_in(await call.payload.whole(DOCUMENT_MAX_BYTES))
    context = of_lock(call.parts.env.clock.wall_ns(), hold="ON" if hold else "OFF")
    found = await _locked(call, "s3:PutObjectLegalHold", context)
    return await _lock(call, found, lambda old: msgspec.structs.replace(old, hold=hold))
