"""Public names that dfs no longer uses. `dfs.aliases` leads older programs to them.

Nothing else imports this module.
"""

from __future__ import annotations

import re
from typing import Any

from dfs.files.inheritance import take_after
from dfs.files.user_files import Files
from dfs.messages.common import Attributes

AWAY_EPOCHS = 1 << 32
CAPABILITY = b"security.capability"
PAGES_S = 0.1
UMASK = 0o022


async def inherit(session: Any, new: Attributes, old: Attributes, *, access: bool) -> None:
    """Give a new file the attributes of the one that it replaces: see `take_after`."""
    if access:
        await take_after(Files(session.env, session.client, session.caller), new, old)


# -- `dfs.s3.ready_answers`. The S3 gateway has no response cache, so every look-up is a miss.

KEPT, FORMS, HEAD_MAX_BYTES, HEADERS_MAX, DEPTH_MAX = 10_000, 1000, 2048, 32, 16


def not_cached(*_arguments: object, **_keywords: object) -> None:
    """Report a cache miss. The caller then takes the general path."""


class ReadyAnswers:
    """A response cache that stays empty."""

    __init__ = find = meet = not_cached


class CacheEntry:
    """The type of that cache's entries, of which there are none."""

    def _refuse(self, *_arguments: object, **_keywords: object) -> None:
        raise NotImplementedError("the S3 gateway caches no responses: call Gateway.answer")

    __init__ = is_signed = requested = place = begin = _refuse


async def answer_at_once(connection: Any, *buffers: bytes) -> None:
    """Answer the request that `Connection.heard` returned, if it has no body."""
    connection.pending = b""
    await connection.send(*buffers)


def client_in_head(proxies: Any, arrival: Any, head: bytes) -> Any:
    """Return the client's address for the access log, from the unparsed head of a request."""
    values = b",".join(re.findall(rb"(?i)\r\nx-forwarded-for:([^\r]*)", head))
    return proxies.requested(arrival, {"x-forwarded-for": values.decode("latin-1")}).shown
