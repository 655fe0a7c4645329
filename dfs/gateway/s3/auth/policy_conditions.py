"""Conditions of policies, under the names that older programs import. See `_policy.operators`."""

from __future__ import annotations

from typing import Any

from dfs.gateway.s3.auth._policy import texts
from dfs.gateway.s3.auth._policy.operators import are_narrow, asks_for, hold, items, matches

__all__ = ["are_narrow", "asks_for", "check", "hold", "items", "matches"]


def check(condition: Any) -> None:
    """Raise S3Error MalformedPolicy for a condition that is not supported."""
    statement = {"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition}
    texts.must_be_understood({"Version": "2012-10-17", "Statement": statement}, bucket=None)
