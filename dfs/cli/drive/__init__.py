"""`dfs drive`: the commands of the sync client (`dfs.remote.drive`)."""

import click

from dfs.cli.drive import choices, history, link, login, rewind, running, setup, shares, tray


@click.group("drive")
def command() -> None:
    """Keep a local folder the same as one of the cluster, through a web gateway.

    \b
      dfs drive login https://files.example.org
      dfs drive add ~/Drive
      dfs drive run
    """


for _one in (
    login.login,
    *setup.COMMANDS,
    *running.COMMANDS,
    *choices.COMMANDS,
    *shares.COMMANDS,
    *history.COMMANDS,
    rewind.rewind,
    link.link,
    tray.tray,
):
    command.add_command(_one)
