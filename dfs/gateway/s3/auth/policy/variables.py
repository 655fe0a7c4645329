"""Policy variables, such as `${aws:username}` and `${aws:username, 'guest'}`.

As in IAM, a variable's value is never a wildcard, and a text with a variable that has no value
matches nothing. `${*}`, `${?}` and `${$}` stand for these characters.
"""

import re

from dfs.gateway.s3.auth.policy_context import Context

VARIABLE = re.compile(r"\$\{(?P<key>[^{},']++)(?:,\s*+'(?P<default>[^']*+)'\s*+)?\}")
CHARACTERS = ("*", "?", "$")
# Neither a request nor a policy can contain these lone surrogates.
_WITHOUT_WILDCARDS = str.maketrans("*?", "\ud800\ud801")


def has_any(text: str) -> bool:
    return "${" in text


def literal(text: str) -> str:
    """The form in which a text is compared with the result of `expanded` for a pattern."""
    return text.translate(_WITHOUT_WILDCARDS)


def expanded(text: str, context: Context, *, is_pattern: bool) -> str | None:
    """None if a variable has no value."""
    parts, end = [], 0
    for found in VARIABLE.finditer(text):
        key = found["key"].strip().lower()
        value = key if key in CHARACTERS else next(iter(context.get(key, ())), found["default"])
        if value is None:
            return None
        parts += [text[end : found.start()], literal(value) if is_pattern else value]
        end = found.end()
    return "".join([*parts, text[end:]])
