"""Plans the rewind of a folder to a snapshot, within one shard.

Each old name is paired with the present file that it has become, if there is one. Present names
without a partner are removed. What an earlier rewind has restored is paired by its name, and found
equal, so a repeated rewind does only the rest.
"""

import stat
from collections import Counter, defaultdict
from itertools import groupby

from dfs.client import Client
from dfs.files.rewind.batches import batches, compare
from dfs.files.rewind.differences import note_differences
from dfs.files.rewind.folder import Folder
from dfs.files.rewind.nodes import Node, Place, Reason, would_expose
from dfs.files.rewind.readers import Gates, behind
from dfs.files.rewind.sides import Entry, Sides
from dfs.messages.common import Attributes, Credentials
from dfs.messages.rewind import TraceFiles, Traces
from dfs.messages.snapshots import Snapshot
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.permissions import READ, WRITE
from dfs.rules.namespace.rewinding import can
from dfs.rules.namespace.snapshot_inodes import present_of
from dfs.rules.namespace.storage_classes import key_of


async def plan(
    folder: Folder, snapshot: Snapshot, frozen: Attributes, junction: Node | None = None
) -> list[Node]:
    """`frozen` is the folder in the snapshot. A volume below the rewound one has a `junction`."""
    shard, caller = await folder.shard(), folder.files.caller
    sides = Sides(folder, shard)
    is_same_folder = present_of(frozen.inode) == folder.inode
    if is_same_folder:
        await sides.narrow(snapshot.number)
    old = await sides.read(frozen)
    if is_same_folder and await sides.add_hard_links(snapshot.number, old):
        old = await sides.read(frozen)
    new = await sides.read(await shard.attributes(folder.inode))
    old[0].name = new[0].name = b"" if junction is None else junction.path(target=False)
    pairing = _Pairing(shard, caller, old, new)
    await pairing.run(snapshot.number)
    nodes = await folder.compute(pairing.nodes)
    paired = [nodes[entry] for entry in old]
    if junction is None:
        paired[0].outer_folders = behind((), *await folder.folders_above())
        await _note_folders(folder, old, nodes, await folder.gates_above(frozen, snapshot))
    else:
        paired[0].junction = junction
        await _note_folders(folder, old, nodes, junction.folders_then or ())
    inodes = [(entry.attributes.inode, _inode_of(nodes[entry])) for entry in old]
    for node, comparison in zip(paired, await compare(shard, inodes), strict=True):
        note_differences(node, comparison, folder)
    await folder.compute(_note_hard_links, paired, Counter(entry.inode for entry in new))
    _leave_private([nodes[entry] for entry in old if entry.inode in pairing.private], nodes)
    _leave_unread(sides, old, new, nodes)
    folders = (one.attributes for one in old if one.is_folder)
    if not all(sides.can_list(one) or one.flags & JUNCTION for one in folders):
        seen = Counter(entry.inode for entry in old)
        all_seen = {entry.inode for entry in old if seen[entry.inode] == entry.attributes.nlink}
        for node in (one for one in nodes.values() if one.moves and one.target is None):
            if node.known.btime_ns <= snapshot.taken_ns and node.known.inode not in all_seen:
                node.leave(Reason.FROM_CLOSED)
    return list(dict.fromkeys(nodes.values()))


