"""Which key a synced folder has. The device decides that, once, when the folder is added (E1)."""

import errno
from pathlib import Path
from typing import Any

from dfs.errors import Code, Failure, ignoring, quoted
from dfs.remote.crypt import keyring, keys
from dfs.remote.crypt.keyring import Unlocked
from dfs.remote.crypt.keys import CONFIG_MAX_BYTES, Key
from dfs.remote.crypt.marks import CONFIG_NAME, SCHEME
from dfs.remote.drive.real.settings import FolderSettings
from dfs.remote.rest import RestClient


def key_path(wanted: FolderSettings) -> Path | None:
    return keyring.path_of(wanted.encrypted) if wanted.encrypted else None


def key_of(wanted: FolderSettings) -> Key | None:
    """None for a plain folder. Raises Failure CONFIG if it is locked."""
    if not wanted.encrypted:
        return None
    key = keyring.get(wanted.encrypted).key()
    if key.fingerprint != wanted.fingerprint:
        text = f"{SCHEME}{wanted.encrypted} is now another folder than the one that was synced"
        raise Failure(Code.CONFIG, f"{text}: lock it, and unlock the right one under that name")
    return key


async def config_of(rest: RestClient, top: int) -> bytes:
    """Return the `gocryptfs.conf` of the folder with that id; b"" if it has none."""
    query: dict[str, Any] = {"after": CONFIG_NAME[:-1] + b"e\xff", "limit": 1}
    for file in (await rest.call("GET", f"/files/{top}/children", query))["files"]:
        if file["file_name"] == CONFIG_NAME.decode() and 0 < file["size"] <= CONFIG_MAX_BYTES:
            download = await rest.download(f"/files/{int(file['file_id'])}/download", {})
            try:
                return await download.read(download.length_bytes or file["size"])
            finally:
                download.close()
    return b""


async def unlocked_as(rest: RestClient, top: int) -> list[Unlocked]:
    """Return the names under which this device has unlocked the folder with that id."""
    known = keyring.all_unlocked()
    digest = ""
    with ignoring(errno.EACCES, errno.ENOENT):  # gocryptfs writes that file with mode 0400
        digest = keys.digest_of(await config_of(rest, top)) if known else ""
    return [
        one
        for one in known
        if (digest and one.digest == digest) or (one.url, one.top) == (rest.url, top)
    ]


async def is_marked(rest: RestClient, top: int) -> bool:
    return bool((await rest.call("GET", f"/files/{top}")).get("is_encrypted"))


async def top_of(rest: RestClient, folder: Unlocked) -> tuple[int, bytes]:
    """Return the id and the path that an unlocked folder has at a gateway."""
    query = None if folder.is_share else {"path": folder.path}
    with ignoring(errno.ENOENT, errno.ENOTDIR):
        file = await rest.call(
            "GET", f"/files/{folder.top}" if folder.is_share else "/files", query
        )
        if folder in await unlocked_as(rest, int(file["file_id"])):
            return int(file["file_id"]), folder.path
    text = f"{rest.url} does not have {folder.label} at {quoted(folder.path)} for you"
    raise Failure(Code.CONFIG, f"{text}: `dfs crypt unlock` it again")
