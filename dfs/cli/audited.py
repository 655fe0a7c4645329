"""Adds operators' commands to the audit trail, if that is on.

A command is recorded before it runs, with its options, so also if it fails or turns the trail off.
"""

from __future__ import annotations

import logging
import os
import re
import socket
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from dfs.errors import Failure
from dfs.remote.crypt import marks

if TYPE_CHECKING:
    from dfs import config

ASK_S = 1.0
_CHANGING = re.compile(
    r"(s3 \w+|web share|user( provider)?|node|disk|clock|session|quota|snapshot|mirror|class|scrub"
    r"|master|meta|audit|search|web mail) (?!list|status|run|diff|export|show|find|check|dumps)\w+"
    r"|s3 key self-service"
    r"|kms (?!status)\w+"
    r"|(volume|shard) (?!list)\w+|web links|trash (empty|keep)"
    r"|credential (?!list)\w+"
)
_SECRET = ("secret", "password", "token")
_SECRET_IN_URL = re.compile(r"(?<=://)[^/\s]*(?=@)|(?<=\?)\S+")


def record(context: click.Context, settings: config.Client) -> None:
    """Send the command's event. Nothing stops the command, which reports a cluster that is away."""
    import trio

    with suppress(Failure):
        logging.disable(logging.NOTSET if os.environ.get("DFS_DEBUG") else logging.CRITICAL)
        try:
            trio.run(_send, settings, _line(context))
        finally:
            logging.disable(logging.NOTSET)


def is_audited(context: click.Context) -> bool:
    name = context.command_path.partition(" ")[2]
    return bool(_CHANGING.fullmatch(name)) or (
        name == "fsck" and context.params.get("repair", False)
    )


def _text(value: object) -> str:
    """No plain name of an encrypted folder may reach the cluster, even in a command that fails."""
    text = os.fsdecode(value) if isinstance(value, bytes) else str(value)
    return f"{marks.SCHEME}…" if marks.is_meant(text) else text


def _line(context: click.Context) -> str:
    words = [context.command_path]
    for parameter in context.command.params:
        name, value = parameter.name or "", context.params.get(parameter.name or "")
        if (
            value is not None
            and value != ()
            and context.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE
        ):
            text = " ".join(map(_text, value)) if isinstance(value, tuple) else _text(value)
            text = "…" if any(word in name for word in _SECRET) else _SECRET_IN_URL.sub("…", text)
            option = parameter.opts[0] if isinstance(parameter, click.Option) else ""
            words += (option,) if value is True else (option, text)
    return os.fsencode(" ".join(filter(None, words))).decode(errors="replace")


async def _send(settings: config.Client, line: str) -> None:
    from dfs.client.masters.direct_queries import ask_all, conversing, leader_among
    from dfs.messages.audit import Event, RecordEvents
    from dfs.runtime.real import RealEnv

    env, sudo = RealEnv("cli"), os.environ.get("SUDO_UID", "")
    leader = leader_among(await ask_all(env, settings, ASK_S))
    if leader and leader.status and leader.status.audit and leader.status.audit.settings.is_on:
        uid = int(sudo) if os.getuid() == 0 and sudo.isdecimal() else os.getuid()
        events = (Event(uid, "command", detail=line),)
        asked = RecordEvents(env.random.token(8), f"command line on {socket.gethostname()}", events)
        await conversing(
            env, settings, leader.address, lambda to: to.call(asked, timeout_s=5 * ASK_S)
        )
