"""Issues a moved volume's credentials anew, with the same names, rights and limits.

A key file names its volume's root and shard, so the old one cannot open the copy. The new secret is
stored before the target's masters take it, and the old one is revoked last. A repeated command
replaces a new secret whose predecessor is not revoked yet.
"""

from collections.abc import Callable, Container

from msgspec.structs import replace

from dfs.admin import credentials
from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.messages.cluster import GetMasters
from dfs.messages.credentials import (
    CreateCredential,
    CredentialList,
    CredentialRecord,
    CredentialState,
    ListCredentials,
    RevokeCredential,
)
from dfs.volume_moves.sides import Side

# Stores the secret of the credential with that name durably.
KeepSecret = Callable[[str, bytes], None]


async def of_volumes(shard: Client, volumes: Container[int]) -> list[CredentialRecord]:
    """Return the credentials of these volumes that are not revoked."""
    found: CredentialList = await shard.cluster_call(ListCredentials(), CredentialList)
    valid = (one for one in found.records if one.state is not CredentialState.REVOKED)
    return [one for one in valid if one.credential.volume in volumes]


def must_be_issuable(records: list[CredentialRecord], keep: KeepSecret | None) -> None:
    if suspended := [one.credential.name for one in records if not one.is_active]:
        text = f"the credential {suspended[0]!r} is suspended: resume or revoke it first"
        raise Failure(Code.CONFIG, text)
    if records and keep is None:
        names = ", ".join(one.credential.name for one in records)
        text = f"the volume's credentials ({names}) get new key files: add --keys DIRECTORY"
        raise Failure(Code.CONFIG, text)


async def reissue(
    source: Side, target: Side, record: CredentialRecord, volume: int, keep: KeepSecret
) -> None:
    client, name = target.client, record.credential.name
    random = client.shared.env.random
    if any(one.credential.name == name for one in await of_volumes(client, (volume,))):
        await client.cluster_call(RevokeCredential(name), may_last=True)
    masters = (await client.cluster_call(GetMasters())).addresses if client.shard else ()
    secret = credentials.new_secret(random, name, volume, masters)
    keep(name, secret)
    new = replace(record.credential, number=credentials.new_number(random), volume=volume)
    await client.cluster_call(CreateCredential(new, credentials.verifier_of(secret), record.limits))
    await source.client.cluster_call(RevokeCredential(name), may_last=True)
