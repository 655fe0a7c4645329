"""Opens a master's state, and reports everything that is wrong with it before the master serves.

If LMDB cannot use the state, the start ends with one line that names the problem, the file, and
what to do. Possible problems are: the file is too short, is no store, or has damaged pages, or the
disk refuses to read or write it. Damaged pages are found by reading the whole file, up to
`verify_below_bytes`. A state of another version of dfs is refused and left as it is. Damage found
later, and a disk that refuses a write, end the process in the same way. Only durable changes are
acknowledged, so no acknowledged change is lost.
"""

import errno
import logging
from functools import partial

from dfs.config import Master
from dfs.errors import Code, Failure, unknown_format
from dfs.migrate.directories import explained
from dfs.net.rpc import wrong_cluster
from dfs.rules.levels import HIGHEST
from dfs.rules.namespace.records import FORMAT
from dfs.runtime import Env
from master.raft.membership import check_format, cluster, founding
from master.state.records import COUNTERS_BYTES, COUNTERS_KEY, FORMAT_KEY
from master.state.volumes import shards
from master.store import Store
from master.tables import COUNTERS, SETTINGS

log = logging.getLogger(__name__)

STATE = "state.mdb"


def open_store(env: Env, config: Master) -> Store:
    """Open this master's state. Raises Failure: DISK when damaged, CONFIG when in use."""
    path = f"{config.data_dir}/{STATE}"
    lock_directory(env, config)
    try:
        verify_if_small(env, config, path)
        store = _opened(env, config, path)
    except Failure as failure:
        if failure.code is Code.CONFIG:  # it belongs to another version, and is not damaged
            raise explained(env, config.data_dir, failure) from None
        raise Failure(failure.code, f"{failure.message}; {remedy(config)}") from failure
    except OSError as error:
        raise _unusable(config, error) from error
    store.on_damage = partial(_end_damaged, env, config)
    return store


def _opened(env: Env, config: Master, path: str) -> Store:
    store = Store.open(env, path, config.raft)
    try:
        check_state(store, path)
        check_cluster(store, config)
        check_shard(store, config)
    except Failure:
        store.close()
        raise
    return store


def verified_state(env: Env, config: Master) -> str:
    """Lock a stopped master's directory, and verify its state. Returns the path of that file."""
    lock_directory(env, config)
    path = f"{config.data_dir}/{STATE}"
    if not env.disk.exists(path):
        raise Failure(Code.CONFIG, f"{config.data_dir} holds no master's state")
    env.disk.verify_key_value(path)
    return path


def check_state(store: Store, about: str) -> None:
    """Raise Failure unless the store is empty or this version can read it.

    CONFIG: another version can read it. This is recognized by the number of its format, and by the
    length of a record that every state has.
    """
    check_format(store, about)
    stored, counters = store.get(SETTINGS, FORMAT_KEY), store.get(COUNTERS, COUNTERS_KEY)
    if stored is not None and not FORMAT <= stored[0] <= FORMAT + HIGHEST:
        text = f"its state has format {stored[0]}, this version knows {FORMAT + HIGHEST}"
        raise unknown_format(about, text)
    if counters is not None and len(counters) != COUNTERS_BYTES:
        raise unknown_format(about, "its records have other fields")


def check_cluster(store: Store, config: Master) -> None:
    """Log a warning if the cluster has another name in this state."""
    about = f"the state in {config.data_dir}"
    changed = wrong_cluster.difference(about, cluster(store) or config.cluster, config.cluster)
    if changed:
        log.warning("%s", changed)


def check_shard(store: Store, config: Master) -> None:
    """Raise Failure CONFIG if the state is that of another shard."""
    if founding(store) and (shard := shards.own(store)) != config.shard:
        text = f"{config.data_dir} holds the state of shard {shard}, and the configuration says"
        raise Failure(Code.CONFIG, f"{text} shard {config.shard}: correct `shard` or `data_dir`")


def lock_directory(env: Env, config: Master) -> None:
    """Lock the data directory until this process ends. Raises Failure: CONFIG, DISK."""
    try:
        env.disk.make_directory(config.data_dir)
        env.disk.lock(f"{config.data_dir}/lock")
    except OSError as error:
        if error.errno == errno.EAGAIN:
            text = f"{config.data_dir} is in use by another process: stop master {config.id} first"
            raise Failure(Code.CONFIG, text, errno=errno.EAGAIN) from None
        raise _unusable(config, error) from error


def verify_if_small(env: Env, config: Master, path: str) -> None:
    """Verify the whole file, if it exists and is small. Raises Failure DISK, OSError."""
    if not env.disk.exists(path):
        return
    file = env.disk.open(path)
    size_bytes = file.size()
    file.close()
    if size_bytes <= config.raft.verify_below_bytes:
        env.disk.verify_key_value(path)


def remedy(config: Master) -> str:
    """Return what an operator should do about a lost state."""
    return (
        f"master {config.id} does not serve. Set {config.data_dir} aside; if a majority of the "
        f"other masters is well, `dfs master remove {config.id}` and add this one under a new id; "
        "otherwise load a dump: docs/operate/backup.md"
    )


def _unusable(config: Master, error: OSError) -> Failure:
    text = f"master {config.id} cannot use {config.data_dir}: {error.strerror or error}"
    if error.filename:
        text += f" ({error.filename})"
    hint = "make it writable and start again; nothing is lost"
    return Failure(Code.DISK, f"{text}; {hint}", errno=error.errno or 0)


def _end_damaged(env: Env, config: Master, failure: Failure) -> None:
    env.fatal(f"{failure.message}; {remedy(config)}")
