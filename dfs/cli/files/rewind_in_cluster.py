"""Runs a rewind in the command's own process, with the cluster's key or a credential."""

import os
import posixpath
from collections.abc import Callable
from typing import Self

import click
import msgspec

from dfs.cli.operators.accounts import registry_of
from dfs.cli.rewinding import Options, Summary, show_progress
from dfs.cli.target import CommandSession
from dfs.files.rewind.by_person import Suspect
from dfs.files.rewind.folder import Folder
from dfs.files.rewind.rewind import Rewind, Target
from dfs.files.trees import Progress
from dfs.files.user_files import Files
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.web.rewind_records import GatewayRecords, person_named, suspect_named
from dfs.messages.operations import Keep
from dfs.rules.namespace.snapshot_inodes import is_history


class _ShownProgress(Progress):
    async def check(self) -> None:
        show_progress(self.done, self.of)
        await super().check()


class InCluster:
    """A `dfs.cli.rewinding.Rewinder`."""

    def __init__(self, rewind: Rewind) -> None:
        self._rewind = rewind

    @classmethod
    async def of(
        cls, session: CommandSession, inode: int, path: bytes, options: Options, to: str | int
    ) -> Self:
        client, accounts = session.client, registry_of(session).accounts
        path, suspect = posixpath.normpath(b"/" + path.lstrip(b"/")), None
        if options.by is not None and client.rights is not None:
            suspect = Suspect(None, options.by)  # it is refused, for lack of the audit trail
        elif options.by is not None:
            suspect = await suspect_named(accounts, options.by)
        if client.rights is None and not is_history(inode):  # resolve its symlinks
            path = await AncestryFinder(client).path_of(inode) or path
        if client.rights is not None and not (options.remove_only or "0").isdecimal():
            raise click.UsageError("A credential cannot look up people: give --remove-only a uid.")
        target = Target(
            snapshot=os.fsencode(to) if isinstance(to, str) else None,
            time_ns=None if isinstance(to, str) else to,
            suspect=suspect,
            remove_only=await person_named(accounts, options.remove_only),
        )
        files = Files(session.env, client, session.caller, keep=Keep.ALONE)
        records = GatewayRecords.of_command(client, accounts)
        return cls(Rewind(Folder(files, inode, path), target, records, limit=options.limit))

    async def preview(self) -> Summary:
        return dict(msgspec.to_builtins(await self._rewind.preview()))

    async def run(self, on_snapshot: Callable[[str], None]) -> Summary:
        return dict(msgspec.to_builtins(await self._rewind.run(_ShownProgress(), on_snapshot)))
