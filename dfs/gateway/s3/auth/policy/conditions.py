"""Finds what is wrong with one test of a Condition: an operator, a key and its values."""

import ipaddress
from collections.abc import Callable
from typing import Any

from dfs.gateway.s3.auth import policy_context
from dfs.gateway.s3.auth.policy import condition_keys, operators, spelling, variables
from dfs.gateway.s3.auth.policy.condition_keys import WITH_TAG
from dfs.gateway.s3.auth.policy.operators import items
from dfs.gateway.s3.auth.policy.spelling import shown

OF_LISTINGS = ("s3:prefix", "s3:delimiter", "s3:max-keys")
_SETS = ("", "ForAnyValue:", "ForAllValues:")
_OPERATORS = {
    f"{prefix}{name}{suffix}": name
    for name in operators.OPERATORS
    for prefix in _SETS
    for suffix in ("", "IfExists")
    if name != "Null" or not (prefix or suffix)
}
_BOOLEANS = ("true", "false")
_MANY_VALUES = "s3:requestobjecttagkeys"


def _is_network(text: str) -> bool:
    try:
        ipaddress.ip_network(text, strict=False)
    except ValueError:
        return False
    return True


def _compares_with_itself(operator: str) -> Callable[[str], bool]:
    return lambda text: operators.hold({operator: {"k": text}}, {"k": (text,)})


# A word in an operator's name -> the keys that it can test, a check of its values, and an example.
_KINDS: dict[str, tuple[tuple[str, ...], Callable[[str], bool], str]] = {
    "IpAddress": (("aws:sourceip", "aws:vpcsourceip"), _is_network, "192.0.2.0/24"),
    "Date": (
        ("aws:currenttime", "aws:epochtime", "s3:object-lock-retain-until-date", "s3:x-amz-object"),
        _compares_with_itself("DateEquals"),
        "2030-12-31T00:00:00Z",
    ),
    "Numeric": (
        (
            *("aws:epochtime", "aws:multifactorauthage", "s3:max-keys", "s3:signatureage"),
            *("s3:object-lock-remaining-retention-days", "s3:tlsversion"),
        ),
        _compares_with_itself("NumericEquals"),
        "100",
    ),
    "Bool": (
        (
            *("aws:multifactorauthpresent", "aws:principalisawsservice", "aws:securetransport"),
            *("aws:viaawsservice", "s3:objectcreationoperation"),
        ),
        lambda text: text.lower() in _BOOLEANS,
        "true",
    ),
}


def fault_of_operator(operator: str) -> str:
    if operator in _OPERATORS:
        return ""
    return spelling.unknown("operator", operator, _OPERATORS, "give one such as StringEquals")


def fault_of_test(operator: str, key: str, values: Any) -> str:
    """The operator is known. Variables are checked by `fault_of_variables`."""
    if fault := _fault_of_key(key):
        return fault
    if not items(values):
        return f"{shown(key)} has no value"
    for value in items(values):
        if value is None or isinstance(value, list | dict):
            return "the values of a Condition are texts, numbers or booleans"
        if fault := _fault_of_value(_OPERATORS[operator], key.lower(), str(value)):
            return fault
    return ""


def never_holds(operator: str, key: str, values: Any) -> bool:
    """For a test without a fault."""
    is_missing = key.lower() in condition_keys.ALWAYS_MISSING
    return is_missing and not operators.hold({operator: {key: values}}, {})


def _fault_of_key(key: str) -> str:
    if key.lower() in WITH_TAG:
        return f"{shown(key)} lacks the tag's name"
    if policy_context.is_known(key):
        return ""
    known = [
        *sorted(condition_keys.PRESENT | condition_keys.ALWAYS_MISSING),
        *(tag + key.partition("/")[2][:40] for tag in WITH_TAG),
    ]
    return spelling.unknown("condition key", key, known, "give one such as aws:SourceIp")


def _fault_of_value(operator: str, key: str, value: str) -> str:
    if operator == "Null":
        return "" if value.lower() in _BOOLEANS else f"{shown(value)} is neither true nor false"
    for word, (keys, is_valid, example) in _KINDS.items():
        if word not in operator:
            continue
        if not key.startswith((*keys, *WITH_TAG)):
            return f"{operator} cannot test {key}: use StringEquals or StringLike"
        if not is_valid(value):
            return f"{shown(value)} is no value for {operator}: give one such as {example}"
        return ""
    if key == "aws:sourceip" and "/" in value:
        return f"{operator} never finds an address in a network: use IpAddress"
    if key in _KINDS["Bool"][0] and value.lower() not in _BOOLEANS:
        return f"{shown(value)} is neither true nor false"
    return ""


def fault_of_variables(text: str) -> str:
    if variables.has_any(variables.VARIABLE.sub("", text)):
        return f"{shown(text)} has an incomplete variable: write it like ${{aws:username}}"
    for found in variables.VARIABLE.finditer(text):
        key = found["key"].strip()
        if key.lower() == _MANY_VALUES:
            return f"{key} has several values, so it cannot be a variable"
        if key not in variables.CHARACTERS and (fault := _fault_of_key(key)):
            return fault
    return ""
