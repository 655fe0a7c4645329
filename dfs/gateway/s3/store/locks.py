"""Object lock: versions that nobody may remove before a certain time, or during a legal hold.

Users with a permission for it may bypass the mode GOVERNANCE. Nobody can bypass COMPLIANCE, not
even root's key.
"""

from typing import Any

from dfs.gateway.s3 import xml
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.record import Found, Lock
from dfs.gateway.s3.times import seconds_of
from dfs.net.http.connection import number_in

MODES = ("GOVERNANCE", "COMPLIANCE")
DAY_NS = 24 * 3600 * 10**9
CONFIGURATION = "ObjectLockConfiguration"
_MOST = {"Days": 36_500, "Years": 100}


def of_headers(call: Call) -> Lock:
    """The lock for a new object, from the request or the bucket's default."""
    mode, until = (
        call.header("x-amz-object-lock-mode"),
        call.header("x-amz-object-lock-retain-until-date"),
    )
    hold = call.header("x-amz-object-lock-legal-hold").upper()
    if (mode or until or hold not in ("", "OFF")) and not call.bucket.locks:
        raise S3Error("InvalidRequest", "Bucket is missing Object Lock Configuration")
    if hold not in ("", "ON", "OFF"):
        raise S3Error("InvalidArgument", "a legal hold is ON or OFF")
    if mode or until:
        return Lock(*_checked(call, mode, until), hold=hold == "ON")
    return Lock(*_default(call), hold=hold == "ON")


def _default(call: Call) -> tuple[str, int]:
    rule = (call.bucket.settings.get(CONFIGURATION, {}).get("Rule") or {}).get("DefaultRetention")
    if not rule:
        return "", 0
    days = int(rule["Days"]) if "Days" in rule else 365 * int(rule["Years"])
    return str(rule["Mode"]), call.parts.env.clock.wall_ns() + days * DAY_NS


def _checked(call: Call, mode: str, until: str) -> tuple[str, int]:
    seconds = seconds_of(until)
    if mode not in MODES or seconds is None:
        raise S3Error(
            "InvalidArgument", f"a retention has a mode ({' or '.join(MODES)}) and a date"
        )
    until_ns = seconds * 10**9
    if until_ns <= call.parts.env.clock.wall_ns():
        raise S3Error("InvalidArgument", "The retain until date must be in the future!")
    return mode, until_ns


async def check(call: Call, found: Found) -> None:
    """Raise S3Error AccessDenied if the version may not be removed yet."""
    lock = found.record.lock
    now_ns = await lock.now_ns(call.parts.objects.client)
    if lock.hold:
        raise S3Error("AccessDenied", "the object is under a legal hold")
    if lock.until_ns > now_ns and not (lock.mode == "GOVERNANCE" and bypasses(call)):
        raise S3Error("AccessDenied", f"the object is retained ({lock.mode}) until later")


def bypasses(call: Call) -> bool:
    """Whether the caller asks to bypass governance, and is permitted to."""
    wants = call.header("x-amz-bypass-governance-retention").lower() == "true"
    return wants and call.may("s3:BypassGovernanceRetention")


def retention(call: Call, mode: str, until: str, old: Lock, now_ns: int) -> Lock:
    """The lock with a new retention. An empty one ends the retention.

    Raises S3Error.
    """
    if (mode or until) and (mode not in MODES or not until):
        raise S3Error("MalformedXML", "a Retention has a Mode and a RetainUntilDate")
    mode, until_ns = _checked(call, mode, until) if mode else ("", 0)
    is_weaker = until_ns < old.until_ns or (old.mode == "COMPLIANCE" and mode != old.mode)
    is_bound = old.until_ns > now_ns
    if is_bound and is_weaker and not (old.mode == "GOVERNANCE" and bypasses(call)):
        raise S3Error("AccessDenied", "the object is retained: that can only be made longer")
    if is_bound and old.mode == "GOVERNANCE" and mode != old.mode and not bypasses(call):
        raise S3Error("AccessDenied", "the object is retained under governance")
    return Lock(mode, until_ns, old.hold)


@xml.expected(CONFIGURATION)
def configuration_in(body: bytes) -> dict[str, Any]:
    """The checked configuration of a document. Raises S3Error."""
    parsed = xml.read(body, CONFIGURATION)
    if parsed.get("ObjectLockEnabled") != "Enabled":
        raise S3Error("MalformedXML", "ObjectLockEnabled is Enabled")
    if "Rule" not in parsed:
        return parsed
    rule = (parsed["Rule"] or {}).get("DefaultRetention") or {}
    if rule.get("Mode") not in MODES or ("Days" in rule) == ("Years" in rule):
        raise S3Error("MalformedXML", "a default retention has a Mode, and Days or Years")
    unit = "Days" if "Days" in rule else "Years"
    if not 0 < (number_in(str(rule[unit])) or 0) <= _MOST[unit]:
        text = "a retention lasts a day at least, and 100 years at most"
        raise S3Error("InvalidRetentionPeriod", text)
    return parsed


def hold_in(body: bytes) -> bool:
    """Whether a LegalHold document says ON. Raises S3Error."""
    status = xml.read(body, "LegalHold").get("Status")
    if status not in ("ON", "OFF"):
        raise S3Error("MalformedXML", "the Status of a LegalHold is ON or OFF")
    return bool(status == "ON")
