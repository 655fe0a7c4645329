"""The file `kms.toml`: where the key management service is, and how long keys stay in memory.

No error shows a value of the file or the token, since people paste secrets in wrong places.
"""

import posixpath
import re
from dataclasses import dataclass, fields, replace
from typing import NamedTuple

from dfs.config import Chunkserver, Client, loader, text_file, toml_text, unknown_keys
from dfs.errors import Code, Failure, printable
from dfs.net.http.forward_proxy import PORTS, is_loopback
from dfs.runtime import Env

FILE_NAME = "kms.toml"
KEEP_MAX_S, TIMEOUT_MAX_S = 366 * 86_400, 60

_LABEL = r"[-\w]{1,63}"
_HOST = rf"{_LABEL}(?:\.{_LABEL})*\.?|\[[0-9a-f:.]+\]"
_ADDRESS = re.compile(rf"(https?)://({_HOST})(?::(\d{{1,5}}))?/*", re.ASCII)
_PATH = re.compile(r"\w[-\w.]*(/\w[-\w.]*)*", re.ASCII)
_TOKEN = re.compile(r"[!-~]{1,8192}")


class Origin(NamedTuple):
    is_secure: bool
    host: str
    port: int


@dataclass(frozen=True)
class KmsSettings:
    """The keys of `kms.toml`. Relative paths begin at its directory."""

    address: str  # https://HOST[:PORT]
    token_file: str
    mount: str = "transit"  # the path of the transit engine
    namespace: str = ""
    ca_file: str = ""  # the authorities to trust instead of the system's
    refresh_s: float = 60.0  # interval at which servers unwrap their keys again
    keep_s: float = 3600.0  # how long a key stays in memory after its last unwrapping
    timeout_s: float = 5.0  # for one request

    @property
    def origin(self) -> Origin:
        """Raises ValueError with a line for the user."""
        found = _ADDRESS.fullmatch(self.address.strip().lower())
        port = int(found[3] or PORTS[found[1]]) if found else 0
        if not found or not 0 < port < 1 << 16:
            raise ValueError("expected https://HOST[:PORT]")
        if found[1] == "http" and not is_loopback(found[2]):
            raise ValueError("keys and the token would travel unencrypted: use https://")
        return Origin(found[1] == "https", found[2], port)


def path_in(config: Chunkserver | Client) -> str:
    """Return where a process with this configuration looks for the file."""
    return config.kms_file or posixpath.join(posixpath.dirname(config.key_file), FILE_NAME)


def read_settings(env: Env, path: str) -> KmsSettings:
    """Blocks. Raises Failure(CONFIG)."""
    remedy = "it names the key management service (docs/operate/security.md)"
    return parse_settings(_read(env, path, remedy), path)


def read_token(env: Env, path: str) -> str:
    """Blocks. Raises Failure(CONFIG)."""
    data = _read(env, path, "it has the token for the key management service")
    token = text_file.cleaned(text_file.secret_in(data, path))
    if not _TOKEN.fullmatch(token):
        raise Failure(Code.CONFIG, f"{printable(path)} has no token: write it there, on one line")
    return token


def _read(env: Env, path: str, purpose: str) -> bytes:
    try:
        return env.disk.read_file(path)
    except OSError as error:
        is_token = posixpath.basename(path).startswith(("hvs.", "hvb.", "s.", "b."))
        name = "a token was given instead of its file" if is_token else printable(path)
        raise Failure(Code.CONFIG, f"{name}: {error.strerror}; {purpose}") from None


def parse_settings(text: bytes, path: str) -> KmsSettings:
    """Raises Failure(CONFIG)."""
    try:
        table = toml_text.parse(text)
    except ValueError as error:
        line = re.search(r"line \d+", str(error))
        problem = f"{line[0] if line else 'its end'} is not valid TOML"
        raise Failure(Code.CONFIG, f'{path}: {problem}: write key = "value", in UTF-8') from None
    known = dict.fromkeys(one.name for one in fields(KmsSettings))
    if problem := unknown_keys.problem(known, table):
        raise Failure(Code.CONFIG, f"{path}: {problem}")
    settings = _normalized(loader.from_table(KmsSettings, table, path), posixpath.dirname(path))
    if problem := _problem_of(settings):
        raise Failure(Code.CONFIG, f"{path}: {problem}")
    return settings


def _normalized(settings: KmsSettings, directory: str) -> KmsSettings:
    return replace(
        settings,
        token_file=text_file.absolute_path(settings.token_file, directory),
        ca_file=settings.ca_file and text_file.absolute_path(settings.ca_file, directory),
        mount=settings.mount.strip("/"),
        namespace=settings.namespace.strip("/"),
    )


def _problem_of(settings: KmsSettings) -> str:
    try:
        _ = settings.origin
    except ValueError as error:
        return f"address: {error}"
    if not (settings.token_file + settings.ca_file).isprintable():
        return "token_file and ca_file are paths, without control characters"
    if not _PATH.fullmatch(settings.mount):
        return 'mount: expected a path like "transit"'
    if settings.namespace and not _PATH.fullmatch(settings.namespace):
        return 'namespace: expected a path like "teams/storage"'
    if settings.keep_s > KEEP_MAX_S or settings.timeout_s > TIMEOUT_MAX_S:
        return "keep_s is at most a year, and timeout_s a minute"
    if settings.keep_s < 2 * settings.refresh_s:
        return "keep_s has to be at least twice refresh_s, or keys expire while the service works"
    return ""
