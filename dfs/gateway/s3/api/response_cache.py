"""Answers repeated requests for small objects at once, without work by `Gateway`.

Programs send the same head again and again. Only the target, time, signature and request number
differ. So the identity of the sender, and how the request is signed, are known from an earlier
request. What is told about an object is worked out once.

Such an answer depends on the documents of the key, its user and the bucket, on the names that lead
to the object, on the permissions of these directories, and on the object's own row. The client
holds leases on all of these. So it can tell without asking anybody whether the answer is still
right. The signature is checked each time. If something has changed, is not at hand, or would be
refused, `Gateway` answers the request.
"""

from __future__ import annotations

import hmac
import re
import stat
from collections import OrderedDict
from dataclasses import dataclass

from dfs.client import Client
from dfs.errors import Failure
from dfs.gateway.s3.api.call import Call, Parts
from dfs.gateway.s3.api.object_calls import described
from dfs.gateway.s3.api.payload import NoBody, Payload
from dfs.gateway.s3.auth import sigv4
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.http import Request, Response, about_of, head_of, plain_head
from dfs.gateway.s3.store import encryption
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.buckets import Bucket
from dfs.gateway.s3.store.files import RECORD
from dfs.gateway.s3.store.paths import split
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.times import http_time
from dfs.messages.common import Attributes
from dfs.namespace.permissions import EXECUTE, READ, may

KEPT = 10_000  # answers that are kept, without their bodies
FORMS = 1000  # recent forms of requests that are kept
# Larger requests and answers take the usual way. So the tables hold about 100 MiB at most.
HEAD_MAX_BYTES, HEADERS_MAX, DEPTH_MAX = 2048, 32, 16
# The parts that differ between requests, besides the target: time, signature and number.
_VARYING = (
    (b"\r\nX-Amz-Date: ", 16),
    (b"\r\nx-amz-date: ", 16),
    (b"Signature=", 64),
    (b"\r\namz-sdk-invocation-id: ", 36),
    (b"\r\nAmz-Sdk-Invocation-Id: ", 36),
)
_STAMPS = b"x-amz-request-id: %b\r\nx-amz-id-2: %b\r\nDate: %b\r\n"
_MARK = b"varying%d"
_MARKED = re.compile(rb"varying(\d)")
_TARGET = re.compile(rb"/[!->@-~]+")  # no query


def _is_word(value: bytes) -> bool:
    """Whether this is the value of one header, and not the end of one and the next."""
    return value.replace(b"-", b"").isalnum()


def _apart(head: bytes) -> tuple[tuple[bytes, ...], list[bytes]]:
    """Split a head: the constant parts of its form, and the varying ones.

    The target comes first.
    """
    begin = head.find(b" ") + 1
    end = head.find(b" ", begin)
    same, varying, cuts = [head[:begin]], [head[begin:end]], []
    for name, width in _VARYING:
        at = head.find(name, end)
        if at >= 0:
            cuts.append((at + len(name), width))
    cuts.sort()
    for at, width in cuts:
        same.append(head[end:at])
        end = at + width
        varying.append(head[at:end])
    same.append(head[end:])
    return tuple(same), varying


@dataclass(frozen=True, slots=True)
class Form:
    """How requests of one form are signed. They differ only in their varying parts."""

    scope: str
    canonical: bytes  # the text that is signed, with %b for varying parts
    signed: tuple[int, ...]  # the varying parts in it, by number
    at: int  # which varying part is the time
    signature: int

    def is_signed(self, varying: list[bytes], secret: str, now_s: float) -> bool:
        """Whether the holder of the secret has signed such a request, and recently."""
        if not all(map(_is_word, varying[1:])):
            return False
        at = varying[self.at].decode()
        if not sigv4.is_recent(at, self.scope, now_s):
            return False
        told = [sigv4.canonical_path(varying[0].decode()).encode(), *varying[1:]]
        canonical = self.canonical % tuple([told[number] for number in self.signed])
        expected = sigv4.signature_by(canonical, at, self.scope, secret)
        return hmac.compare_digest(expected.encode(), varying[self.signature])


def form_of(request: Request, claim: sigv4.Claim) -> Form | None:
    """The form of a request; None if the request is not simple, or contains a text like a mark."""
    if _MARKED.search(request.head):
        return None
    same, varying = _apart(request.head)
    at, signature = claim.at.encode(), claim.signature.encode()
    if at not in varying or signature not in varying:
        return None
    marks = [_MARK % number for number in range(len(varying))]
    pairs = zip(same, [*marks, b""], strict=True)
    marked = plain_head(b"".join([part for pair in pairs for part in pair]))
    if marked is None:
        return None
    like = Request(marked[0], marked[1], marked[2], request.body)
    canonical = sigv4.canonical(like, claim).encode().replace(b"%", b"%%")
    signed = tuple(map(int, _MARKED.findall(canonical)))
    canonical = _MARKED.sub(b"%b", canonical)
    return Form(claim.scope, canonical, signed, varying.index(at), varying.index(signature))


