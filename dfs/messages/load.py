"""What each client has asked of a server, for `dfs top`. Wire ids 1220 to 1222."""

from dfs.net.rpc.codec import Message


class GetLoad(Message, tag=1220):
    """Answers `ServerLoad`. Masters and chunkservers accept this."""


class ClientLoad(Message, tag=1221):
    """Counters of one client, which only rise while `since` stays the same.

    `client` is its own description. `credential` is "" for the cluster key. `requests` are by kind;
    a batch of changes counts as its operations. `throttled`: requests that a limit has delayed.
    """

    host: str
    client: str
    credential: str
    volume: int
    since: int
    requests: dict[str, int]
    received_bytes: int
    sent_bytes: int
    throttled: int


class ServerLoad(Message, tag=1222):
    clients: tuple[ClientLoad, ...]
