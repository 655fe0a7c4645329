"""Whatever strangers send is refused as S3 refuses it: no other error ever comes out."""

import base64
import contextlib
import json
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs.gateway.s3 import xml
from dfs.gateway.s3.api import cors, forms
from dfs.gateway.s3.api.payload import Payload
from dfs.gateway.s3.auth import authorization, sigv2, sigv4
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import encryption, events, lifecycle, locks
from dfs.messages.common import Credentials
from dfs.net.http.connection import Request
from dfs.runtime import Buffer
from dfs.runtime.real import RealEnv
from tests.gateway.s3.requests import Bytes
from tests.gateway.s3.simulated import Program, run

SOMEBODY = Identity(Credentials(1000, 1000), "KEY", "somebody")
NAMES = st.sampled_from(
    [
        "Rule",
        "CORSRule",
        "Status",
        "Filter",
        "Prefix",
        "Tag",
        "Key",
        "Value",
        "Expiration",
        "Days",
        "Date",
        "ID",
        "And",
        "Event",
        "Queue",
        "Mode",
        "AllowedMethod",
        "AllowedOrigin",
        "Years",
        "QueueConfiguration",
        "DefaultRetention",
        "Name",
        "ApplyServerSideEncryptionByDefault",
        "SSEAlgorithm",
        "ObjectLockEnabled",
        "S3Key",
        "FilterRule",
        "NoncurrentDays",
    ]
)
TEXTS = st.sampled_from(["", "0", "1", "-1", "Enabled", "AES256", "GET", "*", "x" * 300, "²"])
ELEMENTS: st.SearchStrategy[Any] = st.recursive(
    TEXTS,
    lambda inner: st.dictionaries(NAMES, inner | st.lists(inner, max_size=2), max_size=4),
    max_leaves=12,
)
DOCUMENTS: dict[str, Callable[[bytes], object]] = {
    "LifecycleConfiguration": lifecycle.configuration_in,
    "CORSConfiguration": cors.configuration_in,
    "NotificationConfiguration": events.configuration_in,
    "ServerSideEncryptionConfiguration": encryption.configuration_in,
    "ObjectLockConfiguration": locks.configuration_in,
}


@pytest.mark.long_except("LifecycleConfiguration")
@pytest.mark.parametrize("root", DOCUMENTS)
@settings(max_examples=300, deadline=None)
@given(st.dictionaries(NAMES, ELEMENTS | st.lists(ELEMENTS, max_size=2), max_size=4))
def test_documents_of_any_shape(root: str, value: dict[str, Any]) -> None:
    with contextlib.suppress(S3Error):
        DOCUMENTS[root](xml.write(root, value))


@settings(max_examples=300, deadline=None)
@given(st.binary(max_size=60), st.sampled_from([b"", b"<Tagging>", b"<!DOCTYPE x []>"]))
def test_documents_that_are_none(body: bytes, begin: bytes) -> None:
    with contextlib.suppress(S3Error):
        xml.read(begin + body, "Tagging")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-16-be", "cp037"])
def test_no_document_defines_entities(encoding: str) -> None:
    """However it is encoded: a few of them would be billions of bytes."""
    text = f"""<?xml version="1.0" encoding="{encoding}"?><!DOCTYPE Tagging [<!ENTITY a "a">]>
    <Tagging><TagSet>&a;</TagSet></Tagging>"""
    with pytest.raises(S3Error):
        xml.read(text.encode(encoding), "Tagging")


def test_a_document_may_be_too_deep() -> None:
    with pytest.raises(S3Error):
        xml.read(b"<a>" * 100_000 + b"</a>" * 100_000, "a")


JSON: st.SearchStrategy[Any] = st.recursive(
    st.sampled_from(["*", "s3:*", "Allow", "Deny", "arn:aws:s3:::b/*", "", "1.2.3.4/40", 1, None]),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(
                [
                    "Version",
                    "Statement",
                    "Effect",
                    "Principal",
                    "AWS",
                    "Action",
                    "Resource",
                    "Condition",
                    "StringEquals",
                    "IpAddress",
                    "Null",
                    "aws:SourceIp",
                    "NotAction",
                ]
            ),
            inner,
            max_size=5,
        )
    ),
    max_leaves=15,
)


@settings(max_examples=500, deadline=None)
@given(JSON)
def test_policies_of_any_shape(policy: Any) -> None:
    """One that was taken can be asked, too."""
    with contextlib.suppress(S3Error):
        authorization.check_policy(policy, "b")
        authorization.is_public_policy(policy)
        context = {"aws:sourceip": ("1.2.3.4",)}
        authorization.decide(policy, SOMEBODY, "s3:GetObject", "b/k", context)


ODD = st.text(st.characters(max_codepoint=255), max_size=30)
HEADERS = st.dictionaries(
    st.sampled_from(["authorization", "x-amz-date", "date", "host", "x-amz-content-sha256"]),
    ODD
    | st.sampled_from(
        [
            "AWS a:b",
            "AWS4-HMAC-SHA256 Credential=a/20260101/r/s3/aws4_request, SignedHeaders=host,"
            " Signature=0",
            "20260101T000000Z",
            "20269999T000000Z",
            "Thu, 01 Jan 2026 00:00:00 GMT",
        ]
    ),
)
QUERIES = st.dictionaries(
    st.sampled_from(
        [
            "X-Amz-Algorithm",
            "X-Amz-Credential",
            "X-Amz-Signature",
            "X-Amz-Date",
            "X-Amz-Expires",
            "X-Amz-SignedHeaders",
            "AWSAccessKeyId",
            "Signature",
            "Expires",
        ]
    ),
    st.sampled_from(["", "²", "9" * 30, "a/20260101/r/s3/aws4_request", "20260101T000000Z", "host"])
    | st.sampled_from(["AWS4-HMAC-SHA256", "-5"]),
)


