"""Wraps and unwraps the key file of a storage class, for `dfs class key`.

The key itself never changes. A file is replaced in one step, and only after the service has
unwrapped its new form (K1). A new key is never written in plain.
"""

import os

from dfs import config
from dfs.admin.formatting import counted
from dfs.cli import output
from dfs.cli.operators import class_keys
from dfs.cli.operators.kms_options import ServiceChoice
from dfs.client.masters.direct_queries import ask_all, leader_among
from dfs.config import text_file
from dfs.errors import Code, Failure
from dfs.net.kms.settings import path_in
from dfs.net.kms.transit import open_transit
from dfs.net.kms.wrapped import KEY_BYTES, WrappedKey, key_file_text, parse_key_file
from dfs.runtime import Env

ASK_S = 2.0


class KeyFile:
    """The file NAME.key. `settings` is None on a machine without a cluster's configuration."""

    def __init__(
        self,
        env: Env,
        name: str,
        directory: str | None,
        settings: config.Client | None,
        service: ServiceChoice,
    ) -> None:
        self._env, self._name, self._directory, self._settings = env, name, directory, settings
        self._cluster_key = settings.key_file if settings and not directory else ""
        self.path = class_keys.path_of(name, directory, self._cluster_key)
        kms_file = service.kms_file or (path_in(settings) if settings else "")
        self._service = env, kms_file, service.token_file

    async def wrap(self, transit_key: str) -> None:
        """Wrap the file's key with a transit key's newest version. Without a file, make a key."""
        old = self._read() if self._exists() else None
        if old is None:
            await self._must_be_new_in_cluster()
        async with open_transit(*self._service) as transit:
            key = await transit.unwrap(old) if isinstance(old, WrappedKey) else old
            wrapped = await transit.wrap(transit_key, key or self._env.random.token(KEY_BYTES))
        if old is None:
            class_keys.make(self._name, self._directory, self._cluster_key, key_file_text(wrapped))
        else:
            class_keys.rewrite(self.path, key_file_text(wrapped))
        which = "a new key" if old is None else "the existing key"
        output.remark(f"{which} is wrapped with version {wrapped.version} of {transit_key}")
        if isinstance(old, bytes):
            output.remark("its plain copies, also in backups, still open the packs")

    async def unwrap(self) -> None:
        old = self._read()
        if isinstance(old, bytes):
            raise Failure(Code.CONFIG, f"{self.path} is not wrapped")
        async with open_transit(*self._service) as transit:
            key = await transit.unwrap(old)
        class_keys.rewrite(self.path, key_file_text(key))
        output.remark("the file has the plain key now")

    def _exists(self) -> bool:
        return os.path.lexists(self.path)

    def _read(self) -> bytes | WrappedKey:
        key = parse_key_file(text_file.read(self.path))
        if key is None:
            raise Failure(Code.CONFIG, f"{self.path} has no key: restore it from a backup")
        return key

    async def _must_be_new_in_cluster(self) -> None:
        """A new key would be copied over the one that packs need."""
        answers = await ask_all(self._env, self._settings, ASK_S) if self._settings else []
        leader = leader_among(answers)
        servers = leader.status.servers if leader and leader.status else ()
        storages = [one.setup.storage for one in servers if one.setup and one.setup.storage]
        name = self._name
        if having := [one for one in storages if name in dict(one.keys) or one.key_problem(name)]:
            text = f"{self.path} is missing, but is on {counted(len(having), 'chunkserver')}"
            raise Failure(Code.CONFIG, f"{text}: run this there, or use another name for a new key")
