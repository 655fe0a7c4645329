"""Keys of files whose names are not valid UTF-8, as old programs write them on a mount.

Listings show U+FFFD for the invalid bytes. Most SDKs do the same with the bytes in an encoded
listing. So a program may ask for a key that no file has. The gateway then takes the file that is
shown like that, if there is exactly one.
"""

from dfs.errors import Failure
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store.buckets import Bucket
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.paths import split

LOST = "\N{REPLACEMENT CHARACTER}"


async def meant(files: Files, bucket: Bucket, key: str) -> str:
    """The key of the existing object that is shown like this one; otherwise the key itself."""
    if LOST not in key:
        return key
    try:
        names, is_directory = split(key)
        at, found = bucket.directory, list[bytes]()
        for name in names:
            there = await files.child(at, name)
            if there is None:
                name = await _shown_as(files, at, name.decode("utf-8", "surrogateescape"))
                there = await files.child(at, name) if name else None
            if there is None:
                return key
            found.append(name)
            at = there.inode
    except S3Error, Failure:
        return key  # the caller looks for the object, and gets the same error
    return b"/".join(found).decode("utf-8", "surrogateescape") + "/" * is_directory


async def _shown_as(files: Files, directory: int, shown: str) -> bytes:
    """The only name that is shown like that; b"" if there are none or several."""
    begin = shown.partition(LOST)[0].encode("utf-8", "surrogateescape")
    found = list[bytes]()
    if LOST in shown:
        async for entry in files.entries(directory, begin):
            if not entry.name.startswith(begin) or len(found) > 1:
                break
            if entry.name.decode("utf-8", "replace") == shown:
                found.append(entry.name)
    return found[0] if len(found) == 1 else b""
