"""Plans the undoing of one person's or device's changes, from the audit trail.

A file's earlier contents and permissions come from the newest snapshot before the suspect's first
change. If a colleague has written it since that snapshot, the version in the trash is preferred.
Nothing is planned, or told, of names in directories that the user cannot list (R3).
"""

import errno
import stat
from collections import Counter
from collections.abc import Callable
from contextlib import aclosing
from typing import NamedTuple

from dfs.client.tree import Tree
from dfs.errors import NO_SNAPSHOT, Failure, ignoring
from dfs.files.audit import reading
from dfs.files.audit.records import Record, path_text
from dfs.files.rewind.batches import compare, in_parallel
from dfs.files.rewind.differences import note_differences
from dfs.files.rewind.folder import Folder, RefusedError, time_text
from dfs.files.rewind.nodes import Node, Place, Reason, Remainder, gates_of, permissions_differ
from dfs.files.rewind.readers import Gates, behind
from dfs.files.rewind.stories import ACTIONS, Aspect, Spot, Stories, Story
from dfs.messages.common import ROOT, Attributes
from dfs.messages.rewind import TrashedFile
from dfs.messages.snapshots import Snapshot
from dfs.messages.trash import ListLost, LostNames
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may
from dfs.rules.namespace.rewinding import can, can_list
from dfs.rules.namespace.snapshot_inodes import present_of

CLOCKS_DIFFER_NS = 10**9  # the trash has a client's time, and the trail the leader's


class Suspect(NamedTuple):
    """`is_person` gets a record's uid and time. `device` is a laptop's name or a mount's host."""

    is_person: Callable[[int, int], bool] | None
    device: str

    def has_made(self, record: Record) -> bool:
        if self.is_person is not None and not self.is_person(record.uid, record.time_ns):
            return False
        return self.device in ("", device_of(record), record.address)


def device_of(record: Record) -> str:
    """A mount describes itself as `HOST pid PID MOUNTPOINT`, after the name of its credential."""
    host, is_mount, _ = record.via.partition(" pid ")
    return record.device or (host.rpartition(": ")[2] if is_mount and "," not in host else "")


async def audited_since_ns(folder: Folder) -> int | None:
    """Return when the trail began; None unless it covers the folder, and the user can read it."""
    if folder.files.client.rights is not None:
        return None
    status = await reading.status_of(shard := await folder.shard())
    is_covered = not status.settings.folders
    for audited in status.settings.folders:
        is_covered |= await Tree(shard, ROOT).is_within(folder.inode, audited)
    return status.trail if status.settings.is_on and is_covered else None


async def plan(folder: Folder, suspect: Suspect, since_ns: int) -> list[Node]:
    snapshots = await folder.snapshots()
    # A file's path in the snapshot before is known only from the records since that one.
    first_ns = next((one.taken_ns for one in snapshots if one.taken_ns <= since_ns), since_ns)
    moved_ns = await _last_volume_move_ns(folder, first_ns)
    if moved_ns > since_ns:  # the trail has its copying as the creation of all files
        text = f"a volume here has moved to another shard at {time_text(moved_ns)}"
        raise RefusedError("moved", errno.EINVAL, f"{text}: give a later time")
    first_ns = max(first_ns, moved_ns)
    stories = Stories(
        folder.path, lambda one: one.time_ns > since_ns and suspect.has_made(one), folder.admit
    )
    top = path_text(folder.path)
    question = reading.Question(path=top, actions=ACTIONS, since_ns=first_ns + 1)
    async with aclosing(reading.oldest_first(folder.files.client, question)) as pages:
        async for page in pages:
            for record in page:
                if record.action == "rename" and f"{top}/".startswith(f"{record.to}/"):
                    text = f"the folder has its path only since {time_text(record.time_ns)}"
                    raise RefusedError("moved", errno.EINVAL, f"{text}: rewind a folder above it")
                stories.add(record)
    if not stories.has_met_suspect:
        text = "the audit trail has no change of theirs in this folder since then"
        raise RefusedError("no_changes", errno.ENOENT, f"{text}: check the name and the time")
    usable = [one for one in snapshots if one.taken_ns >= first_ns]
    return await _Planning(folder, stories, usable, first_ns).run()


