"""The options by which a command finds the key management service, and its own token."""

import functools
from collections.abc import Callable
from typing import Any, NamedTuple, cast

import click

from dfs.config.text_file import absolute_path


class ServiceChoice(NamedTuple):
    """Absolute paths; "" for the default."""

    kms_file: str = ""
    token_file: str = ""


def service_options[F: Callable[..., Any]](function: F) -> F:
    """Decorator: adds the options, and passes them as `service`."""

    @click.option("--kms-file", metavar="FILE", help="Instead of `kms.toml` beside the key file.")
    @click.option("--token-file", metavar="FILE", help="Instead of the token in `kms.toml`.")
    @functools.wraps(function)
    def with_choice(*args: Any, kms_file: str | None, token_file: str | None, **others: Any) -> Any:
        paths = (absolute_path(path) if path else "" for path in (kms_file, token_file))
        return function(*args, service=ServiceChoice(*paths), **others)

    return cast(F, with_choice)
