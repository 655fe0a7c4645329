"""Chooses between the cluster and a web gateway, alike for commands, the library and fsspec.

What the caller names comes first. Then DFS_CONFIG, the cluster of `dfs local up`, this machine's
client.toml, and last DFS_WEB_URL with DFS_WEB_TOKEN. These two come before the machine's file for
a user who cannot read its key, and before both files in the small installation.

`crypt://NAME` is reached the way in which it was unlocked, whatever the environment names.
"""

import errno
import os
from dataclasses import dataclass, field, replace
from importlib.util import find_spec

from dfs import config
from dfs.config import text_file
from dfs.errors import Code, Failure, printable
from dfs.local.layout import default_root
from dfs.remote.crypt.marks import SCHEME

MACHINE_CONFIG = "/etc/dfs/client.toml"  # the path used by the package and by the manual
URL_VARIABLE, TOKEN_VARIABLE = "DFS_WEB_URL", "DFS_WEB_TOKEN"
NEEDS_FULL = "needs the full installation of dfs, on Linux; this is the small one (dfs-client)"


@dataclass(frozen=True)
class Location:
    """The absolute path of a client.toml, or a gateway's URL with a token.

    `encrypted` names an encrypted folder there. Paths in it begin with `prefix`.
    """

    config: str = ""
    url: str = ""
    token: str = field(default="", repr=False)
    encrypted: str = ""
    prefix: bytes = b""


def is_small_installation() -> bool:
    """Whether the cluster's client is not installed."""
    return find_spec("dfs.client") is None


def locate(config_or_url: str | os.PathLike[str] | None, token: str | None = None) -> Location:
    """Return what to connect to. Raises Failure(CONFIG)."""
    named = os.fspath(config_or_url or "")
    if named.startswith(SCHEME):
        return _of_encrypted(named.removeprefix(SCHEME).rstrip("/"), token)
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


def _of_encrypted(name: str, token: str | None) -> Location:
    from dfs.remote.crypt import keyring

    if "/" in name:
        text = f"connect to {SCHEME}{name.partition('/')[0]}, and give the path to each call"
        raise Failure(Code.CONFIG, printable(text))
    folder = keyring.get(name)
    if folder.is_share:
        text = f"{folder.label} is a share, which has no path: `dfs drive add` syncs it"
        raise Failure(Code.CONFIG, text, errno=errno.ENOTSUP)
    if folder.url:
        token = token or token_for(folder.url)
    return replace(locate(folder.url or folder.config, token), encrypted=name)


def token_for(url: str) -> str:
    """Return the environment's token if it is for that gateway, or else the sync client's."""
    from dfs.remote.drive.real.settings import read_machine

    is_named = text_file.cleaned(os.environ.get(URL_VARIABLE, "")).rstrip("/") == url
    token = (is_named and os.environ.get(TOKEN_VARIABLE)) or read_machine().tokens.get(url)
    if not token:
        remedy = f"set {URL_VARIABLE} and {TOKEN_VARIABLE}, or `dfs drive login {url}`"
        raise Failure(Code.CONFIG, f"you are not logged in at {url}: {remedy}")
    return text_file.cleaned(token)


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
