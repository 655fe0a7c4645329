"""Gives a shard the settings of shard 0: storage classes, snapshots, roles and the audit trail.

Commands write these to every shard. This is for a new shard, and for one that has missed a change.
It can be repeated. `dfs.rules.namespace.shared_settings` says what has to be alike.
"""

from msgspec.structs import replace

from dfs.admin import audit_settings
from dfs.client import Client, classes, snapshots
from dfs.client.shards.clients import naming_shard
from dfs.errors import Code, Failure
from dfs.messages.classes import NEVER, StorageClass
from dfs.messages.common import ROOT
from dfs.messages.credentials import (
    CreateCredential,
    CredentialList,
    CredentialRecord,
    CredentialState,
    LimitCredential,
    ListCredentials,
    RevokeCredential,
)
from dfs.rules.namespace.shared_settings import class_terms


async def copy(home: Client, other: Client) -> None:
    """Raises Failure, for example if the other's chunkservers lack the key of a class."""
    is_mirror = any(one.shared.sessions.serves_until_ns for one in (home, other))
    with naming_shard(other):
        if not is_mirror:  # each of its shards follows the classes of its source
            await _copy_classes(home, other)
        await snapshots.copy_settings(home, other)
        await _copy_roles(home, other)
        await audit_settings.copy(home, other)
    if not is_mirror:
        await _copy_classes(other, home, only_missing=True)  # no class can be removed


async def _copy_classes(source: Client, target: Client, *, only_missing: bool = False) -> None:
    theirs = (await classes.listed(source)).classes
    names = {one.number: one.name.lower() for one in theirs}
    own = {one.name.lower(): one for one in (await classes.listed(target)).classes}
    missing = [one for one in theirs if one.name.lower() not in own]
    for one in missing:  # without `then`, which may be missing, too
        alone = replace(one, then=NEVER, idle_s=0, returns=None)
        own[one.name.lower()] = await _create(target, alone)
    for one in missing if only_missing else theirs:
        old = own[one.name.lower()]
        if class_terms(one, theirs) != class_terms(old, tuple(own.values())):
            then = own[names[one.then]].number if one.then in names else NEVER
            form = (0, 0, "") if one.bucket else (old.k, old.m, old.tier)
            wanted = replace(one, then=then, k=form[0], m=form[1], tier=form[2])
            await classes.define(target, wanted, ROOT, creates=False, force=True)


async def _create(client: Client, one: StorageClass) -> StorageClass:
    """The class gets its code and tier if this shard's chunkservers can carry them."""
    try:
        made = await classes.define(client, one, ROOT, creates=True, force=True)
    except Failure as failure:
        if failure.code is not Code.CONFIG or not (one.k or one.tier):
            raise
        return await _create(client, replace(one, tier="") if one.tier else replace(one, k=0, m=0))
    return made.storage_class


async def _copy_roles(home: Client, other: Client) -> None:
    """A credential that either shard has revoked is never made again."""
    wanted, own = await _roles(home), await _roles(other)
    for name, record in own.items():
        theirs = wanted.get(name)
        is_same = theirs is not None and theirs.credential == record.credential
        if _is_valid(record) and not (theirs and is_same and _is_valid(theirs)):
            await other.cluster_call(RevokeCredential(name), may_last=True)
    for name, record in wanted.items():
        old = own.get(name)
        if old is None or old.credential != record.credential:
            if record.is_active:
                made = CreateCredential(record.credential, record.verifier, record.limits)
                await other.cluster_call(made)
        elif _is_valid(record) and not _is_valid(old):
            await home.cluster_call(RevokeCredential(name), may_last=True)
        elif _is_valid(record) and old.limits != record.limits:
            await other.cluster_call(LimitCredential(name, record.limits))


async def _roles(client: Client) -> dict[str, CredentialRecord]:
    found = await client.cluster_call(ListCredentials(), CredentialList)
    return {one.credential.name: one for one in found.records if not one.credential.volume}


def _is_valid(record: CredentialRecord) -> bool:
    return record.state is not CredentialState.REVOKED
