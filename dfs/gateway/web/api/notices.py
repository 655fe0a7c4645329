"""The calls for one's notices. A token for one folder gets none: they name other files."""

import errno
from datetime import datetime
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from dfs.errors import os_failure
from dfs.gateway.accounts.notices import Inbox, Kind
from dfs.gateway.web.api.schemas import time_of
from dfs.gateway.web.call import API, Call, Route


class Notice(Struct):
    """`title` says what has happened, and `text` is the start of a comment or a message."""

    kind: Literal[Kind, "alert"]
    title: str
    text: str
    file_id: str
    when: datetime
    is_new: bool


class Notices(Struct):
    """The latest notices, the newest first."""

    notices: list[Notice]


async def _inbox(call: Call) -> Inbox:
    return (
        Inbox() if call.principal.top else await call.parts.notices.of(call.principal.account.uid)
    )


async def _shown(call: Call, inbox: Inbox) -> Notices:
    return Notices(
        [
            Notice(
                "alert" if one.alert else one.kind,
                one.sentence,
                one.text,
                str(inode),
                time_of(one.time_ns),
                one.time_ns > inbox.seen_ns,
            )
            for one in inbox.notices
            for inode in [await call.parts.notices.inode_of(one)]
        ]
    )


async def listed(call: Call) -> Notices:
    return await _shown(call, await _inbox(call))


async def see(call: Call) -> Notices:
    if not call.principal.may_change:
        raise os_failure(errno.EACCES)
    inbox, name = await _inbox(call), str(call.principal.account.uid)
    if inbox.notices and (seen_ns := inbox.notices[0].time_ns) > inbox.seen_ns:
        await call.parts.notices.inboxes.change(name, lambda old: replace(old, seen_ns=seen_ns))
    return await _shown(call, inbox)


ROUTES = (
    Route("GET", f"{API}/notices", listed, "Your notices", Notices),
    Route("POST", f"{API}/notices/seen", see, "Your notices, which then count as seen", Notices),
)