@dataclass(frozen=True, slots=True, eq=False)
class Program:
    """The sender of requests with one form, and what these have in common.

    `request` is an example of them, and holds nothing of the connection on which it came.
    """

    form: Form
    secret: str
    identity: Identity
    rows: tuple[Attributes, ...]  # the rows of the documents of the key and its user
    request: Request
    bucket: str  # "" if the target names it

    def requested(self, target: str) -> Request:
        """The request for another target."""
        like = self.request
        return Request(
            like.method, target, like.headers, like.body, who=like.who, operation=like.operation
        )

    def place(self, path: str) -> tuple[str, str]:
        """The bucket and key of a path."""
        path = path.removeprefix("/")
        bucket, _, key = path.partition("/")
        return (self.bucket, path) if self.bucket else (bucket, key)


@dataclass(slots=True)
class _Step:
    """A directory on the way to an object, and the inode that the next name leads to."""

    directory: Attributes
    name: bytes
    inode: int


@dataclass(frozen=True, slots=True)
class Known:
    """An answer about an object, and what it depends on."""

    steps: tuple[_Step, ...]
    owner: int | None  # the owner whose directories are open to the program, as in `Files`
    bucket: Attributes  # the row of the bucket's document
    row: Attributes  # the object's row
    operation: str
    head: tuple[bytes, bytes]  # the parts before and after the varying headers
    about: str  # for the access log

    def begin(self, id_: str, now_ns: int) -> bytes:
        """The head of the answer."""
        told = id_.encode()
        return (_STAMPS % (told, told, http_time(now_ns).encode())).join(self.head)


class ReadyAnswers:
    """The senders that a gateway knows, and the answers that it can repeat."""

    def __init__(self, parts: Parts, client: Client) -> None:
        self._parts, self._client = parts, client
        self._payload = Payload.none(parts.env)
        self._programs: OrderedDict[tuple[bytes, ...], Program] = OrderedDict()
        self._known: OrderedDict[tuple[Program, bytes], Known] = OrderedDict()
        self._met = 0
        self._seen = set[tuple[bytes, ...]]()  # constant parts of requests that came once

    def find(self, head: bytes) -> tuple[Known, bytes] | None:
        """The answer and its body if everything is at hand, else None."""
        same, varying = _apart(head)
        program = self._programs.get(same)
        if program is None or not self._client.shared.leases.valid():
            return None
        known = self._known.get((program, varying[0]))
        if known is None or not self._stands(known, program):
            known = self._describe(program, varying[0])
        if known is None:
            return None
        body = b"" if program.request.method == "HEAD" else self._body(known.row)
        if body is None or not self._is_signed(program, varying):
            return None
        return known, body

    def _is_signed(self, program: Program, varying: list[bytes]) -> bool:
        """Whether the program has signed this request, and its key has not changed."""
        held = self._client.shared.leases.held
        if any(held.attributes(row.inode) is not row for row in program.rows):
            return False
        now_s = self._parts.env.clock.wall_ns() / 1e9
        return program.form.is_signed(varying, program.secret, now_s)

    def _body(self, row: Attributes) -> bytes | None:
        """All bytes of a small file; None if they are not at hand."""
        try:
            body = self._client.known_contents(row.inode)
        except Failure:
            return None
        return None if body is None or len(body) != row.size_bytes else body

    def _stands(self, known: Known, program: Program) -> bool:
        """Whether nothing has changed that the answer depends on."""
        held = self._client.shared.leases.held
        if held.attributes(known.row.inode) is not known.row:
            return False
        if held.attributes(known.bucket.inode) is not known.bucket:
            return False
        for step in known.steps:
            directory = held.attributes(step.directory.inode)
            if directory is not step.directory:  # each new name in the directory changes its row
                if directory is None or not _may_pass(directory, program.identity, known.owner):
                    return False
                step.directory = directory
            if held.lead(directory.inode, step.name) != step.inode:
                return False
        return True

    # -- making answers

    def _describe(self, program: Program, target: bytes) -> Known | None:
        """Make the answer for an object; None if that takes more than is at hand."""
        if not _TARGET.fullmatch(target):
            return None
        request = program.requested(target.decode())
        name, key = program.place(request.path)
        documents = self._parts.buckets.documents
        bucket, row = documents.known(name), documents.row(name)
        if bucket is None or row is None or bucket.policy is not None:
            return None
        reached = self._reach(program, bucket, key)
        response = None if reached is None else self._answer(program, request, bucket, reached[1])
        if reached is None or response is None:
            return None
        steps, found = reached
        head, about = _unstamped(response), f"{about_of(request)} 200"
        owner = _owner(bucket)
        known = Known(steps, owner, row, found.attributes, request.operation, head, about)
        if len(steps) <= DEPTH_MAX and len(target) + sum(map(len, head)) <= HEAD_MAX_BYTES:
            self._known[program, target] = known
        if len(self._known) > KEPT:
            self._known.popitem(last=False)
        return known

    def _reach(
        self, program: Program, bucket: Bucket, key: str
    ) -> tuple[tuple[_Step, ...], Found] | None:
        """The way to an object, and the object. None if it is not a file, or not at hand."""
        try:
            names, is_directory = split(key)
        except S3Error:
            return None
        steps = self._steps(program, bucket, names)
        row = None if steps is None else self._client.known_row(steps[-1].inode)
        if is_directory or steps is None or row is None or not stat.S_ISREG(row.mode):
            return None
        raw = self._client.known_xattr(row.inode, RECORD)
        if raw is None or self._client.known_attributes(row.inode) is not row:
            return None  # this client is writing to the file
        directory = steps[-1].directory.inode
        return steps, Found(key, directory, names[-1], row, records.decode(raw))

    def _steps(
        self, program: Program, bucket: Bucket, names: list[bytes]
    ) -> tuple[_Step, ...] | None:
        """The way to an object. None if the user may not pass, or if it is not at hand."""
        steps, at = list[_Step](), bucket.directory
        for name in names:
            directory, inode = self._client.known_row(at), self._client.known_name(at, name)
            if directory is None or not inode:
                return None
            if not _may_pass(directory, program.identity, _owner(bucket)):
                return None
            steps.append(_Step(directory, name, inode))
            at = inode
        return tuple(steps)

    def _answer(
        self, program: Program, request: Request, bucket: Bucket, found: Found
    ) -> Response | None:
        """The answer of `GetObject` without its body; None for an error or a partial answer."""
        parts, identity = self._parts, program.identity
        if request.method == "GET" and not may(found.attributes, identity.credentials, READ):
            return None
        files, payload = parts.objects.files(identity), self._payload
        call = Call(
            parts, request, identity, request.operation, bucket.name, found.key, payload, files
        )
        try:
            call.take_bucket(bucket)
            call.must_object("s3:GetObject", "READ", found)
            response, _, _ = described(call, found)
        except S3Error:
            return None
        return response if response.status == 200 and found.record.sealed is None else None

    # -- senders

    def meet(self, call: Call) -> None:
        """Learn from a request that was answered.

        The second one of a form makes its sender known.
        """
        request = call.request
        if call.found is None or not _is_plain(request):
            return
        same, _ = _apart(request.head)
        if same not in self._seen:
            if len(self._seen) > FORMS:
                self._seen.clear()
            self._seen.add(same)
            return
        program = self._program(call)
        if program is not None:
            self._programs[same] = program
            if len(self._programs) > FORMS:
                self._programs.popitem(last=False)
            self._met += 1
            if self._met % FORMS == 0:  # answers keep programs alive that are forgotten
                self._known.clear()

    def _program(self, call: Call) -> Program | None:
        """The sender of a request; None if something has changed since, or is not at hand."""
        request, identity, keys = call.request, call.identity, self._parts.keys
        claim, key = sigv4.claim_of(request), keys.known(identity.access_key)
        form = None if claim is None else form_of(request, claim)
        if form is None or key is None:
            return None
        if keys.known_identity(identity.access_key, key) is not identity:
            return None
        found = keys.documents.row(identity.access_key), keys.users.row(str(identity.uid))
        rows = tuple([row for row in found if row is not None])
        if len(rows) != len(found):
            return None
        is_in_path = request.path.removeprefix("/") != call.key
        bucket = "" if is_in_path else call.bucket_name
        like = Request(
            request.method,
            request.target,
            request.headers,
            NoBody(),
            who=request.who,
            operation=request.operation,
        )
        return Program(form, key.secret, identity, rows, like, bucket)


