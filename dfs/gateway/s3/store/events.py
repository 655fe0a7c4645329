"""Notifications about changes: the rules of a bucket, and the messages.

A rule names a webhook that root has set up (`dfs s3 webhook add`), in the place where SDKs name
queues and topics. The messages have Amazon's format. Pure.
"""

from typing import Any
from urllib.parse import quote_plus

import msgspec

from dfs.gateway.s3 import elements, xml
from dfs.gateway.s3.auth.keys import canonical_id
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.times import iso_time

CONFIGURATION = "NotificationConfiguration"
ARN = "arn:dfs:webhook:::"
KINDS = (
    "ObjectCreated:Put",
    "ObjectCreated:Post",
    "ObjectCreated:Copy",
    "ObjectCreated:CompleteMultipartUpload",
    "ObjectRemoved:Delete",
    "ObjectRemoved:DeleteMarkerCreated",
    "LifecycleExpiration:Delete",
    "LifecycleExpiration:DeleteMarkerCreated",
)
RULES_MAX = 100
_TARGETS = {"TopicConfiguration": "Topic", "QueueConfiguration": "Queue"}
_WANTED = frozenset(f"s3:{kind}" for kind in KINDS) | {
    f"s3:{kind.partition(':')[0]}:*" for kind in KINDS
}


class Event(msgspec.Struct, omit_defaults=True):
    """A change of an object. `targets`: webhook -> the rule that asks for the notification."""

    kind: str
    bucket: str
    owner: int
    key: str
    at_ns: int
    who: str
    peer: str
    request: str
    targets: dict[str, str]
    is_certain: bool = False  # False: it is not known how the request ended
    version_id: str = ""
    etag: str = ""
    size_bytes: int | None = None
    quoted_key: str = ""  # encoded for messages; `key` may differ if the key is not valid text


def quoted(key: str) -> str:
    """A key, encoded for messages."""
    return quote_plus(key, errors="surrogateescape", safe="/")


@xml.expected(CONFIGURATION)
def configuration_in(body: bytes) -> dict[str, Any]:
    """The checked configuration of a document; {} for no notifications. Raises S3Error."""
    parsed = xml.read(body, CONFIGURATION)
    if unknown := parsed.keys() - _TARGETS.keys():
        text = f"{', '.join(sorted(unknown))}: a rule has a Queue or a Topic that is a webhook"
        raise S3Error("InvalidArgument", text)
    rules = [(kind, rule) for kind in _TARGETS for rule in xml.items(parsed.get(kind))]
    if len(rules) > RULES_MAX:
        raise S3Error("InvalidArgument", f"there are {RULES_MAX} rules at most")
    for number, (kind, rule) in enumerate(rules, 1):
        if not isinstance(rule, dict):
            raise S3Error("MalformedXML", f"a {kind} has an Event and a {_TARGETS[kind]}")
        elements.check(kind, rule)
        rule["Id"] = rule.get("Id") or f"rule-{number}"
        if not str(rule.get(_TARGETS[kind], "")).startswith(ARN):
            raise S3Error("InvalidArgument", f"a {_TARGETS[kind]} is {ARN}NAME of a webhook")
        events = xml.items(rule.get("Event"))
        if not events or not set(events) <= _WANTED:
            raise S3Error("InvalidArgument", f"events are {', '.join(sorted(_WANTED))}")
        if not {name.lower() for name, _ in _filters(rule)} <= {"prefix", "suffix"}:
            raise S3Error("InvalidArgument", "a FilterRule has a Name, prefix or suffix, and Value")
    return parsed


def webhooks_in(configuration: dict[str, Any]) -> set[str]:
    """The webhooks that a checked configuration names."""
    return {webhook for webhook, _ in _rules(configuration)}


def targets_of(settings: dict[str, Any], kind: str, key: str) -> dict[str, str]:
    """The webhooks to notify of such a change, each with the rule that asks for it."""
    wanted = {f"s3:{kind}", f"s3:{kind.partition(':')[0]}:*"}
    return {
        webhook: str(rule["Id"])
        for webhook, rule in _rules(settings.get(CONFIGURATION, {}))
        if wanted & set(xml.items(rule.get("Event")))
        and all(
            key.startswith(value) if name.lower() == "prefix" else key.endswith(value)
            for name, value in _filters(rule)
        )
    }


def _rules(configuration: dict[str, Any]) -> list[tuple[str, dict[str, Any]]]:
    return [
        (str(rule[name]).removeprefix(ARN), rule)
        for kind, name in _TARGETS.items()
        for rule in xml.items(configuration.get(kind))
    ]


def _filters(rule: dict[str, Any]) -> list[tuple[str, str]]:
    filters = (rule.get("Filter") or {}).get("S3Key") or {}
    found = (one for one in xml.items(filters.get("FilterRule")) if isinstance(one, dict))
    return [(str(one.get("Name", "")), str(one.get("Value") or "")) for one in found]


def message(event: Event, rule: str, id_: str) -> bytes:
    """The message to a webhook. `id_` stays the same if it is sent again."""
    about = {
        "key": event.quoted_key or quoted(event.key),
        "size": event.size_bytes,
        "eTag": event.etag or None,
        "versionId": event.version_id or None,
        "sequencer": id_.upper(),
    }
    record = {
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": "us-east-1",
        "eventTime": iso_time(event.at_ns),
        "eventName": event.kind,
        "userIdentity": {"principalId": event.who},
        "requestParameters": {"sourceIPAddress": event.peer},
        "responseElements": {"x-amz-request-id": event.request},
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": rule,
            "bucket": {
                "name": event.bucket,
                "ownerIdentity": {"principalId": canonical_id(event.owner)},
                "arn": f"arn:aws:s3:::{event.bucket}",
            },
            "object": {name: value for name, value in about.items() if value is not None},
        },
    }
    return msgspec.json.encode({"Records": [record]})
