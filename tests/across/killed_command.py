"""killed_command STEPS UID GID WORDS: runs `dfs WORDS` for a user, for so many changes."""

import os
import signal
import sys

from dfs.cli import main, target
from dfs.files.user_files import Files
from dfs.messages.common import Credentials


def run():
    steps, uid, gid = (int(sys.argv.pop(1)) for _ in range(3))
    perform, left = Files.perform, iter(range(steps))

    async def counted(files, operation):
        if next(left, None) is None:
            await files.commit()
            os.kill(os.getpid(), signal.SIGKILL)
        return await perform(files, operation)

    Files.perform = counted
    target.acting_user = lambda: Credentials(uid, uid, (gid,))
    print(os.getpid(), flush=True)
    main.main()


if __name__ == "__main__":
    run()
