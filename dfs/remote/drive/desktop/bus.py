"""Blocking calls on the session bus. Every failure is an OSError."""

import errno
from typing import Any

from jeepney import MessageType
from jeepney.io.blocking import open_dbus_connection

ANSWER_S = 10.0


def connect() -> Any:
    """Return jeepney's connection, which is a context."""
    try:
        return open_dbus_connection("SESSION", auth_timeout=ANSWER_S)
    except KeyError, ValueError, RuntimeError:
        raise OSError(errno.EINVAL, "DBUS_SESSION_BUS_ADDRESS names no usable bus") from None


def call(connection: Any, message: Any) -> Any:
    """Return the answer's body. Other messages that arrive meanwhile are dropped."""
    answer = connection.send_and_get_reply(message, timeout=ANSWER_S)
    if answer.header.message_type is MessageType.error:
        raise OSError(errno.EIO, " ".join(map(str, answer.body)))
    return answer.body
