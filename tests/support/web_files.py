"""Files, folders, ACLs and quotas in tests of the web gateway."""

from urllib.parse import quote

from dfs.messages.common import ROOT
from dfs.messages.operations import QuotaState, SetQuota
from dfs.messages.volumes import SetVolume, VolumeStep
from dfs.rules.namespace import acls
from tests.gateway.web.site import ANN, Site, User

LONG = bytes(range(256)) * 1200


async def id_at(user: User, path: str) -> str:
    return str((await user.good("GET", f"files?path={quote(path)}"))["file_id"])


async def names_in(site: Site, folder: str) -> list[bytes]:
    """All names as a mount sees them, the hidden ones too."""
    return [one.name for one in (await site.mount.entries_after(int(folder), b"", 100, b""))[0]]


async def refusal(user: User, method: str, target: str, body: object = b"", **told: str) -> str:
    answer = await user.ask(method, target, body, **told)
    assert answer.json["help"], answer
    return f"{answer.status} {answer.json['code']}"


async def with_quota(site: Site, path: str) -> str:
    folder = await site.folder(ANN, path)
    await site.mount.perform(SetQuota(int(folder), 1000, 0, int(QuotaState.IN_FORCE), ROOT))
    return folder


async def as_volume(site: Site, path: str) -> str:
    """A new folder into which a move has to copy."""
    folder = await with_quota(site, path)
    await site.mount.cluster_call(SetVolume(int(folder), VolumeStep.BEGIN))
    return folder


def acl(*entries: tuple[int, int, int]) -> bytes:
    """An ACL that gives the owner all, and has these entries of tag, permissions and id."""
    base = [(acls.OWNER, 7, 2**32 - 1), (acls.MASK, 7, 2**32 - 1)]
    return acls.pack([acls.AclEntry(*entry) for entry in sorted([*base, *entries])])


TEAM = acl((acls.GROUP_OWNER, 0, 2**32 - 1), (acls.GROUP, 7, 2000), (acls.OTHERS, 0, 2**32 - 1))
