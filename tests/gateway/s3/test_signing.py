"""Signatures by our own few lines, against those that Amazon's SDK makes."""

import base64
import hashlib
import hmac
import random
from contextlib import nullcontext
from urllib.parse import quote

import pytest
from botocore.auth import HmacV1Auth, S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from dfs.gateway.s3.api.payload import Payload
from dfs.gateway.s3.auth import sigv2, sigv4
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.times import seconds_of
from dfs.net.http.connection import Request
from dfs.runtime.real import RealEnv

KEY, SECRET = "AKIDEXAMPLEAKIDEXAMPLE", "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
ODD = "aZ09 -_.~!*'()+&=%$@;:,?#[]{}<>|\\^`\"äß€"


def random_request(choose: random.Random) -> AWSRequest:
    key = "/".join("".join(choose.choices(ODD, k=choose.randrange(1, 9))) for _ in range(3))
    query = {
        "".join(choose.choices("aBc-_~ é", k=4)): "".join(choose.choices(ODD, k=5))
        for _ in range(choose.randrange(4))
    }
    url = "http://s3.example.com:9000/bucket/" + quote(key, safe="/~")
    if query:
        url += "?" + "&".join(f"{quote(k, safe='')}={quote(v, safe='')}" for k, v in query.items())
    headers = {"X-Amz-Meta-One": "  two   blanks ", "Content-Type": "text/plain"}
    method = choose.choice(("GET", "PUT", "DELETE"))
    return AWSRequest(method, url, headers, data=b"body" if method == "PUT" else b"")


def as_received(request: AWSRequest) -> Request:
    prepared = request.prepare()
    target = prepared.url.removeprefix("http://s3.example.com:9000")
    headers = {str(k).lower(): _text(v) for k, v in prepared.headers.items()}
    headers["host"] = "s3.example.com:9000"
    return Request(str(prepared.method), target, headers, Payload.none(RealEnv("test")).body)


def _text(value: object) -> str:
    return value.decode() if isinstance(value, bytes) else str(value)


@pytest.mark.parametrize("auth", [S3SigV4Auth, S3SigV4QueryAuth])
def test_what_the_sdk_signs_is_accepted(auth: type) -> None:
    choose = random.Random(7)
    for _ in range(300):
        request = random_request(choose)
        request.data = b"" if auth is S3SigV4QueryAuth else request.data
        auth(Credentials(KEY, SECRET), "s3", "eu-west-1").add_auth(request)
        received = as_received(request)
        claim = sigv4.claim_of(received)
        assert claim is not None
        assert claim.access_key == KEY
        sigv4.check(received, claim, SECRET, claim.time_s + 5)
        with pytest.raises(S3Error) as caught:
            sigv4.check(received, claim, SECRET + "x", claim.time_s + 5)
        assert caught.value.code == "SignatureDoesNotMatch"


@pytest.mark.parametrize("signed", ["uploads", "uploads="])
def test_the_older_signature_may_leave_out_the_sign_behind_a_name(signed: str) -> None:
    date = "Fri, 24 May 2013 00:00:00 GMT"
    text = f"POST\n\n\n{date}\n/bucket/k?{signed}"
    digest = hmac.new(SECRET.encode(), text.encode(), hashlib.sha1).digest()
    headers = {"date": date, "authorization": f"AWS {KEY}:{base64.b64encode(digest).decode()}"}
    body = Payload.none(RealEnv("test")).body
    received = Request("POST", "/bucket/k?uploads=", headers, body)
    claim = sigv2.claim_of(received)
    assert claim is not None
    now_s = seconds_of(date)
    assert now_s is not None
    sigv2.check(received, claim, SECRET, "", now_s)
    received = Request("POST", "/bucket/k?uploads=x", headers, body)
    with pytest.raises(S3Error):
        sigv2.check(received, claim, SECRET, "", now_s)


def test_the_older_signature_covers_names_however_they_are_written() -> None:
    """Else who was given a URL for one object could have its list changed, or read old versions."""
    text = "PUT\n\n\n1369354000\n/bucket/k"
    digest = base64.b64encode(hmac.new(SECRET.encode(), text.encode(), hashlib.sha1).digest())
    url = f"/bucket/k?AWSAccessKeyId={KEY}&Expires=1369354000&Signature={quote(digest, safe='')}"
    body = Payload.none(RealEnv("test")).body
    for more in ("", "&acl", "&%61cl", "&%76ersionId=1"):
        received = Request("PUT", url + more, {}, body)
        claim = sigv2.claim_of(received)
        assert claim is not None
        with pytest.raises(S3Error) if more else nullcontext():
            sigv2.check(received, claim, SECRET, "", 1369350000)


