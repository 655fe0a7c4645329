"""Shares of files and folders: one document for each, at `shares/ID`.

That document is authoritative. `share-lists/KEY` has the ids of what a person has given
(`from-UID`), or what a person (`to-UID`) or a group (`group-GID`) has received. An id is listed
before its document is written, and it counts only while that exists.

A link's token has 128 random bits. Its SHA-256 is stored, and the token itself only encrypted with
the cluster's key, which no dump has. The link's id is the start of that digest, so logs may have
it. The digest of a link that takes uploads begins with `UPLOADS`, and that of a link with a
download limit ends with `_LIMITED`. While `settings/links` says `false`, no link counts.

A share that was made with a token ends with that token.
"""

import errno
import hmac
from collections.abc import AsyncIterator
from typing import Any, Literal

import msgspec

from dfs.client import Client, services
from dfs.daemon import memory_budget
from dfs.errors import ignoring
from dfs.files.documents import Documents
from dfs.files.records.catalogue import share_keys
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.accounts.link_terms import LinkTerms, Terms
from dfs.gateway.accounts.tokens import Tokens, digest_of
from dfs.gateway.common.cache_limit import CacheLimits
from dfs.gateway.common.steady_time import SteadyTime
from dfs.runtime import Env

UPLOADS = "uploads-"
_LIMITED = "-limited"
ID_BYTES = 8
TOKEN_BYTES = 16
GIVEN_MAX = 1000  # shares of one person
SHARE_BYTES = 5000  # of memory, with the longest message


Permission = Literal["view", "comment", "edit", "upload"]


class Uploaded(msgspec.Struct, frozen=True):
    """What has arrived through a link, at `link-uploads/ID`."""

    files: int = 0
    bytes: int = 0


class Share(msgspec.Struct, frozen=True, omit_defaults=True):
    """A share with a `user`, a `group`, or whoever has the token with that `digest`.

    It follows the file with that `identity` (`dfs.files.identities`). `inode` and `name`, in hex,
    are as they were last stored, and only a file has a `folder`. `token` is the digest of the token
    with which it was made.

    A share from before 0.10.0 has no identity until
    `dfs.gateway.web.sharing.shared_file_replacement` has given it one. Its file belonged to
    `owner`, and `has_name` says whether `inode` had the name at `seen_ns`.
    """

    id: str
    maker: int
    inode: int
    folder: int = 0
    name: str = ""
    user: int | None = None
    group: int | None = None
    digest: str = ""
    password: str = ""  # a hash
    may_change: bool = False
    expires_ns: int = 0
    message: str = ""
    owner: int = 0
    seen_ns: int = 0
    has_name: bool = True
    token: str = ""
    may_comment: bool = False
    sealed: str = ""  # a link's token, encrypted
    files_max: int = 0  # the limits of a link that takes uploads
    bytes_max: int = 0
    identity: int = 0
    since_ns: int = 0  # when it got its present terms; 0: when the document was written

    @property
    def permission(self) -> Permission:
        if self.digest.startswith(UPLOADS):
            return "upload"
        return "edit" if self.may_change else "comment" if self.may_comment else "view"

    @property
    def lists(self) -> list[str]:
        """The keys of the lists that have it."""
        return share_keys(msgspec.structs.asdict(self))


