"""`Endpoint`: a node's identity, keys, limits and shared state for all its connections."""

from __future__ import annotations

import copy
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Protocol

from dfs.config import Rpc
from dfs.config.key_file import Keyring, credential_name
from dfs.errors import Code, Failure
from dfs.net.rpc.buffers import BufferPool
from dfs.net.rpc.identity import Identity
from dfs.net.rpc.meter import Meter
from dfs.net.rpc.tls_contexts import Encryption
from dfs.runtime.env import Env
from dfs.runtime.network import Stream

if TYPE_CHECKING:
    from dfs.messages.credentials import Credential


class Inbound(Protocol):
    """A connection that a peer has made to this node."""

    peer: Identity
    address: str
    key: bytes
    is_encrypted: bool
    is_lane: bool
    credential: Credential | None

    def close(self) -> None: ...


@dataclass(frozen=True)
class Endpoint:
    """One node with all that it needs for connections: its `Env`, keys, identity and limits.

    `encrypt`: whether its connections to other machines are encrypted. `inbound` are the
    connections that others have made to it.
    """

    env: Env
    key: bytes | Keyring = field(repr=False)
    identity: Identity
    limits: Rpc
    encrypt: bool = True
    description: str = ""  # of a client, for `dfs top`
    keyring: Keyring = field(init=False, repr=False, compare=False)
    encryption: Encryption = field(init=False, repr=False, compare=False)
    inbound: dict[Inbound, None] = field(init=False, repr=False, compare=False)
    buffers: BufferPool = field(init=False, repr=False, compare=False)
    meter: Meter = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        keyring = self.key if isinstance(self.key, Keyring) else Keyring((self.key,))
        if credential_name(keyring.first) and self.identity.role not in ("client", "cli"):
            text = f"the key file has a credential, and a {self.identity.role} needs a cluster key"
            raise Failure(Code.CONFIG, text)
        object.__setattr__(self, "keyring", keyring)
        object.__setattr__(self, "encryption", Encryption())
        object.__setattr__(self, "inbound", {})
        object.__setattr__(self, "buffers", BufferPool(self.limits.buffer_pool_bytes))
        object.__setattr__(self, "meter", Meter())

    def in_shard(self, shard: int) -> Endpoint:
        """Return this node as a client of another shard, with the same buffers and counters."""
        other = copy.copy(self)
        object.__setattr__(other, "identity", replace(self.identity, shard=shard))
        return other

    def encrypts(self, stream: Stream) -> bool:
        """Whether this node, which has made the connection, wants it encrypted."""
        is_wanted = self.encrypt or bool(credential_name(self.keyring.first))
        return is_wanted and (self.limits.encrypt_loopback or not stream.is_loopback)
