"""Runs a file command in an encrypted folder. Its paths are `crypt://NAME/...`, also in its output.

One command works in one folder, so no plain file is copied or moved in or out by the servers.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import cast

from dfs.cli.exits import Exit
from dfs.cli.outcome import Outcome
from dfs.cli.target import EncryptedSession, FileSession, PlainSession, Target
from dfs.errors import Code, Failure, printable
from dfs.library import location
from dfs.library.encrypted import EncryptedBackend
from dfs.remote.crypt import keyring
from dfs.remote.crypt.marks import SCHEME


def run[R](target: Target, work: Callable[[FileSession], Awaitable[R]], paths: Sequence[str]) -> R:
    """Returns the work's exit code. It is 4 if a listing has left out what does not decrypt."""
    name = _folder_of(paths)
    found, folder, left_out = location.locate(SCHEME + name), keyring.get(name), Outcome()

    async def decrypting(plain: PlainSession) -> R:
        fs = await EncryptedBackend.checked(plain.fs, folder, folder.label.encode(), left_out.fail)
        return await work(EncryptedSession(plain.env, fs, plain))

    code = target.run_at(found, decrypting)
    return cast("R", Exit.PARTIAL) if left_out.failed and not code else code


def _folder_of(paths: Sequence[str]) -> str:
    names = [path.removeprefix(SCHEME).partition("/")[0] for path in paths]
    for path, name in zip(paths, names, strict=True):
        if not path.startswith(SCHEME) or name != names[0]:
            text = (
                f"all paths of this command must be in one encrypted folder, as {SCHEME}NAME/PATH"
            )
            raise Failure(Code.CONFIG, printable(f"{text}; `dfs get` and `put` copy in and out"))
    return names[0]
