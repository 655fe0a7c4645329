"""A mirror of the cluster of any profile, which has faults of its own meanwhile.

The source has its workloads, faults and monitors as ever; the monitors do not see the mirror's
nodes. `Landings` compares the rows after each landing. When all is quiet, the bytes of all files
and of the received snapshots have to be equal, and a verification must find nothing. Then the
mirroring ends, so that the other checks find no marks.
"""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dfs.client import Client, classes
from dfs.errors import Failure
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.messages.mirror import EndMirror
from dfs.runtime.current import current_env
from master.state.packs import pack_rows
from tests.mirror.sites import SimSite, Sites
from tests.mirror.storm import Storm, use_small_steps
from tests.simulation.archivist import CLASSES, ORDER_S
from tests.simulation.cluster import BUCKETS_DIR
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps


def is_at_mirror(subject: object) -> bool:
    """Whether an object, or else the running task, belongs to one of the mirror's nodes."""
    env = getattr(subject, "_env", None) or current_env.get(None)
    return env is not None and env.name.startswith("b-")


class SecondSite:
    """See the module. `taps` apply to both sites."""

    def __init__(self, stage: Stage, directory: Path, taps: Taps) -> None:
        self._stage, chance = stage, stage.chance("mirror")
        use_small_steps(chance, taps)
        knobs = replace(stage.plan.knobs, machines=0)
        mirror = SimSite.new(stage.world, directory, "b", "a", masters=1, knobs=knobs)
        source = SimSite(stage.cluster, "a", "b")
        self._sites = Sites(source, mirror, directory, taps)
        self._storm = Storm(self._sites, chance.getrandbits(32))

    async def prepare(self) -> None:
        """The mirror packs by classes of the same names, with its own code and no bucket."""
        source, mirror, packing = self._sites.a, self._sites.b, self._stage.plan.packing
        files = source.cluster.files.items()
        mirror.cluster.files = {at: data for at, data in files if BUCKETS_DIR not in at}
        await mirror.start()
        await source.start_link()
        async with mirror.client("operator") as client:
            for name in CLASSES if packing else ():
                one = StorageClass(0, name, 0, 2, 1, key="key" * packing.key)
                await classes.define(client, one, ROOT, creates=True, force=True)
        self._storm.delay_link()
        await mirror.follow()

    async def strike(self) -> None:
        await self._storm.strike_mirror(self._stage.until_s, self._pack)

    async def _pack(self) -> None:
        """Later rounds compare with packed chunks, and borrow their blocks."""
        await self._sites.b.cluster.until_leader()
        async with self._sites.b.client("packer") as client:
            with suppress(Failure), self._stage.world.clock.move_on_after(ORDER_S):
                await classes.freeze(client)
                await classes.apply(client, None)

    async def check(self, observer: Client) -> None:
        sites, reach = self._sites, self._stage.reach
        await self._pack()
        await self._storm.check()
        await self._storm.verify()
        await self._storm.must_be_tidy(sites.b)
        reach["mirror.landings"] += sites.landings.count
        reach["mirror.packs"] += len(list(pack_rows.after(sites.b.tables)))
        reach.update(self._storm.reach)
        for node in (
            sites.a.link,
            sites.b.link,
            *sites.b.cluster.running,
            *sites.b.cluster.storing,
        ):
            sites.world.crash(node)
        await observer.cluster_call(EndMirror(), may_last=True)
