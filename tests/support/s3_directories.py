"""What the directories of a bucket allow on a mount."""

from dfs.messages.common import Attributes, Credentials
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may
from tests.gateway.s3.inside import USERS, Inside


async def directory(s: Inside, *names: bytes) -> Attributes:
    found = await s.client.attributes((await s.parts.buckets.find("bucket")).directory)
    for name in names:
        found = await s.client.lookup(found.inode, name)
    return found


def rights(found: Attributes) -> dict[str, str]:
    """What users but the owner and root may do there."""
    told = {"r": READ, "w": WRITE, "x": EXECUTE}
    return {
        user: "".join(c for c, want in told.items() if may(found, Credentials(uid, uid), want))
        for user, uid in USERS.items()
        if user in ("bob", "carol")
    }
