"""Chooses the ends of a copy for a session with the cluster, or with a gateway."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from dfs.cli.files.copy_options import CopyOptions
from dfs.cli.files.local_side import LocalSide
from dfs.cli.output import fall_short
from dfs.cli.target import CommandSession, EncryptedSession, FileSession

if TYPE_CHECKING:
    from dfs.cli.files.transfer import Clone
    from dfs.library.sides import Side


@dataclass(frozen=True)
class Ends:
    """The two ends of a command's copies, with the options within the session's limits."""

    remote: Side
    local: LocalSide
    options: CopyOptions
    clone: Clone


def ends_of(session: FileSession, options: CopyOptions, *, takes_ciphertext: bool = True) -> Ends:
    """Return the ends for a session."""
    if isinstance(session, EncryptedSession):
        from dfs.cli.files.encrypted_side import EncryptedSide

        ends = ends_of(session.plain, options, takes_ciphertext=False)
        return replace(ends, remote=EncryptedSide(ends.remote, session.fs.paths))
    if isinstance(session, CommandSession):
        from dfs.library import cluster_side
        from dfs.library.plain_guard import PlainGuard

        guard = PlainGuard(session.client)
        side = cluster_side.ClusterSide(
            session,
            takes_ciphertext=takes_ciphertext,
            guard=guard,
            opens_to_teams=not options.preserve,
        )
        local = LocalSide(session.env, session.settings.cluster, side)
        clone = partial(cluster_side.clone, shares=options.clone, keeps_key=options.preserve)
        return Ends(side, local, options.bounded(session.settings), clone)
    from dfs.cli.files import web_side

    clone = partial(web_side.clone, shares=options.clone)
    return Ends(web_side.WebSide(session.fs), LocalSide(session.env), options, clone)


def warn_of_gateway(session: FileSession, options: CopyOptions, *, stores: bool = True) -> None:
    """Say beforehand what a copy into the cluster, or out of it, will not keep."""
    plain = session.plain if isinstance(session, EncryptedSession) else session
    if options.preserve and not isinstance(plain, CommandSession):
        lost = "owners, permissions or ACLs" if stores else "ACLs, attributes or hard links"
        text = f"through a gateway, -p keeps times, but no {lost}"
        fall_short(f"{text}; --best-effort accepts that")
