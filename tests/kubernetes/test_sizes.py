"""The chart's default disks agree with the servers' default limits, and with the page on sizing."""

import re

import yaml

from dfs.config import ChunkserverLimits, MasterLimits, Raft
from master.backup.retention import budget_bytes, count_kept
from master.chunks.servers import FREE_LEAST
from master.history import trash_limits
from tests.kubernetes.images import ROOT

GIB = 1 << 30
VALUES = yaml.safe_load((ROOT / "packaging/helm/dfs/values.yaml").read_text())
PAGE = (ROOT / "docs/operate/hardware.md").read_text()
FILES = 1_000_000
PAGE_ROUNDING = 3  # the worst case: LMDB gives each value of 1,400 bytes a page of its own


def stated(pattern: str) -> float:
    [found] = re.findall(pattern, PAGE, re.MULTILINE)
    return float(found)


def size_gib(role: str) -> int:
    return int(VALUES[role]["size"].removesuffix("Gi"))


def needs_of_a_master(files: int) -> dict[str, float]:
    """Return the rows of the page's table, in bytes."""
    limits, names = MasterLimits(), files + trash_limits.NAMES_MAX
    rows_bytes = names * stated(r"state, at (\d+) bytes for a file")
    state_bytes = rows_bytes + Raft().compact_bytes + PAGE_ROUNDING * limits.contents_bytes
    dump_bytes = names * stated(r"about (\d+) bytes for a file, and the") + limits.contents_bytes
    dumps = count_kept(limits, [limits.dump_delay_max_s] * limits.snapshots_kept)
    assert (dumps, limits.snapshots_kept) == (
        stated(r"least (\d+) dumps"),
        stated(r"at most (\d+)\."),
    )
    return {
        "state": state_bytes,
        "free for the next dump": 2 * state_bytes,
        f"{dumps} dumps": dumps * (dump_bytes + budget_bytes(limits, dump_bytes)),
        "reserve": limits.snapshot_reserve_bytes,
    }


def test_a_master_has_space_for_its_limits_and_its_dumps() -> None:
    needs = needs_of_a_master(FILES)
    total_bytes = sum(needs.values())
    for name, size_bytes in (needs | {"total": total_bytes}).items():
        assert stated(rf"^\| {name} \|.*\| ([\d.]+) \|$") == round(size_bytes / GIB, 1), name
    assert total_bytes < size_gib("masters") * GIB
    assert size_gib("masters") == stated(r"gives a master (\d+) GiB")
    assert needs["state"] < Raft().map_size_bytes
    further_bytes = sum(needs_of_a_master(2 * FILES).values()) - total_bytes
    assert further_bytes <= stated(r"Add ([\d.]+) GiB for each further million") * GIB


def test_the_chunkservers_hold_what_the_page_says() -> None:
    limits, disk_bytes = ChunkserverLimits(), size_gib("chunkservers") * GIB
    assert size_gib("chunkservers") == stated(r"three chunkservers of (\d+) GiB")
    reserve_bytes = limits.reserve_bytes + limits.pack_reserve_bytes
    usable_bytes = (1 - FREE_LEAST) * disk_bytes - reserve_bytes
    held_bytes = usable_bytes * VALUES["chunkservers"]["replicas"] / MasterLimits().chunk_replicas
    assert held_bytes // GIB == stated(r"hold (\d+) GiB of files and history")
