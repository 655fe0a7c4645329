"""Joins the leaders' estimates of durability into the cluster's, and puts them into words. Pure."""

from collections.abc import Iterable, Sequence

from dfs.admin.formatting import duration
from dfs.client.masters.direct_queries import Answer, leader_among
from dfs.errors import printable
from dfs.messages.cluster import Durability
from dfs.rules.chunk.loss_model import chance_of_any, nines

CLASSES_MAX = 4  # that the text names, the least safe first


def of_shards(shards: Iterable[Sequence[Answer]]) -> Durability | None:
    """None unless each shard's leader has an estimate."""
    found = []
    for leader in map(leader_among, shards):
        if leader is None or leader.repair is None or leader.repair.durability is None:
            return None
        found.append(leader.repair.durability)
    return found[0] if len(found) == 1 else joined(found)


def joined(shards: Sequence[Durability]) -> Durability:
    slowest = max(shards, key=lambda shard: shard.disk_repair_s)
    return Durability(
        disk_repair_s=slowest.disk_repair_s,
        needs_replacement=slowest.needs_replacement,
        any_loss=chance_of_any(shard.any_loss for shard in shards),
        chunk_loss=max(shard.chunk_loss for shard in shards),
        metadata_loss=chance_of_any(shard.metadata_loss for shard in shards),
        codes=tuple(code for shard in shards for code in shard.codes),
    )


def worst_by_class(estimate: Durability) -> dict[str, float]:
    """The yearly chance to lose each class's least safe coded pack; the highest first."""
    worst: dict[str, float] = {}
    for code in sorted(estimate.codes, key=lambda code: -code.pack_loss):
        worst.setdefault(code.storage_class, code.pack_loss)
    return worst


def lines(estimate: Durability | None) -> list[str]:
    if estimate is None:
        return []
    repair = f"a disk is repaired in about {duration(estimate.disk_repair_s)}"
    if estimate.needs_replacement:
        repair += ", if it is replaced in a day"
    losses = {
        "the cluster": estimate.any_loss,
        "a chunk": estimate.chunk_loss,
        "the metadata": estimate.metadata_loss,
    }
    for name, loss in list(worst_by_class(estimate).items())[:CLASSES_MAX]:
        losses[f"a pack of class {printable(name)}"] = loss
    each = ", ".join(f"{nines(loss)} for {what}" for what, loss in losses.items() if loss)
    return [
        f"durability: {repair}; yearly chance of any loss {estimate.any_loss:.2g}",
        f"  nines: {each}",
    ]
