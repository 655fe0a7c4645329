"""Public names that dfs no longer uses. `dfs.aliases` leads older programs to them.

Nothing else imports this module.
"""

from __future__ import annotations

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
