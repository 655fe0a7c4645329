"""The values that a request has for the keys of conditions (`policy.condition_keys`).

Keys are in lower case here. A key without values counts as missing.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from urllib.parse import parse_qsl, unquote

from dfs.gateway.s3.auth.keys import Identity, canonical_id
from dfs.gateway.s3.auth.policy.condition_keys import (
    ALWAYS_MISSING,
    IN_QUERY,
    LOCK,
    OF_OBJECT,
    OF_REQUEST,
    PRESENT,
    WITH_TAG,
)
from dfs.gateway.s3.times import seconds_of
from dfs.net.http.connection import Request

Context = Mapping[str, tuple[str, ...]]

DAY_S = 24 * 3600
_FORMER_NAMES = "former names"  # no policy can name this key
_TAGS = "x-amz-tagging"
_LISTINGS = ("ListObjects", "ListObjectsV2", "ListObjectVersions", "ListMultipartUploads")
_MAKES_OBJECTS = ("PutObject", "PostObject", "CopyObject", "CompleteMultipartUpload")


def is_known(key: str) -> bool:
    """Whether conditions may test this key."""
    key = key.lower()
    return key in PRESENT or key in ALWAYS_MISSING or key.startswith(WITH_TAG)


def under_all_names(context: Context) -> list[Context]:
    """The context, and the same with each name that the user has had before."""
    former = context.get(_FORMER_NAMES, ())
    return [context, *({**context, "aws:username": (name,)} for name in former)]


def object_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """The headers that describe the new object. For an upload only the first request has them."""
    return {name: headers[name] for name in (*OF_OBJECT, _TAGS) if headers.get(name)}


@dataclass(frozen=True, slots=True)
class Asked:
    """A request with its circumstances. `said` has the headers from `object_headers`."""

    request: Request
    identity: Identity
    operation: str
    version_id: str
    now_ns: int
    said: Mapping[str, str]
    form: Mapping[str, str] | None = None  # the fields of an upload by POST

    def context(self) -> Context:
        """All keys with their values."""
        headers, query, said = self.request.headers, self.request.query, self.said
        found = self._circumstances()
        found |= {f"s3:{name}": said.get(name, "") for name in OF_OBJECT}
        found |= {f"s3:{name}": headers.get(name, "") for name in OF_REQUEST}
        found |= self._signature()
        source = unquote(headers.get("x-amz-copy-source", "").partition("?")[0])
        found["s3:x-amz-copy-source"] = source.removeprefix("/")
        context = dict[str, tuple[str, ...]]()
        context |= {key: (value,) for key, value in found.items() if value}
        if self.identity.session_name:  # what binds a user binds the temporary keys, too
            context["aws:userid"] += (self.identity.user_id,)
        if self.identity.former_names:
            context[_FORMER_NAMES] = self.identity.former_names
        if self.operation in _LISTINGS:  # others ignore these, so a caller could choose any
            context |= {f"s3:{name}": (query[name],) for name in IN_QUERY if name in query}
        context |= of_tags(dict(parse_qsl(said.get(_TAGS, ""), keep_blank_values=True)))
        names = "mode", "retain-until-date", "legal-hold"
        context |= of_lock(self.now_ns, *(said.get(LOCK + name, "") for name in names))
        return context

    def _circumstances(self) -> dict[str, str]:
        request, identity, now_s = self.request, self.identity, str(self.now_ns // 10**9)
        is_anonymous = identity.is_anonymous
        return {
            "aws:currenttime": now_s,
            "aws:epochtime": now_s,
            "aws:principalisawsservice": "" if is_anonymous else "false",
            "aws:principaltype": "Anonymous" if is_anonymous else "User",
            "aws:referer": request.headers.get("referer", ""),
            "aws:securetransport": "true" if request.is_secure else "false",
            "aws:sourceip": request.address,
            "aws:useragent": request.headers.get("user-agent", ""),
            "aws:userid": "anonymous" if is_anonymous else canonical_id(identity.uid),
            "aws:username": identity.name,
            "aws:viaawsservice": "" if is_anonymous else "false",
            "s3:objectcreationoperation": str(self.operation in _MAKES_OBJECTS).lower(),
            "s3:tlsversion": request.tls_version,
            "s3:versionid": self.version_id,
        }

    def _signature(self) -> dict[str, str]:
        """How the request was signed, and how many milliseconds ago."""
        if self.identity.is_anonymous:
            return {}
        headers, query = self.request.headers, self.request.query
        if self.form is not None:
            kind, is_new = "POST", "x-amz-signature" in self.form
            at = self.form.get("x-amz-date", "")
        elif "authorization" in headers:
            kind, is_new = "REST-HEADER", headers["authorization"].startswith("AWS4")
            at = headers.get("x-amz-date", "")
        else:
            kind, is_new = "REST-QUERY-STRING", "X-Amz-Signature" in query
            at = query.get("X-Amz-Date", "")
        found = {
            "s3:authtype": kind,
            "s3:signatureversion": "AWS4-HMAC-SHA256" if is_new else "AWS",
            "s3:signatureage": self._age_ms(at) if is_new else "",
        }
        is_presigned = kind != "REST-HEADER"
        return found | {"s3:x-amz-content-sha256": "UNSIGNED-PAYLOAD"} if is_presigned else found

    def _age_ms(self, at: str) -> str:
        try:
            return str(int(self.now_ns / 1e6 - datetime.fromisoformat(at).timestamp() * 1000))
        except ValueError:
            return ""


def of_tags(tags: Mapping[str, str], whose: str = "request") -> Context:
    """The tags that a request gives to an object. With `existing` those that the object has."""
    found = {f"s3:{whose}objecttag/{key.lower()}": (value,) for key, value in tags.items()}
    return found if whose == "existing" else found | {"s3:requestobjecttagkeys": tuple(tags)}


def of_lock(now_ns: int, mode: str = "", until: str = "", hold: str = "") -> Context:
    """The lock that a request wants for an object. A begun day counts as a day."""
    seconds = seconds_of(until)
    days = None if seconds is None else -((now_ns // 10**9 - seconds) // DAY_S)
    found = {
        "s3:object-lock-mode": mode,
        "s3:object-lock-retain-until-date": until,
        "s3:object-lock-remaining-retention-days": "" if days is None else str(days),
        "s3:object-lock-legal-hold": hold,
    }
    return {key: (value,) for key, value in found.items() if value}