class _Pairing:
    """Gives each name of the snapshot the first of these partners that exists.

    1. Its inode, under any name in the folder.
    2. The file that has replaced it by saves, as its identity or the trash shows.
    3. Its inode in the trash.
    4. The file that has the name now, unless that is known to be another one.

    A copy that an earlier rewind has restored under the name comes before 2 and 3. It also comes
    before 1 if the inode was written since, or had hard links out of sight. Steps 2 and 4 never
    take a hard link of another file of the snapshot. A name without a partner gets a new copy.
    """

    def __init__(
        self, shard: Client, caller: Credentials, old: list[Entry], new: list[Entry]
    ) -> None:
        self._shard, self._caller, self._old, self._new = shard, caller, old, new
        self._partners = {old[0]: new[0]}  # by the old entry
        self._originals = {entry.inode for entry in old}
        self._by_place = {(entry.parent, entry.name): entry for entry in new}
        self._free = defaultdict[int, dict[Entry, None]](dict)  # present names, by their inode
        for entry in new[1:]:
            self._free[entry.inode][entry] = None
        self.traces = Traces({}, {})
        self.private = set[int]()

    async def run(self, snapshot: int) -> None:
        for entry in self._unpaired():  # of several hard links, those first that have stayed
            there = self._at_place_of(entry)
            if entry.is_folder or (there is not None and there.inode == entry.inode):
                self._pair_with_inode(entry, entry.inode)
        await self._pair_by_name(self._separated(), only_copies=True)
        for entry in self._unpaired():
            self._pair_with_inode(entry, entry.inode)
        await self._trace(snapshot)
        restored = list(filter(self._may_be_restored, self._unpaired()))
        await self._pair_by_name(restored, only_copies=True)
        for entry in self._unpaired():
            self._pair_with_inode(entry, self.traces.successors.get(entry.inode, 0))
        for _, level in groupby(sorted(self._unpaired(), key=_depth), key=_depth):
            await self._pair_by_name(list(level))

    def _unpaired(self) -> list[Entry]:
        return [entry for entry in self._old if entry not in self._partners]

    def _separated(self) -> list[Entry]:
        """Return the names that a rewind makes copies, while their file may keep other names."""
        seen = Counter(entry.inode for entry in self._old)
        files = (entry for entry in self._unpaired() if not entry.is_folder)
        return [
            entry
            for entry in files
            if entry.attributes.nlink > seen[entry.inode] or self._is_written_elsewhere(entry)
        ]

    def _is_written_elsewhere(self, entry: Entry) -> bool:
        """Whether a file that had one name has another one, and other contents."""
        then, names = entry.attributes, self._free.get(entry.inode, ())
        return then.nlink == 1 and any(one.attributes.mtime_ns != then.mtime_ns for one in names)

    def _at_place_of(self, entry: Entry) -> Entry | None:
        parent = entry.parent and self._partners.get(entry.parent)
        there = parent and self._by_place.get((parent, entry.name))
        return there if there is not None and there in self._free[there.inode] else None

    def _may_be_restored(self, entry: Entry) -> bool:
        """Whether its name has a file with its mtime."""
        there = self._at_place_of(entry)
        return there is not None and there.attributes.mtime_ns == entry.attributes.mtime_ns

    def _pair_with_inode(self, entry: Entry, inode: int) -> None:
        names, there = self._free.get(inode, {}), self._at_place_of(entry)
        found = there if there in names else next(iter(names), None)
        if found is not None and self._fits(entry, found):
            self._pair(entry, found)

    def _pair(self, entry: Entry, partner: Entry) -> None:
        self._partners[entry] = partner
        del self._free[partner.inode][partner]

    def _fits(self, entry: Entry, partner: Entry) -> bool:
        old, new = entry.attributes, partner.attributes
        if entry.inode == partner.inode:
            return True
        if partner.inode in self._originals:
            return False  # the next plan would take the restored copy for that file's successor
        if stat.S_IFMT(old.mode) != stat.S_IFMT(new.mode) or (old.flags | new.flags) & JUNCTION:
            return False
        is_closed = old.uid != new.uid and not can(new, self._caller, READ | WRITE)
        if is_closed or would_expose(old, new):
            return False  # somebody has put a file of their own in its place
        home = entry.parent and self._partners.get(entry.parent)
        if home is None or partner.parent is None:
            return entry.inode not in self.traces.trashed
        return _border(home.attributes) == _border(partner.parent.attributes)

    async def _trace(self, snapshot: int) -> None:
        for some in batches([entry.inode for entry in self._unpaired()]):
            asked = TraceFiles(self._old[0].inode, self._caller, snapshot, some)
            found = await self._shard.cluster_call(asked, Traces)
            self.traces.successors.update(found.successors)
            self.traces.trashed.update(found.trashed)
            self.private.update(found.private)

    async def _pair_by_name(self, entries: list[Entry], *, only_copies: bool = False) -> None:
        candidates = ((entry, self._at_place_of(entry)) for entry in entries)
        pairs = [(old, new) for old, new in candidates if new and self._fits(old, new)]
        inodes = [(old.attributes.inode, new.inode) for old, new in pairs]
        for (old, new), comparison in zip(pairs, await compare(self._shard, inodes), strict=True):
            is_equal = comparison.same_contents and not old.is_folder
            if only_copies or old.inode in self.traces.trashed:  # only a restored copy will do
                is_partner = is_equal and old.attributes.mtime_ns == new.attributes.mtime_ns
            else:
                is_partner = is_equal or not comparison.is_other_file  # R5
            if is_partner:
                self._pair(old, new)

    def nodes(self) -> dict[Entry, Node]:
        """Return the node of each entry of both sides."""
        nodes = dict[Entry, Node]()

        def place_of(entry: Entry) -> Place:
            return Place(nodes[entry.parent] if entry.parent else None, entry.name)

        for entry in self._new:
            nodes[entry] = Node(place_of(entry), target=None, present=entry.attributes)
        for entry in self._old:
            if entry in self._partners:
                node = nodes[self._partners[entry]]
            elif trashed := self.traces.trashed.get(entry.inode):
                node = Node(None, None, present=trashed.attributes, trashed=trashed)
            else:
                node = Node(None, None)
            node.target, node.frozen = place_of(entry), entry.attributes
            nodes[entry] = node
        return nodes


