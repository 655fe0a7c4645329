"""Decides whether the Condition of a statement is fulfilled, and matches patterns. Pure."""

import ipaddress
import re
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from dfs.gateway.s3.auth.policy import variables
from dfs.gateway.s3.auth.policy_context import Context, under_all_names
from dfs.gateway.s3.times import seconds_of

# Keys that say who the caller is, or where. A policy for everybody that tests one of them is not
# public.
_PINS = frozenset(
    f"aws:{name}"
    for name in (
        "principalorgid",
        "principalorgpaths",
        "sourceaccount",
        "sourcearn",
        "sourceip",
        "sourceorgid",
        "sourcevpc",
        "sourcevpce",
        "userid",
    )
)
_PINNING = ("StringEquals", "StringEqualsIgnoreCase", "StringLike", "ArnEquals", "ArnLike")
_NUMBER = re.compile(r"[-+]?[0-9]{1,99}(\.[0-9]{0,99})?(e[-+]?[0-9]{1,2})?", re.IGNORECASE)
_WIDEST = {4: 8, 6: 32}  # larger networks count as everywhere: IP version -> shortest prefix


def hold(condition: Any, context: Context, *, denies: bool = False) -> bool:
    """Whether all conditions are fulfilled.

    A user's former names match only where a match takes a right away: in the plain tests of a
    statement that `denies`, and in the negated ones of another.
    """
    contexts, combined = under_all_names(context), any if denies else all
    return all(
        combined(
            _holds(operator, key, items(wanted), one)
            for one in (contexts if denies != ("Not" in operator) else [context])
        )
        for operator, keys in condition.items()
        for key, wanted in keys.items()
    )


def asks_for(policy: Mapping[str, Any], keys: frozenset[str]) -> bool:
    """Whether a condition of the policy tests one of these keys (in lower case)."""
    return any(
        key.lower() in keys
        for statement in items(policy.get("Statement"))
        for asked in statement.get("Condition", {}).values()
        for key in asked
    )


def are_narrow(condition: Any) -> bool:
    """Whether a condition restricts who the caller is, or where, by Amazon's definition."""
    return any(
        key.lower() in _PINS
        and items(wanted)
        and all(_is_fixed(operator, w) for w in items(wanted))
        for operator, keys in condition.items()
        for key, wanted in keys.items()
    )


def _is_fixed(operator: str, wanted: Any) -> bool:
    operator = operator.removeprefix("ForAnyValue:")
    if operator != "IpAddress":
        return operator in _PINNING and not re.search(r"[*?]|\$\{", str(wanted))
    try:
        network = ipaddress.ip_network(wanted, strict=False)
    except ValueError:
        return False
    return network.prefixlen >= _WIDEST[network.version]


def _plain_operator(operator: str) -> str:
    operator = operator.removesuffix("IfExists")
    return operator.removeprefix("ForAnyValue:").removeprefix("ForAllValues:")


def _holds(operator: str, key: str, wanted: list[Any], context: Context) -> bool:
    plain, found = _plain_operator(operator), context.get(key.lower(), ())
    texts = [str(one).lower() if isinstance(one, bool) else str(one) for one in wanted]
    if plain == "Null":
        return str(not found).lower() in map(str.lower, texts)
    if not found and operator.endswith("IfExists"):
        return True
    negates = "Not" in plain
    each = (
        (all if negates else any)(_compares(plain, value, one, context) for one in texts)
        for value in found
    )
    needs_all = operator.startswith("ForAllValues:") or (negates and ":" not in operator)
    return all(each) if needs_all else any(each)


def _compares(operator: str, found: str, wanted: str, context: Context) -> bool:
    if not variables.has_any(wanted):
        return OPERATORS[operator](found, wanted)
    negates = "Not" in operator
    if operator.endswith("Like") or operator.startswith("Arn"):
        return is_like(found, wanted, context) != negates
    text = variables.expanded(wanted, context, is_pattern=False)
    return negates if text is None else OPERATORS[operator](found, text)


