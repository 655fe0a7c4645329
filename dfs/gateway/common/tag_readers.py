"""Who may read the S3 tags below a bucket's directory, if not all may who can read its files.

S3 gateways store their uids as a JSON array, in an extended attribute of that directory. Root, the
bucket's owner and the file's owner need no entry.
"""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from dfs.client import Client
from dfs.files.user_files import attribute_of
from dfs.gateway.common.ancestors import Ancestry
from dfs.messages.common import ROOT, Credentials

NAME = b"trusted.dfs.tag-readers"


def encode(uids: Iterable[int]) -> bytes:
    return msgspec.json.encode(sorted(uids))


async def among(client: Client, file: Ancestry, callers: list[Credentials]) -> list[Credentials]:
    """Return those of the callers who may read the file's tags."""
    for step in file[1:-1]:
        if stored := await attribute_of(client, step.attributes.inode, NAME, ROOT):
            uids = {0, step.attributes.uid, file[-1].attributes.uid}
            with suppress(msgspec.DecodeError):
                uids.update(msgspec.json.decode(stored, type=list[int]))
            callers = [one for one in callers if one.uid in uids]
    return callers