async def _last_volume_move_ns(folder: Folder, since_ns: int) -> int:
    """Return when a volume in or around the folder has last changed its shard, or 0."""
    client, top = folder.files.client, path_text(folder.path).rstrip("/") + "/"
    question, last_ns = reading.Question(actions=("volume-move",), since_ns=since_ns), 0
    if len(client.shards) > 1:
        async with aclosing(reading.oldest_first(client, question)) as pages:
            async for page in pages:
                for record in page:
                    if top.startswith(f"{record.path}/") or record.path.startswith(top):
                        last_ns = record.time_ns
    return last_ns


def _is_written_in_trash(file: TrashedFile) -> bool:
    """An mtime in the future was set, not written."""
    return file.lost_ns < file.attributes.mtime_ns <= file.attributes.ctime_ns


class _Planning:
    def __init__(
        self, folder: Folder, stories: Stories, snapshots: list[Snapshot], first_ns: int
    ) -> None:
        self._folder, self._client, self._caller = folder, folder.files.client, folder.files.caller
        self._stories, self._snapshots, self._first_ns = stories, snapshots, first_ns
        self._nodes = {story: Node(None, None) for story in (stories.top, *stories.all)}
        self._hidden = set[Story]()  # those below a closed folder
        self._seen = {stories.top}
        self._claimed = set[tuple[int, int]]()  # directory and id of losses that have a story
        self._tops: dict[int, tuple[Attributes | None, Gates]] = {}  # the folder in each snapshot

    async def run(self) -> list[Node]:
        top = self._nodes[self._stories.top]
        top.place = top.target = Place(None, b"")
        top.present = await self._client.attributes(self._folder.inode)
        top.outer_folders = behind((), *await self._folder.folders_above())
        for story in self._stories.all:
            node = self._nodes[story]
            node.place = node.target = self._place(story.spot)
        suspected = [
            story
            for story in self._stories.all
            if story.suspect_since and (story.spot or story.target)
        ]
        # The trash's times precede the trail's, so the last loss of a name is the nearest to all.
        for story in sorted(suspected, key=lambda one: -one.last_move):
            await self._find(story)
            if story.target is not None:
                await self._find(story.target.parent)
        await in_parallel(suspected, self._plan)
        if self._stories.top.suspect_since:
            await self._plan_state(self._stories.top, top)
        self._leave_hard_links()
        for story in self._stories.all:
            self._note_colleagues_work(story)
        return list(self._nodes.values())

    def _place(self, spot: Spot | None) -> Place | None:
        return None if spot is None else Place(self._nodes[spot.parent], spot.name)

    # -- where each file is

    async def _find(self, story: Story) -> None:
        """Look up a story's file, after the folders that it is or was last in."""
        above = list[Story]()
        while story not in self._seen:
            self._seen.add(story)
            above.append(story)
            story = story.last_spot.parent if story.last_spot else story
        for one in reversed(above):
            if one.last_spot is not None and self._is_closed(one.last_spot.parent):
                self._hidden.add(one)
            else:
                await self._look_up(one)

    async def _look_up(self, story: Story) -> None:
        node, spot = self._nodes[story], story.spot
        if spot is None and not story.has_crossed:
            await self._look_up_removed(story, node)
        elif spot is not None and self._is_open(spot.parent):
            with ignoring(errno.ENOENT, errno.ENOTDIR):
                directory = self._nodes[spot.parent].known.inode
                node.present = await self._client.lookup(directory, spot.name)

    async def _look_up_removed(self, story: Story, node: Node) -> None:
        removed_ns = story.spots[-1][0]
        changed_ns = min(story.suspect_since.values(), default=removed_ns)
        frozen = await self._frozen(story, changed_ns)
        losses = await self._losses_at(story.last_spot)
        found = [one for one in losses if (one.directory, one.id) not in self._claimed]
        has_same_inode = not (story.saved_ns or story.is_rewound)
        if frozen is not None and (has_same_inode or self._is_in_snapshot(story, changed_ns)):
            found = [one for one in found if one.attributes.inode == present_of(frozen.inode)]
        elif story.target is not None:
            settled_ns = self._settled_ns(story, removed_ns)
            found = [one for one in found if one.attributes.btime_ns <= settled_ns < one.lost_ns]
        if story.target is not None:  # others may have written through a link in a closed folder
            found = [one for one in found if not _is_written_in_trash(one)]
        if trashed := min(found, key=lambda one: abs(one.lost_ns - removed_ns), default=None):
            self._claimed.add((trashed.directory, trashed.id))
            node.present = trashed.attributes
            node.trashed = None if story.target is None else trashed
        else:
            node.frozen = frozen

    def _is_closed(self, story: Story) -> bool:
        """A removed folder of which nothing is kept is neither closed nor open."""
        is_known = self._nodes[story].present or self._nodes[story].frozen
        return story in self._hidden or (is_known is not None and not self._is_open(story))

    def _is_open(self, story: Story) -> bool:
        known = self._nodes[story].present or self._nodes[story].frozen
        return known is not None and can_list(known, self._caller)

    # -- what each file shall become

    async def _plan(self, story: Story) -> None:
        node = self._nodes[story]
        node.target = self._place(story.target)
        if not all(self._is_open(one.parent) for one in (story.spot, story.target) if one):
            node.leave()
        elif story.has_crossed and Aspect.PLACE in story.suspect_since:
            node.leave(Reason.MOVED_OUT)
        elif node.present is None and node.frozen is None:
            node.leave("" if node.place else Reason.NOT_KEPT)
        elif node.target is not None and node.present is None:
            await self._compare(node)
            if not self._is_in_snapshot(story, min(story.suspect_since.values())):
                node.remains += (Remainder.OUTDATED,)
        elif node.target is not None:
            await self._plan_state(story, node)
        if node.trashed is not None and node.folders_then is None:
            await self._note_folders(story, node)

    async def _plan_state(self, story: Story, node: Node) -> None:
        since = dict(story.suspect_since)
        moved_ns = since.pop(Aspect.PLACE, 0)
        written_ns = since.get(Aspect.CONTENTS)
        if written_ns and await self._plan_version(story, node, written_ns):
            del since[Aspect.CONTENTS]
        if await self._undoes_permissions_of_save(story):
            since.setdefault(Aspect.PERMISSIONS, story.suspect_save_ns)
        if not since and self._was_in_read_only_folder(story):  # it may have to be copied
            since[Aspect.PLACE] = moved_ns
        if not since:
            return
        frozen = node.frozen = await self._frozen(story, min(since.values()))
        if frozen is None or stat.S_ISDIR(frozen.mode) != node.is_folder:
            node.frozen, node.problem = None, Reason.NOT_KEPT
            if Aspect.CONTENTS in since:
                self._keep_behind_its_gates(story)
            return
        await self._compare(node)
        if node.contents and node.known.mtime_ns > min(since.values()):
            self._keep_behind_its_gates(story)  # the trail may have that write under a hard link
        node.contents &= Aspect.CONTENTS in since
        node.attributes &= Aspect.CONTENTS in since
        if node.trashed is not None:  # a version returns with its own permissions
            version, is_root = node.trashed.attributes, self._caller.uid == 0
            node.permissions |= permissions_differ(frozen, version, with_owner=is_root)
        node.permissions &= Aspect.PERMISSIONS in since
        is_restored = node.contents or Aspect.PERMISSIONS in since
        node.remains = tuple(one for one in node.remains if is_restored and one != Remainder.CLASS)
        if node.contents and (snapshot := self._before(min(since.values()))) is not None:
            node.loses_since_ns = snapshot.taken_ns * (story.written_ns > snapshot.taken_ns)

    def _leave_hard_links(self) -> None:
        """No contents are put into a file that keeps other names. A removed name gets a copy.

        The trail does not tell who has changed a file through a name that is gone by now.
        """
        gained = Counter[int]()  # names, by inode
        for node in self._nodes.values():
            if node.present is not None:
                gained[node.present.inode] += (node.target is not None) - (node.place is not None)
        for story, node in self._nodes.items():
            if node.frozen is None or node.is_folder:
                continue
            file = node.known
            node.has_other_links = node.frozen.nlink > 1
            if file.inode != present_of(node.frozen.inode):
                continue
            has_links = file.nlink + gained[file.inode] > 1
            is_unclear = story.is_rewound and node.has_other_links
            if node.contents and (has_links or is_unclear):
                if node.place is None and not story.colleague_ns and can(file, self._caller, READ):
                    node.copy_instead()
                else:
                    node.leave(Reason.HARD_LINKS)
            elif node.permissions and is_unclear:
                node.leave(Reason.HARD_LINKS)

    def _note_colleagues_work(self, story: Story) -> None:
        """A colleague may have relied on permissions or a place that the suspect had chosen."""
        added_ns = max(story.written_ns, 0 if story.suspect_since else story.moved_ns)
        holders = story.with_folders(lambda one: one.spot_at(added_ns))
        if added_ns and any(one.has_suspect_access_at(added_ns) for one in holders):
            self._keep_behind_its_gates(story)

    def _keep_behind_its_gates(self, story: Story) -> None:
        last = story.with_folders(lambda one: one.last_spot)
        self._nodes[story].kept_behind = gates_of([self._nodes[one] for one in last])

    async def _undoes_permissions_of_save(self, story: Story) -> bool:
        """A saved file has new ones, or those of the old file. So a colleague's change stays."""
        snapshot = self._before(story.suspect_save_ns)
        if snapshot is None or story.colleague_ns > snapshot.taken_ns:
            return False
        return await self._frozen(story, story.suspect_save_ns) is not None

    def _was_in_read_only_folder(self, story: Story) -> bool:
        """Whether it was removed from such a one. Only the folder that it returns to is opened."""
        last, target = story.last_spot, story.target
        if story.spot is not None or last is None or target is None or last.parent is target.parent:
            return False
        folder = self._nodes[last.parent].present
        return folder is not None and not may(folder, self._caller, WRITE | EXECUTE)

    async def _plan_version(self, story: Story, node: Node, changed_ns: int) -> bool:
        """Take what the suspect's first change has replaced or emptied, if no snapshot has that."""
        if not story.left_version or self._is_in_snapshot(story, changed_ns):
            return False
        found, settled_ns = list[TrashedFile](), self._settled_ns(story, changed_ns)
        for spot in dict.fromkeys((story.last_spot, story.spot_at(changed_ns))):
            found += await self._losses_at(spot)
        for inode in dict.fromkeys((node.known.inode, *(one.attributes.inode for one in found))):
            found += await self._losses(inode, b"")
        latest_ns = changed_ns + CLOCKS_DIFFER_NS
        if story.rewound_ns > changed_ns:  # what the rewind has replaced is the suspect's
            latest_ns = min(latest_ns, (changed_ns + story.rewound_ns) // 2)
        fitting = [
            one for one in found if one.attributes.btime_ns <= settled_ns < one.lost_ns <= latest_ns
        ]
        may_have_it = story.is_rewound and self._first_ns < node.known.mtime_ns <= settled_ns
        if may_have_it and not fitting:
            return True
        if story.has_left_trash and not fitting:  # it may have lost that version again
            fitting = [
                one
                for one in found
                if self._first_ns < one.attributes.mtime_ns <= settled_ns < one.lost_ns
            ]
        if not fitting:
            return (
                story.is_rewound
                and node.known.mtime_ns <= settled_ns
                and not self._before(changed_ns)
            )
        node.trashed = min(fitting, key=lambda one: one.lost_ns)
        if node.place is None:
            node.present = node.trashed.attributes
        return True

    async def _compare(self, node: Node) -> None:
        assert node.frozen is not None
        pair = node.frozen.inode, 0 if node.present is None else node.present.inode
        note_differences(node, (await compare(self._client, [pair]))[0], self._folder)

    # -- the trash

    def _settled_ns(self, story: Story, changed_ns: int) -> int:
        """Return a time between the last write that stays and a change of the suspect."""
        written_ns = max(story.written_ns, self._first_ns)
        return written_ns + min(CLOCKS_DIFFER_NS, (changed_ns - written_ns) // 2)

    async def _losses_at(self, spot: Spot | None) -> list[TrashedFile]:
        directory = None if spot is None else self._nodes[spot.parent].present
        return await self._losses(directory.inode, spot.name) if spot and directory else []

    async def _losses(self, directory: int, name: bytes) -> list[TrashedFile]:
        """Return what the trash has under a name, the oldest first."""
        with ignoring(errno.ENOENT, errno.EACCES):
            asked = ListLost(directory, self._caller, name, moved=True, with_attributes=True)
            return [
                TrashedFile(directory, name, one.id, one.lost_ns, one.attributes)
                for one in (await self._client.cluster_call(asked, LostNames)).lost
                if one.attributes is not None and not one.has_moved_on
            ]
        return []

    # -- snapshots

    def _before(self, time_ns: int) -> Snapshot | None:
        return next((one for one in self._snapshots if one.taken_ns < time_ns), None)

    def _is_in_snapshot(self, story: Story, changed_ns: int) -> bool:
        """Whether a snapshot has the contents that the file had before that change."""
        snapshot = self._before(changed_ns)
        return snapshot is not None and story.written_ns <= snapshot.taken_ns

    async def _frozen(self, story: Story, before_ns: int) -> Attributes | None:
        """Return the file in the newest snapshot before that time, if the user could list it."""
        found, gates = await self._in_snapshot(story, before_ns)
        if found is not None:
            self._nodes[story].folders_then = gates
        return found

    async def _note_folders(self, story: Story, node: Node) -> None:
        """A file from the trash may be in no snapshot, but its folder's permissions still count."""
        if story.target is not None and story.suspect_since:
            changed_ns = min(story.suspect_since.values())
            folder, gates = await self._in_snapshot(story.target.parent, changed_ns)
            if folder is not None:
                node.folders_then = behind(gates, await self._folder.unmasked(folder))

    async def _in_snapshot(self, story: Story, before_ns: int) -> tuple[Attributes | None, Gates]:
        """Like `_frozen`, with the gates of the folders above."""
        snapshot = self._before(before_ns)
        if snapshot is None:
            return None, ()
        names = list[bytes]()
        while story is not self._stories.top:
            if (spot := story.spot_at(snapshot.taken_ns)) is None:
                return None, ()
            story = spot.parent
            names.append(spot.name)
        if snapshot.number not in self._tops:
            top = await self._folder.in_snapshot(snapshot)
            outer = await self._folder.gates_above(top, snapshot) if top else ()
            self._tops[snapshot.number] = top, outer
        found, gates = self._tops[snapshot.number]
        for name in reversed(names):
            gates = behind(gates, await self._folder.unmasked(found)) if found else gates
            found = await self._entry(found, name)
        return found, gates

    async def _entry(self, folder: Attributes | None, name: bytes) -> Attributes | None:
        if folder is None or not can_list(folder, self._caller):
            return None
        try:
            return await self._client.lookup(folder.inode, name)
        except Failure as failure:
            if failure.errno in (errno.ENOENT, errno.ENOTDIR) or failure.detail == NO_SNAPSHOT:
                return None
            raise
