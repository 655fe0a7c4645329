"""A session that the leader opens like any client, for files that it reads and writes itself."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from dfs import config
from dfs.client import Client, open_client
from master.shared import Shared


@asynccontextmanager
async def open_own_client(shared: Shared, purpose: str, patience_s: float) -> AsyncIterator[Client]:
    """Its losses are no warnings: the state has what its work needs to be repeated."""
    own, masters = shared.config, tuple(shared.raft.members().values())
    limits = config.ClientLimits(retry_for_s=patience_s, close_timeout_s=1.0)
    settings = config.Client(
        own.cluster, own.key_file, masters, own.rpc, limits, encrypt=own.encrypt, shard=own.shard
    )
    async with open_client(shared.env, settings, f"{purpose}, {shared.env.name}") as client:
        client.loss_level = logging.DEBUG
        client.use.counts = False
        yield client
