"""Writes the configuration files of `dfs local up`: a TOML file for each process, and the key.

Existing files are not changed, so users' changes stay. There are two exceptions. With few
chunkservers, `up` writes a smaller number of copies than usual. When there are more chunkservers,
it raises that number. And it sets the tiers that the user gives it.
"""

import os
import re
from collections.abc import Mapping

import tomli_w

from dfs import config
from dfs.errors import Failure
from dfs.local.layout import CHUNKSERVER, GATEWAY, MASTER, MOUNT, SEARCH, WEB, Member, Root
from dfs.local.state import State, write_file
from dfs.runtime import Env

KEY_BYTES = 32

TomlValue = str | int | list[str] | Mapping[str, str | int]


def write_all(env: Env, root: Root, state: State) -> None:
    """Write the missing files."""
    for directory in (root.path, root.logs, root.run):
        os.makedirs(directory, mode=0o700, exist_ok=True)
    if not os.path.exists(root.key):
        write_file(root.key, env.random.token(KEY_BYTES).hex() + "\n", mode=0o600)
    _write_missing(root.client_config, _client(root, state), "How to reach this cluster.")
    for member in state.members():
        os.makedirs(root.data(member), mode=0o700, exist_ok=True)
        values = _master(root, state, member) if member.role == MASTER else None
        about = f"{member.name}, written by `dfs local up`; changes are kept."
        _write_missing(root.config(member), values or _chunkserver(root, state, member), about)


def _write_missing(path: str, values: dict[str, TomlValue], about: str) -> None:
    if not os.path.exists(path):
        # By the quotes, `servers_reckoned_with` tells this number from one that a user has added.
        text = tomli_w.dumps(values).replace("\nchunk_replicas =", '\n"chunk_replicas" =')
        write_file(path, f"# {about}\n{text}")


def _client(root: Root, state: State) -> dict[str, TomlValue]:
    masters = [state.address(m) for m in state.members() if m.role == MASTER]
    shard = {"shard": root.shard} if root.shard else {}
    return {"cluster": state.name, **shard, "key_file": root.key, "masters": [*masters]}


def _master(root: Root, state: State, member: Member) -> dict[str, TomlValue]:
    masters = {str(m.id): state.address(m) for m in state.members() if m.role == MASTER}
    made: dict[str, TomlValue] = {
        "cluster": state.name,
        "shard": root.shard,
        "id": member.id,
        "listen": state.address(member),
        "data_dir": root.data(member),
        "key_file": root.key,
        "metrics_listen": state.metrics_address(member),
        "masters": masters,
    }
    if state.chunkservers < config.MasterLimits().chunk_replicas:
        made["limits"] = _replicas(state.chunkservers)
    return {key: value for key, value in made.items() if value}


def _replicas(chunkservers: int) -> dict[str, int]:
    """Return the numbers of replicas, which are limited by the number of chunkservers.

    With the usual numbers and too few servers, nothing could be written.
    """
    usual = config.MasterLimits()
    limits = {"chunk_replicas": usual.chunk_replicas, "min_replicas": usual.min_replicas}
    return {key: min(value, chunkservers) for key, value in limits.items()}


def servers_reckoned_with(root: Root, state: State) -> int:
    """Return the number of chunkservers for which the masters' numbers of copies were written.

    It is lower than the real number if the cluster has grown without raising them.
    """
    path = root.config(Member(MASTER, 1))
    if not os.path.exists(path):  # an earlier `up` was killed before it wrote this file
        return state.chunkservers
    with open(path, encoding="utf-8") as file:
        text = file.read()
    for fewer in range(1, min(state.chunkservers, config.MasterLimits().chunk_replicas)):
        if f'"chunk_replicas" = {fewer}\n' in text:
            return fewer
    return state.chunkservers


def raise_replicas(root: Root, before: int, state: State) -> list[Member]:
    """Raise the number of copies, as there are now more than `before` chunkservers.

    Returns the masters whose files were changed. A number that a user has written stays.
    """
    old, new, raised = _replicas(before), _replicas(state.chunkservers), []
    for member in state.members():
        if member.role == MASTER and os.path.exists(root.config(member)):
            with open(root.config(member), encoding="utf-8") as file:
                text = made = file.read()
            for key in old:
                line = rf'^("?{key}"? *=) *{old[key]}$'
                made = re.sub(line, rf"\1 {new[key]}", made, flags=re.MULTILINE)
            if made != text:
                write_file(root.config(member), made)
                raised.append(member)
    return raised


def set_tier(root: Root, member: Member, tier: str) -> bool:
    """Write a chunkserver's tier into its file. Returns whether that has changed it."""
    path = root.config(member)
    if config.load(config.Chunkserver, path).tier == tier:
        return False
    with open(path, encoding="utf-8") as file:
        rest = re.sub(r'^ *"?tier"? *=.*\n?', "", file.read(), flags=re.MULTILINE)
    first_key = re.search(r"^[^#]", rest, flags=re.MULTILINE)
    at = first_key.start() if first_key else 0
    write_file(path, rest[:at] + tomli_w.dumps({"tier": tier}) + rest[at:])
    return True


def _chunkserver(root: Root, state: State, member: Member) -> dict[str, TomlValue]:
    assert member.role == CHUNKSERVER
    made: dict[str, TomlValue] = {
        **_client(root, state),
        "id": member.id,
        "listen": state.address(member),
        "data_dirs": [root.data(member)],
        # Each server is its own zone, since they all run on one machine.
        "zone": f"local-{member.id}",
        "metrics_listen": state.metrics_address(member),
    }
    return {key: value for key, value in made.items() if value}


def metrics_listen(root: Root, state: State, member: Member) -> str:
    """Return a process's address for metrics from its own file, or "" if there is none."""
    if member.role == GATEWAY:
        return ""
    if member.role in (MOUNT, WEB, SEARCH):
        return state.metrics_address(member)
    try:
        if member.role == MASTER:
            return config.load(config.Master, root.config(member)).metrics_listen
        return config.load(config.Chunkserver, root.config(member)).metrics_listen
    except Failure:
        return ""  # the process itself reports what is wrong with its file
