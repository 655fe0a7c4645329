"""Lifecycle rules: when objects and old versions change class, and when they or uploads go."""

from dataclasses import dataclass
from typing import Any

from dfs.gateway.s3 import xml
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.record import Found
from dfs.gateway.s3.times import http_time, seconds_of

CONFIGURATION = "LifecycleConfiguration"
RULES_MAX = 1000
_NO_KEY = "\0"  # as a prefix
ID_MAX = 255
DAYS_MAX = 1_000_000  # larger numbers mean never, since calendars end there
_DAY_S = 24 * 3600
_CURRENT, _OLD = "Transition", "NoncurrentVersionTransition"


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
    if _selection(rule)[0] == _NO_KEY:
        raise S3Error("InvalidArgument", "no object can have all prefixes and tags of this rule")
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
        _check_date(str(expiration["Date"]))
    _check_transitions(xml.items(rule.get(_CURRENT)), ("Days", "Date"), expiration)
    old = rule.get("NoncurrentVersionExpiration") or {}
    _check_transitions(xml.items(rule.get(_OLD)), ("NoncurrentDays",), old)


def _check_date(date: str) -> int:
    seconds = seconds_of(date)
    if seconds is None:
        raise S3Error("MalformedXML", "a Date is as 2030-01-01T00:00:00Z")
    if seconds % _DAY_S:
        raise S3Error("InvalidArgument", "'Date' must be at midnight GMT")
    return seconds


def _check_transitions(
    transitions: list[dict[str, Any]], units: tuple[str, ...], expiration: dict[str, Any]
) -> None:
    """`units` are the elements that may say when one is due."""
    used = [[unit for unit in units if unit in one] for one in transitions]
    if not transitions:
        return
    if any(len(some) != 1 for some in used) or not all(t.get("StorageClass") for t in transitions):
        raise S3Error("MalformedXML", f"a transition has a StorageClass, and {' or '.join(units)}")
    [unit] = used[0]
    if any(other in one for one in (*transitions, expiration) for other in units if other != unit):
        raise S3Error("InvalidRequest", "a rule has Days or Dates: put the others into a new rule")
    times = [_time_in(one, unit) for one in transitions]
    names = {one["StorageClass"].upper() for one in transitions}
    if min(len(names), len(set(times))) < len(transitions):
        raise S3Error("InvalidArgument", f"a rule's transitions differ in StorageClass and {unit}")
    if unit in expiration and _time_in(expiration, unit) <= max(times):
        raise S3Error("InvalidArgument", "a rule's expiration comes after its transitions")


def _time_in(holder: dict[str, Any], unit: str) -> int:
    value = str(holder[unit])
    if unit == "Date":
        return _check_date(value)
    if not value.isascii() or not value.isdigit():
        raise S3Error("InvalidArgument", f"{unit} is a number of days, 0 at least")
    return int(value)


def classes_in(configuration: dict[str, Any]) -> list[str]:
    """The names of the classes to which checked rules move objects."""
    rules = map(_rule, configuration["Rule"])
    return sorted(
        {one.name for rule in rules for one in (*rule.transitions, *rule.old_transitions)}
    )


# -- what rules mean for an object


@dataclass(frozen=True, slots=True)
class Transition:
    """A change to the storage class of that name: after `days`, or else at `date_s`."""

    name: str
    days: int | None
    date_s: int | None = None
    newer_kept: int = 0  # number of old versions that it spares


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
    transitions: tuple[Transition, ...] = ()
    old_transitions: tuple[Transition, ...] = ()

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
        return self.date_s if self.days is None else _after_s(found, self.days, day_s)


def _after_s(found: Found, days: int, day_s: float) -> float:
    after = _came_ns(found) / 1e9 + days * day_s
    return -(-after // day_s) * day_s if day_s == _DAY_S else after  # rounded up to midnight


def class_due(rules: list[Rule], found: Found, now_s: float, day_s: float) -> str:
    """The class of the transition that was last due for a current version; "" for none."""
    times = (
        (one.date_s or 0 if one.days is None else _after_s(found, one.days, day_s), one.name)
        for rule in rules
        for one in rule.transitions
        if rule.concerns(found)
    )
    return max((due for due in times if due[0] <= now_s), default=(0, ""))[1]


def old_class_due(rules: list[Rule], found: Found, age_days: float, newer: int) -> str:
    """The same for an old version, which has that many newer old ones."""
    times = (
        (one.days or 0, one.name)
        for rule in rules
        for one in rule.old_transitions
        if rule.concerns(found) and newer >= one.newer_kept
    )
    return max((due for due in times if due[0] <= age_days), default=(0, ""))[1]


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


def _conditions(parsed: dict[str, Any], name: str) -> list[Any]:
    """All of that name count, whether they stand inside of And or beside it."""
    chosen = parsed.get("Filter") or {}
    holders = parsed, chosen, chosen.get("And") or {}
    return [value for holder in holders for value in xml.items(holder.get(name))]


def _selection(parsed: dict[str, Any]) -> tuple[str, dict[str, str]]:
    """The prefix and the tags. The prefix is `_NO_KEY` if they contradict each other."""
    prefixes = [str(one) for one in _conditions(parsed, "Prefix")]
    prefix = max(prefixes, key=len, default="")
    pairs = [(str(tag["Key"]), str(tag.get("Value", ""))) for tag in _conditions(parsed, "Tag")]
    tags = dict(pairs)
    is_possible = all(map(prefix.startswith, prefixes)) and len(tags) == len(set(pairs))
    return prefix if is_possible else _NO_KEY, tags


def _rule(parsed: dict[str, Any]) -> Rule:
    prefix, tags = _selection(parsed)
    expiration = parsed.get("Expiration") or {}
    old = parsed.get("NoncurrentVersionExpiration") or {}
    uploads = parsed.get("AbortIncompleteMultipartUpload") or {}
    return Rule(
        parsed["ID"],
        prefix,
        tags,
        max(map(int, _conditions(parsed, "ObjectSizeGreaterThan")), default=-1),
        min(map(int, _conditions(parsed, "ObjectSizeLessThan")), default=2**63),
        _days(expiration, "Days"),
        seconds_of(str(expiration.get("Date", ""))),
        _days(old, "NoncurrentDays"),
        int(old.get("NewerNoncurrentVersions", 0)),
        _days(uploads, "DaysAfterInitiation"),
        expiration.get("ExpiredObjectDeleteMarker") == "true",
        tuple(_transition(one, "Days") for one in xml.items(parsed.get(_CURRENT))),
        tuple(_transition(one, "NoncurrentDays") for one in xml.items(parsed.get(_OLD))),
    )


def _transition(parsed: dict[str, Any], days: str) -> Transition:
    date_s = seconds_of(str(parsed.get("Date", "")))
    newer_kept = int(parsed.get("NewerNoncurrentVersions", 0))
    return Transition(parsed["StorageClass"], _days(parsed, days), date_s, newer_kept)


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