def test_a_request_is_good_for_a_while() -> None:
    request = random_request(random.Random(1))
    S3SigV4Auth(Credentials(KEY, SECRET), "s3", "x").add_auth(request)
    received = as_received(request)
    claim = sigv4.claim_of(received)
    assert claim is not None
    for age_s in (-1000, 1000):
        with pytest.raises(S3Error) as caught:
            sigv4.check(received, claim, SECRET, claim.time_s + age_s)
        assert caught.value.code == "RequestTimeTooSkewed"


@pytest.mark.parametrize(
    "header",
    [
        "AWS4-HMAC-SHA256",
        "AWS4-HMAC-SHA256 Credential=a/b, SignedHeaders=host, Signature=x",
        "AWS4-HMAC-SHA256 Credential=a/2/x/s3/aws4_request, Signature=x",
        "AWS key:signature",
        "Basic xyz",
    ],
)
def test_what_is_no_signature_is_refused(header: str) -> None:
    body = Payload.none(RealEnv("test")).body
    with pytest.raises(S3Error):
        sigv4.claim_of(Request("GET", "/", {"authorization": header}, body))


def folded_by_go(value: str) -> str:
    """Blanks alone, as Amazon's SDK for Go does it."""
    return " ".join(part for part in value.split(" ") if part)


@pytest.mark.parametrize("value", ["a\u00a0 b", "\u3000a  b", "a\u2003\u2003b", "a \tb", "a  b"])
def test_white_space_in_headers_is_folded_by_either_rule(value: str) -> None:
    """SDKs for Python take all of Unicode's for a blank, others only blanks."""
    at, scope = "20130524T000000Z", "20130524/us-east-1/s3/aws4_request"
    headers = {"host": "a", "x-amz-date": at, "x-amz-meta-m": value}
    received = Request("GET", "/b/k", headers, Payload.none(RealEnv("test")).body)
    for folded in (folded_by_go(value), " ".join(value.split())):
        told = f"host:a\nx-amz-date:{at}\nx-amz-meta-m:{folded}\n"
        names = "host;x-amz-date;x-amz-meta-m"
        canonical = f"GET\n/b/k\n\n{told}\n{names}\n{sigv4.EMPTY_HASH}"
        signature = sigv4.signature_by(canonical.encode(), at, scope, SECRET)
        claim = sigv4.Claim(KEY, scope, tuple(names.split(";")), signature, at)
        sigv4.check(received, claim, SECRET, claim.time_s)
    received.headers["x-amz-meta-m"] = value + "x"
    with pytest.raises(S3Error):
        sigv4.check(received, claim, SECRET, claim.time_s)


@pytest.mark.parametrize("value", ["two  blanks", "a\u00a0b", "one blank"])
def test_what_the_sdk_signs_in_the_older_way_is_accepted(value: str) -> None:
    request = AWSRequest("PUT", "http://s3.example.com:9000/b/k", {"X-Amz-Meta-M": value}, b"x")
    request.auth_path = "/b/k"
    HmacV1Auth(Credentials(KEY, SECRET)).add_auth(request)
    headers = {str(name).lower(): _text(told) for name, told in request.headers.items()}
    received = Request("PUT", "/b/k", headers, Payload.none(RealEnv("test")).body)
    claim = sigv2.claim_of(received)
    assert claim is not None
    now_s = seconds_of(headers["date"])
    assert now_s is not None
    sigv2.check(received, claim, SECRET, "", now_s)


@pytest.mark.parametrize("expires", ["\u0666\u0660", "6_0", "+60", " 60", "9" * 5000, "0", ""])
def test_the_term_of_a_url_is_a_plain_number(expires: str) -> None:
    query = {
        "X-Amz-Algorithm": sigv4.ALGORITHM,
        "X-Amz-Credential": f"{KEY}/20130524/us-east-1/s3/aws4_request",
        "X-Amz-Date": "20130524T000000Z",
        "X-Amz-Expires": expires,
        "X-Amz-SignedHeaders": "host",
        "X-Amz-Signature": "0",
    }
    target = "/b/k?" + "&".join(f"{name}={quote(value)}" for name, value in query.items())
    body = Payload.none(RealEnv("test")).body
    with pytest.raises(S3Error, match="URLs are signed"):
        sigv4.claim_of(Request("GET", target, {"host": "a"}, body))
