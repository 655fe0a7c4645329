"""Turns the text of a new policy into a checked document, and stored ones into policies."""

import json
from collections import Counter
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import msgspec

from dfs.gateway.s3.auth.policy.parser import Parsed, parse
from dfs.gateway.s3.auth.policy.spelling import shown
from dfs.gateway.s3.errors import S3Error

CACHED_POLICIES = 256


def malformed(text: str) -> S3Error:
    return S3Error("MalformedPolicy", text)


def decoded(text: str | bytes) -> Any:
    """Raises S3Error MalformedPolicy, also for a repeated name, of which only one would count."""
    try:
        plain = text.removeprefix("\ufeff") if isinstance(text, str) else text
        document = json.loads(plain, object_pairs_hook=_without_repeats)
        json.dumps(document, ensure_ascii=False, allow_nan=False).encode()
    except json.JSONDecodeError as error:
        raise malformed(f"a policy must be valid JSON: {_json_fault(error)}") from None
    except ValueError, RecursionError:
        raise malformed("a policy must be valid JSON") from None
    return document


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    for name, count in Counter(name for name, _ in pairs).items():
        if count > 1:
            raise malformed(f"{shown(name)} occurs twice in one object: merge the two")
    return dict(pairs)


def _json_fault(error: json.JSONDecodeError) -> str:
    """Say where the text is wrong, and for a trailing comma what to do."""
    comma = error.doc.rfind(",", 0, error.pos + 1)
    after = error.doc[comma + 1 :].lstrip()
    if comma >= 0 and after.startswith(("]", "}")) and len(error.doc) - len(after) >= error.pos:
        error = json.JSONDecodeError(f"remove the comma before {after[0]}", error.doc, comma)
    return f"line {error.lineno}, column {error.colno}: {error.msg}"


def must_be_understood(document: Any, bucket: str | None) -> None:
    """Raise S3Error MalformedPolicy with the first fault."""
    if faults := parse(document, bucket).faults:
        raise malformed(faults[0])


def of_bucket(stored: Mapping[str, Any] | None, bucket: str) -> Parsed:
    """A bucket without a policy has one without statements."""
    if stored is None:
        return Parsed({"Statement": []}, ())
    return of_text(msgspec.json.encode(stored), bucket)


@lru_cache(maxsize=CACHED_POLICIES)
def of_text(stored: str | bytes, bucket: str | None) -> Parsed:
    return parse(json.loads(stored), bucket)