@settings(max_examples=500, deadline=None)
@given(HEADERS, QUERIES)
def test_signatures_of_any_shape(headers: dict[str, str], query: dict[str, str]) -> None:
    """None of them is right."""
    target = "/b/k?" + "&".join(f"{name}={value}" for name, value in query.items())
    request, now_s = Request("GET", target, headers, Bytes(b"")), 1.767e9
    with contextlib.suppress(S3Error):
        older = sigv2.claim_of(request)
        if older is not None:
            with pytest.raises(S3Error):
                sigv2.check(request, older, "secret", "", now_s)
    with contextlib.suppress(S3Error):
        claim = sigv4.claim_of(request)
        if claim is not None:
            with pytest.raises(S3Error):
                sigv4.check(request, claim, "secret", now_s)


@settings(max_examples=300, deadline=None)
@given(
    st.lists(
        st.sampled_from([b"3", b"0", b";chunk-signature=0", b"\r\n", b"abc", b"x-a:b", b"\xff"]),
        max_size=12,
    ),
    st.integers(0, 9),
)
def test_frames_of_any_shape(pieces: list[bytes], announced: int) -> None:
    """What is accepted has the length that was announced."""
    headers = {
        "x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "x-amz-decoded-content-length": str(announced),
    }
    received = bytearray()

    async def work() -> None:
        request = Request("PUT", "/b/k", headers, Bytes(b"".join(pieces)))
        async for piece in Payload(RealEnv("test"), request, None).pieces():
            received.extend(piece)

    try:
        trio.run(work)
    except S3Error:
        return
    assert len(received) == announced


@settings(max_examples=300, deadline=None)
@given(
    st.lists(
        st.sampled_from(
            [
                b"--x",
                b"--",
                b"\r\n",
                b'Content-Disposition: form-data; name="key"',
                b'Content-Disposition: form-data; name="file"; filename="f"',
                b"abc",
                b"\xff",
                b":",
            ]
        ),
        max_size=20,
    )
)
def test_forms_of_any_shape(pieces: list[bytes]) -> None:
    async def body() -> AsyncIterator[Buffer]:
        for piece in pieces:
            yield piece

    async def work() -> None:
        form = await forms.read("multipart/form-data; boundary=x", body())
        async for _ in form.data(0, 1000):
            pass

    with contextlib.suppress(S3Error):
        trio.run(work)


@settings(max_examples=300, deadline=None)
@given(JSON, st.sampled_from(["", "2030-01-01T00:00:00Z", "x"]))
def test_policies_of_forms_of_any_shape(conditions: Any, expiration: str) -> None:
    told = json.dumps({"expiration": expiration, "conditions": conditions}).encode()
    fields = {"key": "k", "policy": base64.b64encode(told).decode()}
    with contextlib.suppress(S3Error):
        forms.check_policy(fields, "b", 1.767e9)


def test_a_name_that_is_no_text_leaves_a_listing_readable() -> None:
    written = xml.write("ListBucketResult", {"Key": ["caf\udce9", "b"]}, namespace=False)
    assert [key.text for key in ElementTree.fromstring(written)] == ["caf\ufffd", "b"]


LONG = "9" * 5000
REFUSED: list[tuple[int, str, str, bytes, dict[str, str]]] = [
    (200, "GET", "/k", b"", {"range": f"bytes=0-{LONG}"}),  # as if nobody had asked for a part
    (400, "GET", f"/k?partNumber={LONG}", b"", {}),
    (400, "GET", f"?max-keys={LONG}", b"", {}),
    (400, "GET", f"?uploads&max-uploads={LONG}", b"", {}),
    (400, "GET", "/k?attributes", b"", {"x-amz-max-parts": LONG}),
    (400, "PUT", "/new", b"data", {"x-amz-content-sha256": "\xe9" * 64}),
    (400, "PUT", "/new", b"data", {"content-md5": "\xe9"}),
    (400, "PUT", "?policy", b"[" * 5000, {}),
    (400, "POST", "?delete", b"<Delete><Object><Key>k</Key></Object><Object/></Delete>", {}),
    (200, "GET", "/k", b"", {"if-modified-since": f"Thu, 01 Jan 2026 00:00:00 +{LONG[:30]}"}),
]


def test_odd_requests_are_no_errors_of_the_gateway(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/k", b"data", x_amz_acl="public-read")
        place = (await one.upload("parts", b"data"))[0]
        refused = [*REFUSED, (400, "PUT", f"{place}&partNumber={LONG}", b"data", {})]
        for expected, method, target, data, headers in refused:
            status, body = (await one.ask(method, target, data, **headers))[:2]
            assert status == expected, (method, target[:40], headers, body)
        assert await one.good("GET", "/k") == b"data"  # nothing of a refused removal is done

    run(tmp_path, scenario)


def test_a_signature_may_be_no_text() -> None:
    told = "Credential=KEY/20260101/\xe9/s3/aws4_request, SignedHeaders=host;x-amz-date"
    headers = {"host": "a", "x-amz-date": "20260101T000000Z"}
    request = Request(
        "GET",
        "/b/k",
        headers | {"authorization": f"{sigv4.ALGORITHM} {told}, Signature=\xe9"},
        Bytes(b""),
    )
    claim = sigv4.claim_of(request)
    assert claim is not None
    with pytest.raises(S3Error):
        sigv4.check(request, claim, "secret", claim.time_s)
