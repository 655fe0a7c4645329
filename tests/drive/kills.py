"""Kills a sync client between a step and its record."""

from tests.drive.devices import Device, Killed


def shown(device: Device) -> str:
    """Return each file as path=text, with a * if it is executable."""
    files = sorted(device.files().items())
    return " ".join(f"{p}{'*' * bool(device.inode(p).mode & 0o100)}={d.decode()}" for p, d in files)


async def kill_at_batch(device: Device, number: int, *, has_effect: bool = True) -> None:
    """Run a client until that batch, at the cluster or in the folder, is noted but not recorded."""
    send, sync, last = device.link.send, device.folder.sync, shown(device)

    def count() -> None:
        nonlocal number
        if (number := number - 1) <= 0:
            device.kill(power=not has_effect)
            raise Killed

    async def sending(method: str, route: str, body: bytes) -> bytes:
        if route != "/sync/batch":
            return await send(method, route, body)
        answer = await send(method, route, body) if has_effect or number > 1 else b""
        count()
        return answer

    def syncing() -> None:
        nonlocal last
        if last != (last := shown(device)):
            count()
        sync()

    device.link.send, device.folder.sync = sending, syncing
    await device.run(once=True)
    device.link.send, device.folder.sync = send, sync
