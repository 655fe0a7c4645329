"""One confirmation of a mass removal counts for that person's other devices, and for no more."""

import msgspec
import trio

from dfs.gateway.web import confirmed_ids
from dfs.remote.drive.confirmations import ASK_EVERY_S
from dfs.remote.sync_protocol.messages import Removals
from tests.drive.devices import decide, on_drives, two_devices
from tests.gateway.web.site import ANN, BOB
from tests.simulation.taps import Taps


def many(folder: str, count: int = 25) -> dict[str, bytes]:
    return {f"{folder}/{n}": f"{folder}{n}".encode() for n in range(count)}


@on_drives
async def test_own_devices_follow_and_a_colleagues_device_asks(drives):
    one, two = await two_devices(drives, many("a"))
    await one.link.user.good("POST", f"files/{drives.home}/share", {"users": ["bob"]})
    colleague = await drives.device(account=BOB, top=drives.home)
    await colleague.sync()
    one.remove("a")
    two.write("a/0", b"edited")
    await decide(one, lambda engine: engine.confirm([0, 25]))
    assert (await colleague.sync("incomplete")).held == [25, 0]
    await two.sync()
    assert two.files() == await drives.files() == {"a/0": b"edited"}


@on_drives
async def test_a_waiting_device_follows_a_later_confirmation(drives):
    one, two = await two_devices(drives, many("a"))
    await one.link.user.good("DELETE", "content/ann/a")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: two.run(once=False))
        await decide(one, lambda engine: engine.confirm([25, 0]))
        assert two.engine.status().held == [25, 0]
        await drives.clock.sleep(ASK_EVERY_S)
        assert (two.files(), two.engine.phase) == ({}, "synced")
        nursery.cancel_scope.cancel()


@on_drives
async def test_a_confirmation_does_not_cover_another_mass_removal(drives):
    one, two = await two_devices(drives, many("a") | many("b", 21))
    one.remove("a")
    await decide(one, lambda engine: engine.confirm([0, 25]))
    await one.link.user.good("DELETE", "content/ann/b")
    assert (await two.sync("incomplete")).held == [46, 0]


@on_drives
async def test_confirmations_are_exact_expire_and_need_a_full_token(drives):
    async def post(user, route: str, *ids: int):
        answer = await user.ask("POST", f"sync/{route}", msgspec.msgpack.encode(Removals([*ids])))
        return msgspec.msgpack.decode(answer.data) if answer.status == 200 else answer.status

    ann = await drives.site.user(ANN)
    await post(ann, "confirm", 7, 2, 3, 3, 4)
    await post(ann, "confirm", 3, 9)
    for limits in ({"scope": "read"}, {"directory": drives.home}):
        assert await post(await drives.site.user(ANN, **limits), "confirm", 5) == 403
    assert await post(ann, "confirmed", *range(11)) == [2, 3, 4, 7, 9]
    with Taps() as taps:
        taps.replace(confirmed_ids, "KEPT_S", 1)
        await drives.clock.sleep(1)
        assert await post(ann, "confirmed", *range(11)) == []


@on_drives
async def test_a_confirmation_covers_what_went_before_the_removal_was_held(drives):
    one, two = await two_devices(drives, many("a", 21) | many("b"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: one.run(once=False))
        for folder in ("a", "b"):
            one.remove(folder)
            await drives.clock.sleep(2)
        assert one.engine.status().held == [0, 25]
        one.engine.confirm([0, 25])
        await drives.clock.sleep(2)
        nursery.cancel_scope.cancel()
    await two.sync()
    assert two.files() == {}
