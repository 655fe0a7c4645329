"""What gateways need of a client beyond its file system calls.

A router's `shared` is that of shard 0, which is wrong for the files of any other. So gateways do
not use it, as a house rule checks. Each function here says which shard it concerns.
"""

from collections.abc import Awaitable, Callable, Iterable

from dfs import config as configuration
from dfs.client.client import Client
from dfs.errors import Code, ignoring
from dfs.messages.common import Done
from dfs.messages.rows import Wanted
from dfs.net.rpc.codec import Message

# -- the whole process


def cluster_keys(client: Client) -> tuple[bytes, ...]:
    """All shards of a cluster have the same keys. The first one signs."""
    return client.shared.pool.keys


def start_task(client: Client, work: Callable[[], Awaitable[object]]) -> None:
    """Begin work that ends with the client at the latest."""
    client.shared.nursery.start_soon(work)


def limit_row_cache(client: Client, *, size_bytes: int, decoded_rows: int) -> None:
    """Set the limits for each shard. Call this before any other shard is used."""
    held = client.shared.leases.held
    held.most_bytes, held.most_shown = size_bytes, decoded_rows


# -- the shard of an inode that has just been used


def lacks_xattrs(client: Client, inode: int) -> bool:
    """Whether the inode's cached row shows that it has no extended attributes."""
    row = client.known_client(inode).shared.leases.held.inode(inode)
    return row is not None and not row.xattr_names_bytes


def stores_small_files(client: Client, inode: int) -> bool:
    """Whether the masters keep the contents of small files."""
    return bool(client.known_client(inode).shared.leases.small_files)


def has_valid_leases(client: Client, inode: int) -> bool:
    return client.known_client(inode).shared.leases.valid()


def promotions(client: Client, inode: int) -> int:
    """Return how often the shard was promoted by force."""
    return client.known_client(inode).shared.sessions.promotions


# -- one shard


async def call_server(
    client: Client, shard: int, address: str, message: Message, *, timeout_s: float
) -> object:
    """Return the answer of a process of that shard. Raises Failure."""
    pool = (await client.client_in(shard)).shared.pool
    return (await pool.call(address, message, timeout_s=timeout_s)).message


async def prefetch_names(client: Client, shard: int, places: Iterable[tuple[int, bytes]]) -> None:
    """Fetch these names of directories in one request, so that looking them up needs none."""
    own = await client.client_in(shard)
    missing = dict[int, list[bytes]]()
    for directory, name in places:
        inode = own.known_name(directory, name)
        if inode is None or (inode and own.known_attributes(inode) is None):
            missing.setdefault(directory, []).append(name)
    if missing:
        with ignoring(Code.TOO_LARGE):
            await own.shared.rows.fetch(Wanted(at, tuple(names)) for at, names in missing.items())


# -- `client.shard`, which for a router is shard 0


def own_config(client: Client) -> configuration.Client:
    return client.shared.config


def own_mirror_deadline_ns(client: Client) -> int:
    """Return until when a mirror may serve what it has; 0 if the shard is no mirror."""
    return client.shared.sessions.serves_until_ns


def own_cleaning(client: Client) -> int:
    """Return the number of the latest cleaning after an erasure."""
    return client.shared.sessions.cleaning


async def report_to_own_leader(client: Client, report: Message) -> None:
    """Unlike `cluster_call`, this waits for no commit. Raises Failure."""
    await client.shared.leader.call(report, Done)