def _owner(bucket: Bucket) -> int | None:
    """The owner whose directories are open because S3's rules have decided; None if they do not."""
    return None if bucket.as_mounted else bucket.owner


def _may_pass(directory: Attributes, identity: Identity, owner: int | None) -> bool:
    return directory.uid == owner or may(directory, identity.credentials, EXECUTE)


def _is_plain(request: Request) -> bool:
    """Whether the request is simple: signed in a header, without a query, body or
    encryption key."""
    headers = request.headers
    is_signed = headers.get("authorization", "").startswith(sigv4.ALGORITHM)
    is_last = "close" in headers.get("connection", "").lower()
    is_bare = not request.raw_query and request.body.length_bytes == 0
    is_from_page = "origin" in headers
    # An error for objects that are not encrypted.
    has_key = any(name.startswith(encryption.HEADER) for name in headers)
    is_long = len(request.head) > HEAD_MAX_BYTES or len(headers) > HEADERS_MAX
    is_odd = is_last or is_from_page or has_key or is_long
    return bool(request.head) and is_signed and is_bare and not is_odd


def stamps(id_: str, date: str) -> dict[str, str]:
    """The last headers of each answer, with the request's number and the time."""
    return {"x-amz-request-id": id_, "x-amz-id-2": id_, "Date": date, "Server": "dfs"}


def _unstamped(response: Response) -> tuple[bytes, bytes]:
    """The head of the answer, split around the headers that vary."""
    told = Response(200, response.headers | stamps("-", "-"))
    size = len(response.body) if response.length_bytes is None else response.length_bytes
    before, _, behind = head_of(told, size, keeps=True).partition(_STAMPS % (b"-", b"-", b"-"))
    return before, behind
