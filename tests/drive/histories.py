"""Plays a user's steps on a device, and reads the links and modes that result."""

from tests.drive.devices import Device, Drives

FILES = {"a": b"private", "b": b"public", "d/f": b"inner"}


def act(device: Device, history: str, top: str = "") -> None:
    for verb, *paths in map(str.split, history.split(", ")):
        path, *target = (top + one for one in paths)
        if verb == "mv":
            device.move(path, *target)
        elif verb == "rm":
            device.remove(path)
        elif verb == "edit":
            device.write(path, device.files().get(path, b"new") + b", edited")
        else:
            device.write(f"{path}.tmp", device.files()[path] + b", saved")
            device.move(f"{path}.tmp", path)


async def private_paths(drives: Drives) -> set[str]:
    return {path.decode() for path, _, found in await drives.entries() if not found.mode & 0o077}


async def link(drives: Drives, path: str) -> None:
    inode = (await drives.attributes(path)).inode
    await drives.devices[0].link.user.good("POST", f"files/{inode}/share", {"link": True})


async def linked_paths(drives: Drives) -> set[str]:
    shares = await drives.devices[0].link.user.good("GET", "shares")
    inodes = {int(one["file"]["file_id"]) for one in shares["given"]}
    return {path.decode() for path, _, found in await drives.entries() if found.inode in inodes}
