"""Makes, lists and revokes credentials, for the command line and the administrators' pages.

A secret is drawn here, and never sent to a server.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import asdict

from dfs.admin.formatting import counted, human_bytes
from dfs.admin.operator import Operator
from dfs.admin.quota_trees import all_quotas
from dfs.config.key_file import credential_line
from dfs.errors import Code, ignoring
from dfs.messages.credentials import (
    CredentialList,
    CredentialRecord,
    ListCredentials,
    RateLimits,
    RevokeCredential,
    Verifier,
)
from dfs.rpc import credential_proofs
from dfs.runtime.env import Random


def new_number(random: Random) -> int:
    return int.from_bytes(random.token(8)) >> 1 or 1


def new_secret(random: Random, name: str, volume: int = 0) -> bytes:
    """Return the line of a new credential's key file."""
    return credential_line(name, random.token(credential_proofs.KEY_BYTES), volume)


def verifier_of(secret: bytes) -> Verifier:
    return Verifier(credential_proofs.shared_key(secret), credential_proofs.public_key(secret))


@dataclass(frozen=True)
class Listed:
    """A credential, the path of its volume or "", and its number of sessions."""

    record: CredentialRecord
    volume: str
    sessions: int

    @property
    def name(self) -> str:
        return self.record.credential.name

    @property
    def user(self) -> str:
        user = self.record.credential.user
        return "" if user is None else f"{user.uid}:" + ",".join(map(str, (user.gid, *user.groups)))

    @property
    def rights(self) -> str:
        credential = self.record.credential
        words = [self.volume or str(credential.role)]
        if credential.read_only:
            words.append("read-only")
        if credential.root_squash:
            words.append("root squashed")
        if self.user:
            words.append(f"user {self.user}")
        return ", ".join(words)

    @property
    def limits(self) -> str:
        return limits_text(self.record.limits)

    def as_dict(self) -> dict[str, object]:
        credential = self.record.credential
        return {
            "name": self.name,
            "state": self.record.state,
            "changed_ns": self.record.changed_ns,
            "role": credential.role,
            "volume": self.volume or None,
            "read_only": credential.read_only,
            "root_squash": credential.root_squash,
            "user": self.user or None,
            "sessions": self.sessions,
            **asdict(self.record.limits),
        }


def limits_text(limits: RateLimits) -> str:
    words = []
    if limits.requests_per_s:
        words.append(f"{limits.requests_per_s} requests/s")
    if limits.bytes_per_s:
        words.append(f"{human_bytes(limits.bytes_per_s)}/s")
    return ", ".join((*words, counted(limits.connections, "connection")))


async def listed(session: Operator) -> list[Listed]:
    answer = CredentialList((), {})
    with ignoring(Code.BAD_MESSAGE):  # an older leader has none
        answer = await session.client.cluster_call(ListCredentials())
    paths = await volume_paths(session)
    found = []
    for record in answer.records:
        inode = record.credential.volume
        volume = paths.get(inode, "(a removed volume)") if inode else ""
        found.append(Listed(record, volume, answer.sessions.get(record.credential.name, 0)))
    return found


async def volume_paths(session: Operator) -> dict[int, str]:
    """Return the paths of directories with a quota by inode. A role may not know any."""
    if session.client.shared.sessions.credential is not None:
        return {}
    return {
        one.inode: one.path.decode(errors="backslashreplace") for one in await all_quotas(session)
    }


async def revoke(session: Operator, name: str) -> None:
    """Return when no server accepts the credential any more."""
    await session.client.cluster_call(RevokeCredential(name), may_last=True)
