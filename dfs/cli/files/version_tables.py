"""Prints earlier files, for people and as JSON."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from dfs.cli import output
from dfs.cli.files.ls import user_name
from dfs.library.records import Version

if TYPE_CHECKING:
    from dfs.client.trash import LostPath


def show(found: Sequence[Version | LostPath], *, as_json: bool, nothing: str) -> None:
    """Print lost names, or say that there are none."""
    if as_json:
        output.emit_json([as_dict(one) for one in found])
        return
    if not found:
        output.remark(nothing)
        return
    output.lines(as_table([as_row(one) for one in found]))


def as_table(rows: list[list[str]]) -> list[str]:
    """Return the lines of a listing with these rows."""
    titles = ["id", "lost", "how", "by", "size", "kept until", "path"]
    return output.table([titles, *rows], right=frozenset({0, 4}))


def as_row(one: Version | LostPath) -> list[str]:
    """Return one version for `as_table`."""
    one = _as_version(one)
    is_directory = one.kind == "directory"
    return [
        output.shown(os.fsencode(str(one.id))),
        output.timestamp(one.lost_ns),
        one.how,
        one.by or ("-" if one.uid is None else user_name(one.uid)),
        "-" if is_directory else output.human_bytes(one.size_bytes),
        "-" if one.ends_ns is None else output.timestamp(one.ends_ns),
        output.shown(os.fsencode(one.path)) + "/" * is_directory,
    ]


def as_dict(one: Version | LostPath) -> dict[str, Any]:
    """Everything about one version, for JSON. Only a gateway reports `by`."""
    return {key: value for key, value in _as_version(one)._asdict().items() if key != "by" or value}


def _as_version(one: Version | LostPath) -> Version:
    if isinstance(one, Version):
        return one
    from dfs.library.cluster_history import version_of

    return version_of(one.path, one)
