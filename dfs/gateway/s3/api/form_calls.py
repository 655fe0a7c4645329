"""The call that web pages use to upload: PostObject."""

from collections.abc import AsyncIterator
from urllib.parse import urlencode

from dfs.gateway.s3 import xml
from dfs.gateway.s3.api import forms, headers, unsupported
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.object_calls import describe, sealed, store, tags_in
from dfs.gateway.s3.auth import session_tokens
from dfs.gateway.s3.auth.keys import ANYBODY
from dfs.gateway.s3.checksums import HEADER, KINDS, Sums
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import classes, encryption
from dfs.gateway.s3.store.record import Found, Record
from dfs.net.http.connection import Response
from dfs.runtime import Buffer

_KEPT = ("host", "origin", "referer", "user-agent")
_AS_HEADERS = (*headers.KEPT, "x-amz-tagging", classes.HEADER)


async def post_object(call: Call) -> Response:
    """PostObject. The user is the one who has signed the form's policy."""
    form = await forms.read(call.header("content-type"), call.payload.pieces())
    if not form.fields.get("key"):
        raise S3Error("InvalidArgument", "a form has a field named key")
    unsupported.refuse_fields(form.fields, "the field", changes=True)
    form.fields["key"] = form.fields["key"].replace("${filename}", form.filename)
    call.identity = ANYBODY
    allowed = forms.Allowed()
    access_key = forms.access_key_of(form.fields)
    if access_key:
        token = form.fields.get(session_tokens.FIELD, "")
        signer = await call.parts.key_ring.signer(access_key, token)
        forms.check_signature(form.fields, signer.secret)
        now_s = call.parts.env.clock.wall_ns() / 1e9
        allowed = forms.check_policy(form.fields, call.bucket.name, now_s)
        call.identity = await call.parts.key_ring.admit(signer)
    await call.keep_rates()
    call.files = call.parts.objects.files(call.identity)
    call.take_bucket(call.bucket)
    await call.must_reach_bucket()
    call.key = form.fields["key"]
    call.request.who = call.identity.name or "-"
    sent = call.request.headers
    call.request.headers = {name: sent[name] for name in _KEPT if name in sent}
    call.form = form.fields
    call.request.headers |= _as_headers(form.fields)
    call.must("s3:PutObject", "WRITE")
    found = await _put(call, form, allowed)
    return _answer(call, form, found)


def _as_headers(fields: dict[str, str]) -> dict[str, str]:
    """The form's description of its object, as the headers that other uploads use."""
    header_values = {name: value for name, value in fields.items() if name in _AS_HEADERS}
    prefixes = headers.META, encryption.HEADER, "x-amz-object-lock-", "x-amz-grant-", "x-amz-acl"
    header_values |= {name: value for name, value in fields.items() if name.startswith(prefixes)}
    if "acl" in fields:
        header_values["x-amz-acl"] = fields["acl"]
    if fields.get("tagging"):
        header_values["x-amz-tagging"] = urlencode(tags_in(fields["tagging"].encode()))
    return header_values


async def _put(call: Call, form: forms.Form, allowed: forms.Allowed) -> Found:
    fields = form.fields
    record = await describe(call)
    kinds = [kind for kind in KINDS if HEADER + kind in fields]
    sums = Sums(kinds)

    async def summed() -> AsyncIterator[Buffer]:
        async for piece in form.data(allowed.least_bytes, allowed.most_bytes):
            sums.update(piece)
            yield piece
        for kind, value in sums.encoded().items():
            if fields[HEADER + kind] != value:
                raise S3Error("BadDigest", f"the {kind} of what came is {value}")

    def complete() -> Record:
        record.etag, record.sums = encryption.etag_of(record.sealed, sums.md5), sums.encoded()
        return record

    return await store(call, await sealed(call, record, summed()), complete, "Post", record)


def _answer(call: Call, form: forms.Form, found: Found) -> Response:
    """The answer that the form asks for: a redirect, a document, or nothing."""
    fields, etag = form.fields, f'"{found.etag}"'
    header_values = {"ETag": etag, "Location": call.address}
    header_values |= encryption.shown(call, found.sealed)
    target = fields.get("success_action_redirect") or fields.get("redirect")
    if target:
        about = urlencode({"bucket": call.bucket.name, "key": call.key, "etag": etag})
        header_values["Location"] = f"{target}{'&' if '?' in target else '?'}{about}"
        return Response(303, header_values)
    status = fields.get("success_action_status", "204")
    if status == "201":
        answer = {**header_values, "Bucket": call.bucket.name, "Key": call.key}
        header_values["Content-Type"] = "application/xml"
        return Response(201, header_values, xml.write("PostResponse", answer, namespace=False))
    return Response(200 if status == "200" else 204, header_values)