def _depth(entry: Entry) -> int:
    depth = 0
    while entry.parent is not None:
        depth, entry = depth + 1, entry.parent
    return depth


def _border(directory: Attributes) -> tuple[int, int]:
    """A file that was moved by a copy could not be renamed back."""
    return directory.quota, key_of(directory.storage_class)


def _inode_of(node: Node) -> int:
    return 0 if node.present is None else node.present.inode


async def _note_folders(
    folder: Folder, old: list[Entry], nodes: dict[Entry, Node], top: Gates
) -> None:
    """Give each node the gates of the folders that it was in. `top` has those above the first."""
    within: dict[Entry | None, Gates] = {None: top}
    for entry in old:
        nodes[entry].folders_then = within[entry.parent]
        if entry.is_folder:
            within[entry] = behind(within[entry.parent], await folder.unmasked(entry.attributes))


def _note_hard_links(nodes: list[Node], links_inside: Counter[int]) -> None:
    """Of a file's old names, one is restored, and the others become links of that one."""
    by_original = defaultdict[int, list[Node]](list)
    for node in nodes:
        if node.frozen is not None and node.target is not None and not node.is_folder:
            by_original[present_of(node.frozen.inode)].append(node)
    for original, names in by_original.items():
        first = min(names, key=lambda one: (_inode_of(one) != original, one.place is None))
        inode, links = _inode_of(first), first.known.nlink
        if inode == original:
            first.in_place = len(names) > 1 and links == links_inside[inode]
        elif inode and links > len(names):
            first.contents = True  # it has become a link of another file
        keeps_inode = first.in_place or not first.contents
        first.has_other_links = first.frozen is not None and first.frozen.nlink > len(names)
        for node in names:
            if node is not first:
                node.link_of, node.trashed = first, None
                node.contents = not (keeps_inode and _inode_of(node) == inode)
                node.permissions = node.attributes = False
                node.remains = ()


def _leave_private(private: list[Node], nodes: dict[Entry, Node]) -> None:
    """No copy is made of what has become private (R3). Its new hard links stay with it."""
    copied = [node for node in private if node.contents or node.present is None]
    inodes = set(map(_inode_of, copied))
    links = [one for one in nodes.values() if one.target is None and _inode_of(one) in inodes]
    for node in (*copied, *links):
        node.leave(Reason.FORBIDDEN)


def _leave_unread(
    sides: Sides, old: list[Entry], new: list[Entry], nodes: dict[Entry, Node]
) -> None:
    """A directory that is closed on one side is not empty there, so its names have to stay."""
    unread = set[Node]()
    both = {entry.inode for entry in old} & {entry.inode for entry in new}
    for entry in (one for one in (*old, *new) if one.is_folder):
        node = nodes[entry]
        is_partial = entry.inode in sides.common and entry.inode not in both  # it has just moved
        if is_partial or not sides.is_entered(entry) or not sides.can_list(node.known):
            unread.add(node)
            if node.moves and None in (node.place, node.target):
                node.leave(Reason.VOLUME if node.known.flags & JUNCTION else Reason.FORBIDDEN)
    for entry in (*old, *(one for one in new if nodes[one].frozen is None)):
        if entry.parent is not None and nodes[entry.parent] in unread:
            unread.add(nodes[entry])
            nodes[entry].leave()
            nodes[entry].remains = ()