class Shares:
    """All shares. Those that have ended are not returned."""

    def __init__(self, env: Env, client: Client, kind: str = "share") -> None:
        self._client = client
        self._env = env
        self.documents = Documents(env, client, Share, f"{kind}s")
        self._lists = Documents(env, client, tuple[str, ...], f"{kind}-lists")
        self.uploaded = Documents(env, client, Uploaded, "link-uploads")
        self.terms = LinkTerms(env, client, self.find)
        self._cache_limits = CacheLimits(env, client)
        self._settings = Documents(env, client, bool, "settings")
        self.tokens = Tokens(env, client)

    async def allows_links(self) -> bool:
        return await self._settings.read("links") is not False

    async def set_links(self, *, allowed: bool) -> None:
        """Allow or forbid public links. Forbidden ones work again once they are allowed."""
        if allowed:
            await self._settings.remove("links")
        else:
            await self._settings.add("links", False)

    def new_id(self) -> str:
        return self._env.random.token(ID_BYTES).hex()

    def as_link(self, share: Share) -> tuple[Share, str]:
        """Return the share as a new link, and the link's token."""
        token = self._env.random.token(TOKEN_BYTES).hex()
        digest = digest_of(token)
        id, key = digest[: 2 * ID_BYTES], services.cluster_keys(self._client)[0]
        fields = {"digest": UPLOADS * bool(share.files_max) + digest}
        return msgspec.structs.replace(
            share, id=id, sealed=_masked(token, key, id), **fields
        ), token

    def token_of(self, link: Share) -> str:
        """Return a link's token; "" if it was made before 0.9.0, or with a key that is gone."""
        found = (_masked(link.sealed, key, link.id) for key in services.cluster_keys(self._client))
        return next((one for one in found if one and _bare_digest(link) == digest_of(one)), "")

    async def add(self, share: Share) -> None:
        await self.add_to_lists(share)
        await self.documents.add(share.id, share)

    async def remove(self, share: Share) -> None:
        if share.digest:
            with ignoring(errno.EIO):  # a damaged record does not keep a link from ending
                await self._note_cache_time(share, 0)
        await self.documents.remove(share.id)
        if share.files_max:
            await self.uploaded.remove(share.id)
        if share.digest:
            await self.terms.documents.remove(share.id)
        for key in self._lists_of(share):
            await self.remove_from_list(key, share.id)

    def _lists_of(self, share: Share) -> list[str]:
        return share.lists

    async def add_to_lists(self, share: Share) -> None:
        for key in self._lists_of(share):
            await self._lists.put(key, lambda ids: tuple(dict.fromkeys((*(ids or ()), share.id))))

    async def remove_from_list(self, key: str, id: str) -> None:
        await self._lists.change(key, lambda ids: tuple(one for one in ids if one != id))

    async def set(self, id: str, /, **fields: Any) -> Share | None:
        """Change fields of a share. Returns None if it has ended."""
        fields["since_ns"] = 0
        return await self.documents.change(id, lambda old: msgspec.structs.replace(old, **fields))

    async def add_link(self, link: Share, **fields: int) -> None:
        """Store the terms first, so that a failure leaves no link without its limits."""
        if fields:
            await self.terms.set(link.id, **fields)
        if fields.get("max_downloads"):
            link = msgspec.structs.replace(link, digest=link.digest + _LIMITED)
        await self.add(link)

    async def terms_in_force(self, link: Share) -> Terms | None:
        """Returns None if the terms of a limited link are missing, as during its removal."""
        default = None if link.digest.endswith(_LIMITED) else Terms()
        return await self.terms.documents.read(link.id) or default

    async def set_terms(self, link: Share, **fields: int) -> None:
        """Change a link's terms."""
        if "cache_s" in fields:
            await self._note_cache_time(link, fields["cache_s"])
        digest = link.digest.removesuffix(_LIMITED)
        if fields.get("max_downloads") and link.digest == digest:
            await self.set(link.id, digest=digest + _LIMITED)
        if fields:
            await self.terms.set(link.id, **fields)
        if fields.get("max_downloads") == 0 and link.digest != digest:
            await self.set(link.id, digest=digest)

    async def _note_cache_time(self, link: Share, new_s: int) -> None:
        old_s = (await self.terms.of(link.id)).cache_s
        # A file may have been replaced by the time of an erasure, so its folder stands for it.
        await self._cache_limits.note_shortened(link.folder or link.inode, old_s=old_s, new_s=new_s)

    async def terms_of(self, share: Share) -> Terms:
        return await self.terms.to_show(share.id) if share.digest else Terms()

    async def move(self, id: str, inode: int, folder: int, name: bytes, **more: int) -> None:
        """Note where a shared file is now, and `more` fields that have changed with that."""
        place = {"inode": inode, "folder": folder, "name": name.hex()}
        place |= {"seen_ns": self._client.now_ns(), "has_name": True, **more}
        await self.set(id, **place)

    async def update(self, share: Share, **fields: int) -> None:
        """Change a share, unless it has changed since it was read."""
        new = msgspec.structs.replace(share, **fields)
        await self.documents.change(share.id, lambda old: new if old == share else old)

    async def all(self) -> list[Share]:
        return [share async for share in self.each()]

    async def each(self) -> AsyncIterator[Share]:
        """Yield all shares, one at a time."""
        async for _, share in self.documents.each():
            if not await self._has_ended(share):
                yield share

    async def find(self, id: str) -> Share | None:
        share = await self.documents.read(id) if id.isalnum() else None
        return None if share is None or await self._has_ended(share) else share

    async def began_ns(self, share: Share) -> int:
        """Return since when the share has been as it is."""
        return share.since_ns or await self.documents.written_ns(share.id)

    async def of_link(self, token: str) -> Share | None:
        digest = digest_of(token)
        share = await self.find(digest[: 2 * ID_BYTES])
        is_right = share is not None and hmac.compare_digest(_bare_digest(share), digest)
        return share if is_right and await self.allows_links() else None

    async def given(self, uid: int) -> list[Share]:
        return await self.listed(f"from-{uid}")

    async def received(self, account: Account) -> list[Share]:
        """Return what others have shared with the person, or with one of their groups."""
        groups = dict.fromkeys((account.gid, *account.groups))
        keys = f"to-{account.uid}", *(f"group-{gid}" for gid in groups)
        found = [share for key in keys for share in await self.listed(key)]
        return [share for share in found if share.maker != account.uid]

    async def tidy(self, uid: int) -> None:
        """Remove those of the person's shares that have ended, unless only by a clock jump."""
        time = SteadyTime(self._client)
        for id in await self._lists.read(f"from-{uid}") or ():
            share = await self.documents.read(id)
            if share is not None and await self._has_ended_for_good(share, time):
                await self.remove(share)

    async def _has_ended_for_good(self, share: Share, time: SteadyTime) -> bool:
        tokens = await self.tokens.line(share.token)
        if share.token and not tokens:
            return True
        expiries = [share.expires_ns, *(token.expires_ns for token in tokens.values())]
        first_ns = min((one for one in expiries if one > 0), default=None)
        return first_ns is not None and await time.has_passed(first_ns)

    async def remove_expired(self, before_ns: int) -> None:
        """Remove all shares that expired before that time, or whose token is gone."""
        async for _, share in self.documents.each():
            has_lost_token = share.token and not await self.tokens.line(share.token)
            if has_lost_token or 0 < share.expires_ns < before_ns:
                await self.remove(share)

    async def remove_empty_lists(self) -> None:
        async for key, ids in self._lists.each():
            if not ids:
                await self._lists.remove_if(key, lambda found: not found)

    async def end_all(self, uid: int) -> None:
        """Remove the shares that the person has made, or has received by name."""
        for key in (f"from-{uid}", f"to-{uid}"):
            for share in await self.listed(key):
                await self.remove(share)

    async def listed(self, key: str) -> list[Share]:
        ids = await self._lists.read(key) or ()
        memory_budget.keep(key, len(ids) * SHARE_BYTES)
        found = [await self.find(id) for id in ids]
        return [share for share in found if share is not None]

    async def _has_ended(self, share: Share) -> bool:
        if share.token and await self.tokens.by_digest(share.token) is None:
            return True
        return 0 < share.expires_ns <= self._env.clock.wall_ns()


def _bare_digest(link: Share) -> str:
    return link.digest.removeprefix(UPLOADS).removesuffix(_LIMITED)


def _masked(token: str, key: bytes, id: str) -> str:
    """Encrypt or decrypt a token. Each link has a pad of its own."""
    pad = hmac.digest(key, f"dfs link {id}".encode(), "sha256")
    return bytes(a ^ b for a, b in zip(bytes.fromhex(token), pad, strict=False)).hex()
