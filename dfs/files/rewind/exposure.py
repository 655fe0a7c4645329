"""Keeps old contents from people whom their old permissions kept out (R9). Pure.

It takes out of a plan what would end up readable by more people, and marks the nodes whose order
matters while the plan is applied. Later work of colleagues that the plan keeps gets no new readers.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain

from dfs.files.rewind.nodes import Node, Reason, permissions_differ
from dfs.files.rewind.readers import Gate, Gates, Readers, behind
from dfs.messages.common import Attributes, Credentials
from dfs.rules.namespace.permissions import READ
from dfs.rules.namespace.rewinding import can
from dfs.rules.namespace.snapshot_inodes import present_of


class Exposure:
    """`heirs` has, by the uid of a person who has left, a file of whoever has got theirs."""

    def __init__(self, caller: Credentials, heirs: Mapping[int, Attributes]) -> None:
        self._caller, self._heirs = caller, heirs
        self._readers = Readers(caller.uid)
        self._within: dict[tuple[Node, bool], Gates] = {}  # by folder; True: in the end

    def leave_exposed(self, nodes: Sequence[Node]) -> bool:
        """Returns whether the plan has changed, which may expose other nodes."""
        self._within.clear()
        changing = [node for node in nodes if node.changes and node.target is not None]
        for node in filter(self._is_too_open_in_trash, changing):
            node.copy_instead()
        exposed = dict.fromkeys(filter(self._is_exposed, changing))
        exposed |= dict.fromkeys(self._exposed_by_links(nodes, changing))
        exposed |= dict.fromkeys(self._without_safe_order(nodes))
        for node in exposed:
            node.leave(Reason.WOULD_OPEN)
        return bool(exposed) or self._leave_openers(nodes)

    def _leave_openers(self, nodes: Sequence[Node]) -> bool:
        """Give up the wider permissions above exposed work of colleagues, or else a move."""
        reopened, moved = dict[Node, None](), dict[Node, None]()
        for node in filter(self._has_exposed_work, nodes):
            holders = list(node.with_folders(target=True))
            if wider := list(filter(self._gets_wider, holders)):
                reopened |= dict.fromkeys(wider)
            elif mover := next((one for one in holders if one.crosses or one.trashed), None):
                moved[mover] = None
        for node in reopened:
            node.permissions, node.problem = False, Reason.STAYS_CLOSED
        for node in moved:
            node.leave(Reason.STAYS_HERE if node.place else Reason.WOULD_OPEN)
        return bool(reopened or moved)

    def order(self, nodes: Sequence[Node]) -> None:
        """Mark the folders that guard old contents, and the files that must not move first."""
        for node in (one for one in nodes if one.kept_behind and one.target is not None):
            _mark_guards(node)
        for node in (one for one in nodes if one.changes and one.target is not None):
            if node.crosses:
                above, target = self._above(node, target=False), self._above(node, target=True)
                node.must_move = self._readers.are_more(above, than=target)
            if node.returns or node.crosses or node.permissions:
                folder = node if node.crosses else node.folder(target=True)
                _mark_guards(folder)
        for file, names, is_safe_first in self._unsafe_to_move(nodes):
            file.is_restored_first, file.is_copied_back = is_safe_first, not is_safe_first
            for folder in chain.from_iterable(map(_folders_to_restore, names)):
                _mark_guards(folder)

    # -- gates

    def _above(self, node: Node, *, target: bool) -> Gates:
        """Return the gates of the folders above a node, now or in the end."""
        unknown, top = list[Node](), node
        while (folder := top.folder(target=target)) and (folder, target) not in self._within:
            unknown.append(top := folder)
        gates = self._within[folder, target] if folder else top.outer_folders
        for folder in reversed(unknown):
            is_known = folder.present is not None or folder.frozen is not None
            if is_known:
                gates = behind(gates, self._final(folder) if target else folder.known)
            self._within[folder, target] = gates
        return gates

    def _final(self, name: Node) -> Gate:
        first = name.link_of
        node = first if first and first.missed is None and not name.problem else name
        if not node.permissions or node.frozen is None:
            return Gate.of(node.known)
        restored = Gate.of(node.frozen)
        return restored._replace(uid=node.known.uid) if self._caller.uid else restored

    def _then(self, node: Node) -> Gates:
        """Without a snapshot of its folder, only the file's own permissions are known."""
        above = self._above(node, target=True) if node.folders_then is None else node.folders_then
        is_version = node.trashed is not None and (node.place is not None or node.frozen is None)
        old = node.trashed.attributes if node.trashed and is_version else node.frozen
        return tuple(map(self._handed_over, behind(above, old or node.known)))

    def _handed_over(self, gate: Gate) -> Gate:
        heir = self._heirs.get(gate.uid)
        return gate if heir is None else gate._replace(uid=heir.uid, gid=heir.gid)

    def _in_the_end(self, node: Node) -> Gates:
        gates = behind(self._above(node, target=True), self._final(node))
        return tuple(map(self._handed_over, gates))

    def _now(self, node: Node) -> Gates:
        return behind(self._above(node, target=False), node.known)

    # -- judgements

    def _is_exposed(self, node: Node) -> bool:
        if node.is_folder and node.place is None:
            return False  # it arrives empty
        are_more, then, after = self._readers.are_more, self._then(node), self._in_the_end(node)
        if node.trashed and node.place and are_more(self._now(node), than=then):
            return True  # a version returns under the file's present name
        return are_more(after, than=then) and (
            node.returns or are_more(after, than=self._now(node))
        )

    def _has_exposed_work(self, node: Node) -> bool:
        is_copied = node.contents or (node.place is None and node.trashed is None)
        if not node.kept_behind or node.target is None or is_copied:
            return False
        after = self._above(node, target=True)
        if node.present is not None or node.frozen is not None:
            after = behind(after, self._final(node))
        return self._readers.are_more(after, than=node.kept_behind)

    def _gets_wider(self, node: Node) -> bool:
        return node.permissions and self._readers.are_more(
            behind((), self._final(node)), than=behind((), node.known)
        )

    def _is_too_open_in_trash(self, node: Node) -> bool:
        """Whether its return could show too much. A copy is as in the snapshot at once."""
        if node.place is not None or node.trashed is None or node.frozen is None or node.is_folder:
            return False
        is_own = present_of(node.frozen.inode) == node.known.inode
        is_whole = node.contents or node.frozen.data_version == node.known.data_version
        if not (is_own and is_whole and can(node.frozen, self._caller, READ)):
            return False
        if node.frozen.uid != node.known.uid and not node.permissions:
            return False  # it was handed over
        if node.contents and _was_elsewhere(node):
            return True  # its later contents may have been written behind closed folders
        arriving = behind(self._above(node, target=True), node.known)
        return self._readers.are_more(arriving, than=self._then(node))

    def _exposed_by_links(self, nodes: Sequence[Node], changing: list[Node]) -> Iterator[Node]:
        """A file that is rewritten in place shows its contents under all of its names."""
        rewritten = {one.known.inode: one for one in changing if one.in_place and one.contents}
        staying = _staying_names(nodes if rewritten else ())
        for inode, file in rewritten.items():
            for name in staying[inode]:
                after = behind(self._above(name, target=True), self._final(file))
                then = self._then(name if name.frozen else file)
                if self._readers.are_more(after, than=then):
                    yield file

    def _unsafe_to_move(self, nodes: Sequence[Node]) -> Iterator[tuple[Node, list[Node], bool]]:
        """Yield the files that get other contents, and have a target too open for the present ones.

        Each comes with its names, and whether their present places are safe for the old contents.
        """
        staying = _staying_names(nodes)
        for file in nodes:
            if file.contents and file.place and file.target and not file.link_of:
                names = staying[file.known.inode] if file.in_place else [file]
                if any(self._shows_present_contents(file, name) for name in names):
                    yield (
                        file,
                        names,
                        not any(self._shows_old_contents(file, name) for name in names),
                    )

    def _shows_present_contents(self, file: Node, name: Node) -> bool:
        moved = behind(self._above(name, target=True), file.known)
        return self._readers.are_more(moved, than=self._now(name))

    def _shows_old_contents(self, file: Node, name: Node) -> bool:
        narrowed = map(self._final, _folders_to_restore(name))  # that is a rewind's first step
        restored = behind(self._above(name, target=False), *narrowed, self._final(file))
        return self._readers.are_more(restored, than=self._then(name if name.frozen else file))

    def _without_safe_order(self, nodes: Sequence[Node]) -> Iterator[Node]:
        """Yield the files that are safe neither moved nor restored first, and cannot be copied."""
        for file, _, is_safe_first in self._unsafe_to_move(nodes):
            assert file.frozen is not None
            differ = permissions_differ(file.frozen, file.known, with_owner=True)
            is_copy_the_same = file.moves and not file.in_place and (file.permissions or not differ)
            if not (is_safe_first or is_copy_the_same):
                yield file


def _staying_names(nodes: Sequence[Node]) -> dict[int, list[Node]]:
    """Return the present names that are not removed, by their inode."""
    found = defaultdict[int, list[Node]](list)
    for node in nodes:
        if node.present is not None and node.place is not None and node.target is not None:
            found[node.present.inode].append(node)
    return found


def _folders_to_restore(node: Node) -> Iterator[Node]:
    """Yield the present folders above a node that get other permissions."""
    return (one for one in node.with_folders(target=False) if one.permissions and one is not node)


def _mark_guards(lowest: Node | None) -> None:
    while lowest is not None and not lowest.guards:
        lowest.guards, lowest = True, lowest.folder(target=True)


def _was_elsewhere(node: Node) -> bool:
    """Whether a file of the trash has had another name, or it or a folder above it was moved."""
    is_written_later = node.trashed is not None and node.known.mtime_ns > node.trashed.lost_ns
    has_had_link = node.known.nlink > 0 or is_written_later
    return has_had_link or any(map(_changes_folder, node.with_folders(target=True)))


def _changes_folder(node: Node) -> bool:
    if node.trashed is None:
        return node.crosses
    folder = node.folder(target=True)
    return node.trashed.directory != (folder.present.inode if folder and folder.present else None)
