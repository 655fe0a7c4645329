"""Finds the shard that a client with a volume's credential has to ask. It does no I/O."""

import dataclasses

from dfs import config as configuration
from dfs.config.key_file import credential_masters, credential_volume
from dfs.rules.namespace.shard_inodes import shard_of


def for_credential(config: configuration.Client, key: bytes) -> configuration.Client:
    """A volume's credential is known only in its shard. Its file says where that is."""
    masters, shard = credential_masters(key), shard_of(credential_volume(key))
    if not masters or shard == config.shard:
        return config
    return dataclasses.replace(config, shard=shard, masters=masters)