def is_like(text: str, pattern: str, context: Context) -> bool:
    """Whether the text matches a pattern that may have variables."""
    if not variables.has_any(pattern):
        return matches(pattern, text)
    expanded = variables.expanded(pattern, context, is_pattern=True)
    return expanded is not None and matches(expanded, variables.literal(text))


def _number(compare: Callable[[float, float], bool]) -> Callable[[str, str], bool]:
    def test(found: str, wanted: str) -> bool:
        numbers = [float(text) for text in (found, wanted) if _NUMBER.fullmatch(text)]
        return len(numbers) == 2 and compare(*numbers)

    return test


def _date(compare: Callable[[float, float], bool]) -> Callable[[str, str], bool]:
    def test(found: str, wanted: str) -> bool:
        at_s, wanted_s = _seconds(found), _seconds(wanted)
        return at_s is not None and wanted_s is not None and compare(at_s, wanted_s)

    return test


def _seconds(text: str) -> float | None:
    return float(text) if _NUMBER.fullmatch(text) else seconds_of(text)


def _is_address(found: str, wanted: str) -> bool:
    try:
        return ipaddress.ip_address(found) in ipaddress.ip_network(wanted, strict=False)
    except ValueError:
        return False


OPERATORS: dict[str, Callable[[str, str], bool]] = {
    "StringEquals": lambda found, wanted: found == wanted,
    "StringNotEquals": lambda found, wanted: found != wanted,
    "StringEqualsIgnoreCase": lambda found, wanted: found.lower() == wanted.lower(),
    "StringNotEqualsIgnoreCase": lambda found, wanted: found.lower() != wanted.lower(),
    "StringLike": lambda found, wanted: matches(wanted, found),
    "StringNotLike": lambda found, wanted: not matches(wanted, found),
    "ArnEquals": lambda found, wanted: matches(wanted, found),
    "ArnLike": lambda found, wanted: matches(wanted, found),
    "ArnNotEquals": lambda found, wanted: not matches(wanted, found),
    "ArnNotLike": lambda found, wanted: not matches(wanted, found),
    "NumericEquals": _number(lambda a, b: a == b),
    "NumericNotEquals": _number(lambda a, b: a != b),
    "NumericLessThan": _number(lambda a, b: a < b),
    "NumericLessThanEquals": _number(lambda a, b: a <= b),
    "NumericGreaterThan": _number(lambda a, b: a > b),
    "NumericGreaterThanEquals": _number(lambda a, b: a >= b),
    "DateEquals": _date(lambda a, b: a == b),
    "DateNotEquals": _date(lambda a, b: a != b),
    "DateLessThan": _date(lambda a, b: a < b),
    "DateLessThanEquals": _date(lambda a, b: a <= b),
    "DateGreaterThan": _date(lambda a, b: a > b),
    "DateGreaterThanEquals": _date(lambda a, b: a >= b),
    "Bool": lambda found, wanted: found == wanted.lower(),
    "IpAddress": _is_address,
    "NotIpAddress": lambda found, wanted: not _is_address(found, wanted),
    "Null": lambda _, __: True,
}


def items(value: Any) -> list[Any]:
    """A value that may be missing, single or a list, as a list."""
    if value is None:
        return []
    return value if isinstance(value, list) else [value]


def _compiled(pattern: str, fold: bool) -> re.Pattern[str]:
    first, *rest = (
        "".join("." if c == "?" else re.escape(c) for c in p) for p in pattern.split("*")
    )
    # The first match of a part is as good as any later one, so nothing is tried twice.
    middle = "".join(f"(?>.*?{part})" for part in rest[:-1])
    last = f".*{rest[-1]}" if rest else ""
    return re.compile(first + middle + last, re.DOTALL | (re.IGNORECASE if fold else 0))


_pattern = lru_cache(maxsize=4096)(_compiled)
_long_pattern = lru_cache(maxsize=16)(_compiled)


def matches(pattern: str, text: str, *, fold: bool = False) -> bool:
    """Whether the text matches a pattern with * and ?. With `fold` the case does not count."""
    compiled = _pattern if len(pattern) <= 256 else _long_pattern  # the caches stay small
    return compiled(pattern, fold).fullmatch(text) is not None
