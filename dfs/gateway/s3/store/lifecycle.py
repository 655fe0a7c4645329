"""Lifecycle rules: when objects, old versions and abandoned uploads are removed."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from dfs.gateway.s3 import xml
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.times import http_time, seconds_of

CONFIGURATION = "LifecycleConfiguration"
RULES_MAX = 1000
ID_MAX = 255
DAYS_MAX = 1_000_000  # larger numbers mean never, since calendars end there
_DAY_S = 24 * 3600


@xml.expected(CONFIGURATION)
def configuration_in(body: bytes) -> dict[str, Any]:
    """The checked rules of a document. Raises S3Error."""
    parsed = xml.read(body, CONFIGURATION)
    rules = xml.items(parsed.get("Rule"))
    if not 0 < len(rules) <= RULES_MAX:
        raise S3Error("MalformedXML", f"there are 1 to {RULES_MAX} rules")
    for number, rule in enumerate(rules, 1):
        if not isinstance(rule, dict) or rule.get("Status") not in ("Enabled", "Disabled"):
            raise S3Error("MalformedXML", "the Status of a rule is Enabled or Disabled")
        rule["ID"] = rule.get("ID") or f"rule-{number}"
        _check(rule)
        _rule(rule)
    ids = [rule["ID"] for rule in rules]
    if len(set(ids)) < len(ids):
        raise S3Error("InvalidArgument", "Rule ID must be unique. Found same ID for two rules")
    return {"Rule": rules}


def _check(rule: dict[str, Any]) -> None:
    if len(rule["ID"]) > ID_MAX:
        raise S3Error("InvalidArgument", f"a rule's ID has {ID_MAX} characters at most")
    if "Transition" in rule or "NoncurrentVersionTransition" in rule:
        text = "there is one storage class: nothing moves to another one"
        raise S3Error("InvalidStorageClass", text)
    expiration = rule.get("Expiration") or {}
    for name, holder in (
        ("Days", expiration),
        ("NoncurrentDays", rule.get("NoncurrentVersionExpiration") or {}),
        ("DaysAfterInitiation", rule.get("AbortIncompleteMultipartUpload") or {}),
    ):
        days = str(holder.get(name, "1"))
        if not days.isascii() or not days.isdigit() or not int(days):
            raise S3Error("InvalidArgument", f"{name} is a number of days, 1 at least")
    if "Date" in expiration:
        seconds = seconds_of(str(expiration["Date"]))
        if seconds is None:
            raise S3Error("MalformedXML", "a Date is as 2030-01-01T00:00:00Z")
        if seconds % _DAY_S:
            raise S3Error("InvalidArgument", "'Date' must be at midnight GMT")


# -- what rules mean for an object


@dataclass(frozen=True, slots=True)
class Rule:
    """One enabled rule. None means that the rule does not say anything about it."""

    id: str
    prefix: str
    tags: dict[str, str]
    larger_than: int
    smaller_than: int
    days: int | None
    date_s: int | None
    old_days: int | None  # for versions that are no longer current
    newer_kept: int  # number of old versions that always stay
    upload_days: int | None
    drops_markers: bool  # removes delete markers that hide nothing

    def concerns(self, found: Found) -> bool:
        """Whether the rule applies to the object."""
        tags = found.record.tags
        return (
            found.key.startswith(self.prefix)
            and all(tags.get(key) == value for key, value in self.tags.items())
            and self.larger_than < found.size_bytes < self.smaller_than
        )

    def expires_s(self, found: Found, day_s: float) -> float | None:
        """When the current version is due, in seconds since 1970. A day has `day_s` seconds."""
        if self.days is None:
            return self.date_s
        after = _came_ns(found) / 1e9 + self.days * day_s
        return -(-after // day_s) * day_s if day_s == _DAY_S else after  # rounded up to midnight


def _came_ns(found: Found) -> int:
    """Since when the object exists.

    A file's mtime may be older, if it was copied with its time.
    """
    now = found.attributes
    return now.mtime_ns if found.is_as_written else max(now.mtime_ns, now.ctime_ns)


def rules_of(settings: dict[str, Any]) -> list[Rule]:
    """The enabled rules of a bucket."""
    rules = xml.items(settings.get(CONFIGURATION, {}).get("Rule"))
    return [_rule(rule) for rule in rules if rule.get("Status") == "Enabled"]


def _rule(parsed: dict[str, Any]) -> Rule:
    chosen = parsed.get("Filter") or {}
    both = chosen.get("And") or chosen
    tags = {str(tag["Key"]): str(tag.get("Value", "")) for tag in xml.items(both.get("Tag"))}
    expiration = parsed.get("Expiration") or {}
    old = parsed.get("NoncurrentVersionExpiration") or {}
    uploads = parsed.get("AbortIncompleteMultipartUpload") or {}
    return Rule(
        parsed["ID"],
        str(parsed.get("Prefix") or both.get("Prefix") or ""),
        tags,
        int(both.get("ObjectSizeGreaterThan", -1)),
        int(both.get("ObjectSizeLessThan", 2**63)),
        _days(expiration, "Days"),
        seconds_of(str(expiration["Date"])) if "Date" in expiration else None,
        _days(old, "NoncurrentDays"),
        int(old.get("NewerNoncurrentVersions", 0)),
        _days(uploads, "DaysAfterInitiation"),
        expiration.get("ExpiredObjectDeleteMarker") == "true",
    )


def _days(parsed: dict[str, Any], name: str) -> int | None:
    return min(int(parsed[name]), DAYS_MAX) if name in parsed else None


def shown_expiry(settings: dict[str, Any], found: Found) -> dict[str, str]:
    """The header that says when an object will be removed."""
    if CONFIGURATION not in settings:
        return {}
    due = [
        (at, rule.id)
        for rule in rules_of(settings)
        if rule.concerns(found) and (at := rule.expires_s(found, _DAY_S)) is not None
    ]
    if not due:
        return {}
    at, id_ = min(due)
    return {"x-amz-expiration": f'expiry-date="{http_time(int(at) * 10**9)}", rule-id="{id_}"'}
