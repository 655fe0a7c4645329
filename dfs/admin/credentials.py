"""Makes, lists and revokes credentials, for the command line and the administrators' pages.

A secret is drawn here, and never sent to a server.
"""

import errno
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from msgspec.structs import asdict

from dfs.admin.formatting import counted, human_bytes
from dfs.admin.operator import Operator
from dfs.admin.quota_trees import all_quotas
from dfs.client import Client
from dfs.client.shards import moves
from dfs.client.shards.clients import with_each
from dfs.client.tree import Tree
from dfs.config.key_file import credential_line
from dfs.errors import Code, Failure, ignoring
from dfs.messages.common import ROOT
from dfs.messages.credentials import (
    Credential,
    CredentialList,
    CredentialRecord,
    CredentialState,
    ListCredentials,
    RateLimits,
    RevokeCredential,
    Verifier,
)
from dfs.net.rpc import credential_proofs
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime.env import Random


def new_number(random: Random) -> int:
    return int.from_bytes(random.token(8)) >> 1 or 1


def new_secret(random: Random, name: str, volume: int = 0, masters: Sequence[str] = ()) -> bytes:
    """Return the line of a new credential's key file. `masters`: those of another shard than 0."""
    return credential_line(name, random.token(credential_proofs.KEY_BYTES), volume, masters)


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
            "shard": shard_of(credential.volume) if credential.volume else None,
            "read_only": credential.read_only,
            "root_squash": credential.root_squash,
            "user": self.user or None,
            "sessions": self.sessions,
            **asdict(self.record.limits),
        }


def limits_text(limits: RateLimits, size: Callable[[int], str] = human_bytes) -> str:
    words = []
    if limits.requests_per_s:
        words.append(f"{limits.requests_per_s} requests/s")
    if limits.bytes_per_s:
        words.append(f"{size(limits.bytes_per_s)}/s")
    return ", ".join((*words, counted(limits.connections, "connection")))


async def listed(
    session: Operator, on_failure: Callable[[Failure], None] | None = None
) -> list[Listed]:
    """Return the credentials of all shards. A role is listed once for each state that it has."""
    answers = [await _of_shard(shard) for shard in await session.client.clients(on_failure)]
    paths, found = await volume_paths(session), dict[object, Listed]()
    for answer in answers:
        for record in answer.records:
            inode, same = record.credential.volume, (record.credential, record.state)
            volume = paths.get(inode, "(a removed volume)") if inode else ""
            sessions = answer.sessions.get(record.credential.name, 0)
            found.setdefault(same, Listed(record, volume, sessions))
    return sorted(found.values(), key=lambda one: one.name)


async def _of_shard(client: Client) -> CredentialList:
    return await client.cluster_call(ListCredentials(), CredentialList)


async def holders(clients: Sequence[Client], name: str) -> dict[Client, CredentialRecord]:
    """Return what each of these shards has under that name: a role is in all, a volume's in one."""
    found = [(shard, record) for shard in clients for record in (await _of_shard(shard)).records]
    return {shard: record for shard, record in found if record.credential.name == name}


async def in_use(client: Client, name: str) -> list[Client]:
    """Return the shards that have a credential of that name which is not revoked.

    Without any it is the first shard, whose leader then says what is wrong with the name.
    """
    clients = await client.clients()
    found = await holders(clients, name) if len(clients) > 1 else {}
    return [shard for shard, record in found.items() if _is_valid(record)] or clients[:1]


async def is_of_old_copy(router: Client, shard: Client, name: str) -> bool:
    """Whether a move has replaced that shard's credential, which an older dump has brought back."""
    record = (await holders([shard], name)).get(shard)
    if record is None or record.state is not CredentialState.SUSPENDED:
        return False
    volume, tree = record.credential.volume, Tree(shard, ROOT)
    for move in await moves.listed(router) if volume else ():
        is_finished = move.is_decided and not move.is_unfinished
        if is_finished and shard_of(move.source) == shard.shard:
            with ignoring(errno.ENOENT):
                if await tree.is_within(volume, move.source):
                    return True
    return False


def _is_valid(record: CredentialRecord) -> bool:
    return record.state is not CredentialState.REVOKED


async def shards_for(client: Client, credential: Credential) -> list[Client]:
    """Return the shards that get a new credential. Raises EEXIST if another has its name."""
    if len(client.shards) == 1:
        return await client.clients()
    clients = await client.clients((lambda _: None) if credential.volume else None)
    if any(map(_is_valid, (await holders(clients, credential.name)).values())):
        text = f"the credential {credential.name!r} exists: choose another name, or revoke it"
        raise Failure(Code.ERRNO, text, errno=errno.EEXIST)
    return [await client.client_of(credential.volume)] if credential.volume else clients


async def volume_paths(session: Operator) -> dict[int, str]:
    """Return the paths of directories with a quota by inode. A role may not know any."""
    if session.client.shared.sessions.credential is not None:
        return {}
    quotas = await all_quotas(session, lambda _: None)  # a silent shard has shown no credential
    return {one.inode: one.path.decode(errors="backslashreplace") for one in quotas}


async def revoke(session: Operator, name: str) -> None:
    """Return when no server accepts the credential any more.

    A shard that does not answer keeps no other from revoking it. Its failure is raised afterwards,
    unless the credential was that of another shard's volume.
    """
    silent: list[Failure] = []
    clients = await session.client.clients(silent.append)
    found = await holders(clients, name) if len(session.client.shards) > 1 else {}
    revoke_in = partial(Client.cluster_call, message=RevokeCredential(name), may_last=True)
    await with_each(list(found) or ([] if silent else clients[:1]), revoke_in)
    if silent and not any(one.credential.volume and _is_valid(one) for one in found.values()):
        text = f"{name} may still be valid there: repeat this command"
        raise Failure(silent[0].code, f"{silent[0].message}; {text}")
