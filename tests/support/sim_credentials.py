"""Volumes, credentials and limited clients on a simulated cluster."""

from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from pathlib import Path
from typing import Any

from dfs import config
from dfs.admin.credentials import new_number, new_secret, verifier_of
from dfs.client import Client, open_client
from dfs.messages.common import ROOT
from dfs.messages.credentials import CreateCredential, Credential, RateLimits, Role
from dfs.messages.operations import MakeDirectory, QuotaState, SetQuota
from dfs.messages.volumes import SetVolume, VolumeStep
from tests.simulation.cluster import SimCluster


async def make_volume(admin: Client, name: bytes, mode: int = 0o777) -> int:
    """Make an empty volume without limits in the root directory. Returns its inode."""
    made = await admin.perform(MakeDirectory(admin.root_inode, name, mode, ROOT))
    await admin.perform(SetQuota(made.inode, 0, 0, QuotaState.IN_FORCE, ROOT))
    for step in (VolumeStep.BEGIN, VolumeStep.FINISH):
        await admin.cluster_call(SetVolume(made.inode, step))
    return made.inode


async def make_credential(
    cluster: SimCluster,
    admin: Client,
    name: str,
    volume: int = 0,
    *,
    role: Role = Role.VOLUME,
    limits: RateLimits | None = None,
    **rights: Any,
) -> Credential:
    """Create a credential and its key file. `rights` are fields of `Credential`."""
    random = admin.shared.env.random
    credential = Credential(name, new_number(random), role, volume, **rights)
    secret = new_secret(random, name, volume)
    await admin.cluster_call(
        CreateCredential(credential, verifier_of(secret), limits or RateLimits())
    )
    key_file(cluster, name).write_bytes(secret)
    return credential


def key_file(cluster: SimCluster, name: str) -> Path:
    return Path(limited_config(cluster, name).key_file)


def limited_config(cluster: SimCluster, name: str) -> config.Client:
    usual = cluster.client_config()
    return replace(usual, key_file=f"{usual.key_file}.{name}")


def limited_client(
    cluster: SimCluster, name: str, node: str = "", **options: Any
) -> AbstractAsyncContextManager[Client]:
    """Open a client with the credential of that name. `options` are those of `open_client`."""
    node = node or name
    options.setdefault("sync", cluster.knobs.sync)
    return open_client(cluster.world.env(node), limited_config(cluster, name), node, **options)
