"""`dfs fsck` with several shards: each leader checks its own, and the results are put together.

What no single shard can do is done here: junctions are compared with volumes.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from dfs.admin import junctions
from dfs.cli.operators.fsck_client import Checked, Checks, Watch
from dfs.client import Client
from dfs.client.shards import places
from dfs.client.shards.crossings import unusable, why_unusable
from dfs.errors import Failure, quoted
from dfs.messages.checking import CheckProgress, Finding, Severity
from dfs.rules.namespace.shard_inodes import shard_of

DETACHED, DANGLING, SILENT = "detached-volume", "dangling-junction", "silent-shard"


class ShardChecks(Checks):
    """Its findings name their shard, and have the paths that users know."""

    def __init__(self, shard: Client, known: places.Places) -> None:
        super().__init__(shard.shared.env, shard)
        self._known = known

    async def check(self, watch: Watch, *, deep: bool, inode: int) -> Checked:
        checked, shard = await super().check(watch, deep=deep, inode=inode), self.client
        checked.findings = [
            replace(_named(one, shard), path=await self._known.path(shard, one.path, one.inode))
            for one in checked.findings
        ]
        return checked


def _named(finding: Finding, shard: Client) -> Finding:
    return replace(finding, text=f"shard {shard.shard}: {finding.text}")


async def parts(client: Client, inode: int, silent: list[Failure]) -> list[tuple[Client, int]]:
    """Return what to check for that directory or file, or for all (0), in each shard."""
    if not inode:
        return [(shard, 0) for shard in await client.clients(silent.append)]
    tops = [inode, *(junction.root for junction in await places.junctions_below(client, inode))]
    return [(await client.client_of(top), top) for top in tops if shard_of(top) in client.shards]


def together(each: Sequence[Checked], more: Sequence[Finding], silent: list[Failure]) -> Checked:
    """Return one result for several checks, with further findings. Nothing can repair it."""
    findings = [*(one for checked in each for one in checked.findings), *more]
    findings += (Finding(0, SILENT, Severity.UNCHECKED, failure.message) for failure in silent)
    counts = {
        field: sum(getattr(checked.progress, field) for checked in each)
        for field in ("inodes", "chunks", "replicas")
    }
    problem = "; ".join(filter(None, (checked.progress.problem for checked in each)))
    return Checked(0, CheckProgress("", 0, 0, (), True, problem, **counts), findings)


async def of_junctions(
    client: Client, shard: Client, known: places.Places, only: int = 0
) -> list[Finding]:
    """Return the shard's volumes without a junction, and the junctions without their volume.

    `only` limits this to the junction of one root. A leader finds no fault below a root it lacks.
    """
    found = []
    detached = {} if only else await junctions.detached(client, shard)
    for root, name in detached.items():
        text = (
            f"no junction leads to volume {root} ({quoted(name)}): `dfs volume attach {root} PATH`"
        )
        found.append(Finding(0, DETACHED, Severity.REDUNDANCY, text, inode=root))
    roots = set((await places.volume_roots(shard)).values())
    for root, path in known.paths.items():
        if only not in (0, root):
            continue
        if shard_of(root) == shard.shard and root not in roots:
            text = f"its volume {root} is gone: `dfs volume remove` removes the junction"
            found.append(Finding(0, DANGLING, Severity.DATA, text, path=path, inode=root))
        elif shard_of(root) == shard.shard and (why := await why_unusable(shard, root)):
            text = unusable(root, why).message
            found.append(Finding(0, DANGLING, Severity.DATA, text, path=path, inode=root))
    return [_named(one, shard) for one in found]
