"""Has a simulated cluster take the snapshots that expire by themselves."""

from collections.abc import Callable

from dfs.admin.alerts import of_all_shards
from dfs.client import Client, snapshots
from dfs.messages.alerts import Alert
from dfs.messages.snapshots import CreateSnapshot, Schedule, SetSchedule, Snapshot


async def eventually(rig, holds: Callable[[], object], within_s: float = 30) -> None:
    deadline = rig.clock.monotonic() + within_s
    while not holds():
        assert rig.clock.monotonic() < deadline
        await rig.clock.sleep(0.25)


async def listed(client: Client) -> list[Snapshot]:
    """The oldest first."""
    return list((await snapshots.listed(client)).snapshots[::-1])


async def before_rewind(
    client: Client, target: int | None, name: bytes = b"", person: int = 0
) -> Snapshot:
    token = 1 + int.from_bytes(client.shared.env.random.token(7))
    asked = CreateSnapshot(token, name, target, person, client.session)
    while True:
        if taken := (await client.cluster_call(asked)).snapshot:
            return taken


async def next_hour(client: Client, keep: int = 24) -> Snapshot | None:
    """Make the hourly schedule due. Returns its snapshot, unless that is skipped."""
    await client.commit()
    before, due_ns = await listed(client), client.now_ns() - 10**9
    await client.cluster_call(SetSchedule(Schedule(3600, keep, due_ns, if_changed=True)))
    while (await snapshots.listed(client)).schedules[0].due_ns == due_ns:
        await client.shared.env.clock.sleep(0.25)
    return next((one for one in await listed(client) if one not in before), None)


async def first_alert(client: Client) -> Alert:
    for _ in range(60):
        for alert in (await of_all_shards(client, print)).values():
            if alert.taken:
                return alert
        await client.shared.env.clock.sleep(0.5)
    raise AssertionError("no alert was raised")
