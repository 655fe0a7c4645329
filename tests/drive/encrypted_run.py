"""Seeds of the simulator in an encrypted folder. The mount and S3 write ciphertext, as gocryptfs.

Besides the usual checks, no request has a plain name, line or sum, or the key.
"""

import hashlib
import re
from collections.abc import Iterable, Iterator

import msgspec

from dfs.remote.crypt.keys import Key
from dfs.remote.crypt.marks import CONFIG_NAME
from dfs.rules.namespace.encrypted_names import looks_encrypted
from tests.drive.shared_run import SharedRun
from tests.drive.simulate import Run
from tests.drive.users import PADDING

LINES = re.compile(rb"<\d+>\n-\n-\n|" + PADDING[:20])


def _values(message: object, field: str = "") -> Iterator[tuple[str, bytes]]:
    if isinstance(message, bytes):
        yield field, message
    elif isinstance(message, dict):
        for name, value in message.items():
            yield from _values(value, name)
    elif isinstance(message, list):
        for value in message:
            yield from _values(value, field)


def must_not_leak(route: str, body: bytes, key: Key, contents: Iterable[bytes]) -> None:
    """Every string of bytes is ciphertext, an encrypted name, or the sum of no plain file."""
    assert key.master not in body, "leaked: the key"
    assert not LINES.search(body), f"leaked: a line in {route}"
    for field, value in _values(msgspec.msgpack.decode(body)) if route.startswith("/sync") else ():
        if field == "data":
            key.contents.decrypt(value)
        elif field == "sum":
            sums = (hashlib.sha256(data).digest() for data in contents if data)
            assert value not in sums, "leaked: a sum"
        else:
            is_name = looks_encrypted(value) and field != "copy_of"
            assert is_name or value in (b"", CONFIG_NAME), f"leaked: {field} {value}"


class EncryptedRun(Run):
    async def play(self) -> None:
        await self.drives.encrypt()
        await super().play()

    def on_request(self, route: str, body: bytes) -> None:
        must_not_leak(route, body, self.drives.key, self.edits.whole or ())
        super().on_request(route, body)


class EncryptedSharedRun(EncryptedRun, SharedRun):
    """Bob's home around the share is plain."""
