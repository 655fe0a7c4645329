"""The identity of a node: its role, id and address."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Identity:
    """The identity that a node sends in the handshake.

    `role` is master, chunkserver, client or cli. `id` is unique within the role if the
    configuration gives one, otherwise 0. `address` is where the node listens, or "". Ids and chunk
    handles repeat between shards. Only servers have a `region`, and only if they are given one.
    """

    role: str
    id: int
    address: str
    shard: int = 0
    region: str = ""

    def __str__(self) -> str:
        return f"{self.role}-{self.id}" if self.id else self.role
