"""`dfs crypt`: the commands for end-to-end encrypted folders (`dfs.remote.crypt`)."""

import click

from dfs.cli.crypt import mounting, stored_path, unlocked, unlocking


@click.group("crypt")
def command() -> None:
    """Folders whose names and contents only their members' devices can read.

    \b
      dfs crypt create hr /teams/hr --output hr.pass
      dfs put pay.ods crypt://hr/
      dfs drive add ~/HR crypt://hr

    docs/use/encrypted-folders.md says what is not protected.
    """


for _one in (*unlocking.COMMANDS, *unlocked.COMMANDS, mounting.mount, stored_path.command):
    command.add_command(_one)
