"""`open_client`: begins a client's session, and writes out what is left at its end."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from dfs import config as configuration
from dfs.client.client import Client
from dfs.client.replay.recovery import Recovery
from dfs.client.shards.credential_shard import for_credential
from dfs.config.key_file import Keyring, credential_volume
from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.net.rpc import Endpoint, Identity
from dfs.runtime import Env

log = logging.getLogger(__name__)


async def _begin(client: Client, given: configuration.Client, after_s: float | None) -> None:
    """If the masters of a credential's file are gone or read-only, say how to name others."""
    shared = client.shared
    if client.shard == given.shard:
        await shared.leader.begin(after_s)
        return
    remedy = f"to use the configuration's `masters`, add `shard = {client.shard}` there"
    try:
        await shared.leader.begin(after_s)
    except Failure as failure:
        if failure.code is Code.UNAUTHENTICATED:
            raise
        text = f"{failure.message}; the key file names these masters: {remedy}"
        raise Failure(failure.code, text, errno=failure.errno, detail=failure.detail) from None
    if shared.sessions.serves_until_ns:
        shared.sessions.other_cluster = f"the key file names a read-only mirror: {remedy}"
        log.warning("%s: %s", shared.env.name, shared.sessions.other_cluster)


@asynccontextmanager
async def open_client(
    env: Env,
    config: configuration.Client,
    description: str,
    *,
    sync: bool = True,
    hard: bool = False,
    writes_behind: bool = False,
    begin_after_s: float | None = None,
    follows_sizes: bool = False,
    kernel_caches: bool = False,
    replays: bool = False,
) -> AsyncIterator[Client]:
    """Open a session with the cluster and keep it; on exit flush everything and end the session.

    It reaches one shard, and refuses junctions. `dfs.client.shards.router` follows them.

    With `sync`, each change is committed before its call returns. Without it, the caller commits
    when it needs to, by `commit` or by fsync of a file. `writes_behind` is an older name for that.

    A `hard` client keeps written data while servers are unavailable, and fsync waits for them.
    Other clients give the data up after `limits.retry_for_s`.

    With `begin_after_s`, a client begins after that time although no master answers yet. Its calls
    then wait for the first answer, however long that takes.

    With `follows_sizes`, other clients announce new sizes of the files that are open here.

    `kernel_caches` is for mounts. Their kernel keeps what was read, so the client frees it early.

    `replays` is for mounts, too, and needs `hard`. Such a client waits for the masters without
    limit, and loses neither changes nor open files with its session (`dfs.client.replay`).

    `description` identifies the client to operators (host, pid, mount point). Raises Failure
    when no master can be reached or the key is wrong. Unclosed files are flushed at exit within
    `limits.close_timeout_s`, but their errors are only logged: close files before.
    """
    keyring = Keyring.load(config.key_file)
    given, config = config, for_credential(config, keyring.first)
    identity = Identity("client", 0, "", config.shard)
    endpoint = Endpoint(env, keyring, identity, config.rpc, config.encrypt, description)
    try:
        async with trio.open_nursery() as nursery:
            client = Client(env, config, endpoint, nursery, description)
            shared = client.shared
            shared.hard, shared.sync = hard, sync and not writes_behind
            shared.kernel_caches = kernel_caches
            shared.sessions.root_inode = credential_volume(keyring.first) or ROOT_INODE
            shared.leader.waits_for_landings = hard
            shared.sessions.follows_sizes = follows_sizes
            if replays:
                Recovery(client)
            if not hard:  # one attempt to reach a master may take longer than `retry_for_s`
                limits = config.limits
                shared.sessions.patience_s = max(limits.retry_for_s, limits.metadata_timeout_s)
            try:
                await _begin(client, given, begin_after_s)
                client.start()
                yield client
            finally:
                with trio.CancelScope(shield=True):
                    await client.stop()
                nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        # A cancellation beside an error is raised again at the caller's next checkpoint.
        errors = group.split(trio.Cancelled)[1] or group
        if len(errors.exceptions) > 1:
            raise
        alone = errors.exceptions[0]  # mostly from the user's own block
        raise alone from alone.__cause__
