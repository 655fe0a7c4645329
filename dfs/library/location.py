"""Chooses between the cluster and a web gateway, alike for commands, the library and fsspec.

What the caller names comes first. Then DFS_CONFIG, the cluster of `dfs local up`, this machine's
client.toml, and last DFS_WEB_URL with DFS_WEB_TOKEN. These two come before the machine's file for
a user who cannot read its key, and before both files in the small installation.
"""

from __future__ import annotations

import errno
import os
from dataclasses import dataclass, field
from importlib.util import find_spec

from dfs import config
from dfs.config import text_file
from dfs.errors import Code, Failure
from dfs.local.layout import default_root

MACHINE_CONFIG = "/etc/dfs/client.toml"  # the path used by the package and by the manual
URL_VARIABLE, TOKEN_VARIABLE = "DFS_WEB_URL", "DFS_WEB_TOKEN"
NEEDS_FULL = "needs the full installation of dfs, on Linux; this is the small one (dfs-client)"


@dataclass(frozen=True)
class Location:
    """The absolute path of a client.toml, or a gateway's URL with a token."""

    config: str = ""
    url: str = ""
    token: str = field(default="", repr=False)


def is_small_installation() -> bool:
    """Whether the cluster's client is not installed."""
    return find_spec("dfs.client") is None


def locate(config_or_url: str | os.PathLike[str] | None, token: str | None = None) -> Location:
    """Return what to connect to. Raises Failure(CONFIG)."""
    named = os.fspath(config_or_url or "")
    url = named if "://" in named else ""
    if not named:
        url = gateway_url() if token is None else os.environ.get(URL_VARIABLE, "")
    if url:
        token = token or os.environ.get(TOKEN_VARIABLE)
        if not token:
            text = f"a gateway needs a token: give one, or set {TOKEN_VARIABLE}"
            raise Failure(Code.CONFIG, text)
        return Location(url=text_file.cleaned(url), token=text_file.cleaned(token))
    if token is not None:
        raise Failure(Code.CONFIG, "a token is for a gateway: give its URL, such as https://HOST")
    if is_small_installation():
        text = f"give only {URL_VARIABLE} and {TOKEN_VARIABLE}: a client.toml {NEEDS_FULL}"
        raise Failure(Code.CONFIG, text, errno=errno.ENOTSUP)
    path = named or os.environ.get(config.ENVIRONMENT_VARIABLE) or default_config()
    return Location(config=os.path.abspath(os.path.expanduser(path)))


def gateway_url() -> str:
    """Return the environment's gateway if no configuration comes before it, or else ""."""
    url = "" if os.environ.get(config.ENVIRONMENT_VARIABLE) else os.environ.get(URL_VARIABLE, "")
    if not url or is_small_installation():
        return url
    return "" if os.path.exists(_local_config()) or _has_key(MACHINE_CONFIG) else url


def default_config() -> str:
    """Return the client.toml of the cluster of `dfs local up`, or otherwise that of this machine.

    Raises Failure(CONFIG).
    """
    for path in (_local_config(), MACHINE_CONFIG):
        if os.path.exists(path):
            return path
    text = "no cluster named: give --config FILE or DFS_CONFIG, or start one with `dfs local up`"
    if os.environ.get(URL_VARIABLE):
        text += f"; this needs the cluster's key, so {URL_VARIABLE} is not enough"
    raise Failure(Code.CONFIG, text)


def _local_config() -> str:
    return os.path.join(default_root(), "client.toml")


def _has_key(path: str) -> bool:
    try:
        return os.access(config.load(config.Client, path).key_file, os.R_OK)
    except Failure:
        return os.access(path, os.R_OK)  # a wrong file is reported, not passed over
