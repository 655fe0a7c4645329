"""Reports to operators which keys a server accepts, and which keys its peers have proven.

Keys are named by their fingerprints (`dfs.config.key_file`). Wire ids 204 to 206.
"""

from collections.abc import Callable
from typing import Any

from dfs.config.key_file import fingerprint
from dfs.net.rpc.codec import Message
from dfs.net.rpc.endpoint import Endpoint, Inbound


class GetKeys(Message, tag=204):
    """Answers `Keys`. Every server accepts this request."""


class ProvenKey(Message, tag=205):
    """The key of one connection to that server. `address`: the peer's address."""

    role: str
    id: int
    address: str
    key: str
    encrypted: bool


class Keys(Message, tag=206):
    """`accepted`: the first key is the one with which the server itself connects."""

    accepted: tuple[str, ...]
    connections: tuple[ProvenKey, ...]
    problem: str = ""  # why the server has not taken its key file as it is now


def key_handlers(endpoint: Endpoint) -> dict[type, Callable[[Any], Any]]:
    """Return the handler of `GetKeys`."""

    def answer(_: object) -> Keys:
        endpoint.keyring.refresh()
        keyring = endpoint.keyring
        return Keys(keyring.fingerprints, tuple(map(_proven, endpoint.inbound)), keyring.problem)

    return {GetKeys: answer}


def _proven(connection: Inbound) -> ProvenKey:
    peer = connection.peer
    credential = connection.credential
    key = f"credential {credential.name}" if credential else fingerprint(connection.key)
    return ProvenKey(peer.role, peer.id, connection.address, key, connection.is_encrypted)
