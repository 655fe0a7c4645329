"""Finds what a person should know before they confirm a plan. None of it changes the plan.

It names only paths of the plan, and people whom the folder's activity would name, too.
"""

import errno
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import aclosing
from itertools import islice

from dfs.client.alerts import alerts_about
from dfs.errors import ignoring, printable
from dfs.files.audit import reading
from dfs.files.audit.records import path_text
from dfs.files.rewind.by_person import audited_since_ns
from dfs.files.rewind.folder import Folder, time_text
from dfs.files.rewind.gateways import Gateways
from dfs.files.rewind.inquiry import open_files
from dfs.files.rewind.nodes import Node
from dfs.files.rewind.summary import RewindWarning, shown_path, text_of
from dfs.rules.namespace.paths import join
from dfs.rules.namespace.snapshot_inodes import present_of

OF_KIND_MAX = 40  # warnings of one kind
OF_PERSON_MAX = 3  # files that are named of one person
AUDIT_S = 10.0
_WRITING = "create", "save", "write", "truncate", "rename"


class Cautions:
    """`time_ns` is the moment to which the plan goes back."""

    def __init__(
        self, folder: Folder, gateways: Gateways, nodes: Sequence[Node], time_ns: int
    ) -> None:
        self._folder, self._gateways, self._time_ns = folder, gateways, time_ns
        self._changing = [node for node in nodes if node.changes]

    async def find(self, *, is_by_person: bool) -> list[RewindWarning]:
        if not self._changing:
            return []
        kinds = [
            await self._of_access(),
            await self._of_alerts(),
            await self._of_shares(),
            [*self._of_pid_files(), *await self._of_readers()],
            list(self._of_mixed_writes()) if is_by_person else await self._of_colleagues(),
        ]
        return [warning for found in kinds for warning in _first_of(found)]

    async def _of_access(self) -> list[RewindWarning]:
        if not await self._folder.are_snapshots_closed():
            return []
        return [RewindWarning("undo", ".", "only root may use snapshots, and so undo this rewind")]

    async def _of_alerts(self) -> list[RewindWarning]:
        folder, found = self._folder, list[RewindWarning]()
        if folder.files.client.rights is not None:
            return found
        for alert in await alerts_about(await folder.shard(), folder.inode):
            if folder.since_ns <= alert.began_ns < self._time_ns:
                began = time_text(alert.began_ns)
                text = f"a mass change began here before that moment, at {began}"
                if any(one.number == alert.protected for one in await folder.snapshots()):
                    text += f"; to undo all of it, rewind to {text_of(alert.protected_name)}"
                found.append(RewindWarning("mass_change", ".", text))
        return found

    async def _of_shares(self) -> list[RewindWarning]:
        """A share that is younger than the old contents was never meant to show them."""
        shown, paths = await self._folder.compute(_shown_by, self._changing)
        for above in await self._folder.folders_above():
            shown[above.inode], paths[above.inode] = shown[self._folder.inode], ".."
        found = list[RewindWarning]()
        for inode, what in await self._gateways.opened_since(self._time_ns, +shown):
            files = "its earlier contents"
            if shown[inode] > 1 or paths[inode] in (".", ".."):
                files = f"{shown[inode]:,} restored {'file' if shown[inode] == 1 else 'files'}"
            text = (
                f"{what} is from after that moment, and will show {files}; end it first if needed"
            )
            found.append(RewindWarning("share", paths[inode], text))
        if found and self._folder.files.caller.actor is not None:  # a guest sees no other shares
            text = "people who have got access after that moment may see restored files"
            return [RewindWarning("share", ".", text)]
        return sorted(found, key=lambda one: one.path)

    def _of_pid_files(self) -> Iterator[RewindWarning]:
        for node in self._changing:
            if node.place and node.place.name.endswith(b".pid") and node.loses_contents:
                text = (
                    "if its program still runs, stop it first, or it may overwrite restored files"
                )
                yield RewindWarning("running", shown_path(node), text)

    async def _of_readers(self) -> list[RewindWarning]:
        """As after any save, a program keeps the file that it has opened."""
        replaced = [
            node
            for node in self._changing
            if node.place and node.target and node.loses_contents and not node.in_place
        ]
        found = await open_files(self._folder.files.client, replaced, with_readers=True)
        text = "a program has it open, and may go on reading the present contents: restart it"
        return [
            RewindWarning("running", shown_path(node), f"{text} ({printable(client)})")
            for node, client in found.items()
        ]

    def _of_mixed_writes(self) -> Iterator[RewindWarning]:
        for node in (one for one in self._changing if one.contents and one.loses_since_ns):
            text = (
                f"what others have written into it since {time_text(node.loses_since_ns)} goes, too"
            )
            yield RewindWarning("colleague", shown_path(node), text)

    async def _of_colleagues(self) -> list[RewindWarning]:
        """People with few files come first, so that the damage does not hide their work."""
        losing = [
            node
            for node in self._changing
            if node.place and node.loses_contents and not node.is_folder
        ]
        caller, writers = self._folder.files.caller, await self._writers(losing)
        by_person = defaultdict[int, list[Node]](list)
        for node in losing:
            is_new = node.known.btime_ns > self._time_ns
            for uid in writers.get(node) or [node.known.uid] * is_new:
                by_person[uid].append(node)
        by_person.pop(caller.uid if caller.actor is None else caller.actor, None)
        found = list[RewindWarning]()
        for uid, nodes in sorted(by_person.items(), key=lambda one: len(one[1])):
            name = await self._gateways.name_of(uid)
            for node in nodes[:OF_PERSON_MAX]:
                text = f"{name}'s changes go" if node.target else f"{name}'s new file is removed"
                found.append(RewindWarning("colleague", shown_path(node), text))
            if (more := len(nodes) - OF_PERSON_MAX) > 0:
                text = f"{name}'s work on {more:,} more {'file' if more == 1 else 'files'} goes"
                found.append(RewindWarning("colleague", ".", text))
        return found

    async def _writers(self, nodes: list[Node]) -> dict[Node, dict[int, None]]:
        """Return who has written these files, as far as the audit trail tells in time."""
        folder, found = self._folder, defaultdict[Node, dict[int, None]](dict)
        if not nodes or await audited_since_ns(folder) is None:
            return found
        by_path = {path_text(join(folder.path, node.path(target=False))): node for node in nodes}
        asked = reading.Question(
            path=path_text(folder.path), actions=_WRITING, since_ns=self._time_ns
        )
        with folder.files.env.clock.move_on_after(AUDIT_S), ignoring(errno.ENOENT):
            async with aclosing(reading.newest_first(folder.files.client, asked)) as pages:
                async for page in pages:
                    for record in (one for one in page if not one.is_rewind):
                        is_save = record.action == "rename" and record.detail
                        is_write = is_save or record.action != "rename"
                        if is_write and (node := by_path.get(record.to or record.path)):
                            found[node][record.uid] = None
        return found


def _shown_by(nodes: list[Node]) -> tuple[Counter[int], dict[int, str]]:
    """Return how many returning files each inode leads to, and the inodes' paths."""
    counts, paths = Counter[int](), dict[int, str]()
    for file in nodes:
        is_shown = file.crosses or (file.returns and not file.is_folder)
        node = file if is_shown and file.target is not None else None
        while node is not None:
            inodes = (present_of(one.inode) for one in (node.present, node.frozen) if one)
            for inode in dict.fromkeys(inodes):
                counts[inode] += 1
                paths[inode] = paths.get(inode) or shown_path(node)
            node = node.folder(target=True)
    return counts, paths


def _first_of(found: list[RewindWarning]) -> Iterator[RewindWarning]:
    yield from islice(found, OF_KIND_MAX)
    if (more := len(found) - OF_KIND_MAX) > 0:
        yield RewindWarning(found[0].kind, ".", f"there are {more:,} more warnings of this kind")
