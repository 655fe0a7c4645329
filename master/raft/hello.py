"""Builds and checks the first message on a link between two masters (`formats`, "hello").

These functions only read this master's store.
"""

from dfs.rules.levels import OURS, Release, refusal
from master.raft import membership
from master.raft.formats import Member, Message
from master.state.level import level_of
from master.store import META, Store


def hello(store: Store, cluster: str) -> Message:
    """Return this master's hello. `cluster` is the name of the cluster."""
    return {
        "type": "hello",
        "nonce": store.get(META, b"nonce") or b"",
        "founding": membership.founding(store),
        "lineage": membership.lineage(store),
        "cluster": cluster,
        "version": OURS.version,
        "level": OURS.level,
    }


def release_in(hello: Message) -> Release:
    """Return the release of the master that sent the hello."""
    return Release(hello["version"], hello["level"])


def why_refused(
    store: Store, known: dict[int, Member], peer: int, hello: Message, lineage: int
) -> str:
    """Return why the master with that hello and lineage may not take part, or ""."""
    return (
        membership.outdated(membership.lineage(store), lineage, peer)
        or membership.refusal(known, peer, hello["nonce"])
        or refusal(f"master {peer}", release_in(hello), level_of(store))
    )
