"""Takes out of a plan what its user may not do, and what depends on that. Pure.

Afterwards the targets form a tree in which no two nodes have the same place. The masters check each
operation again, apart from the few that `contents` makes as root.
"""

import stat
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence

from dfs.files.rewind.exposure import Exposure
from dfs.files.rewind.nodes import Node, Place, Reason, gates_of, would_expose
from dfs.messages.common import Credentials
from dfs.rules.namespace.flags import FIXED, JUNCTION
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, in_group, sticky_forbids
from dfs.rules.namespace.program_names import COMPANIONS
from dfs.rules.namespace.rewinding import can, may_chmod
from dfs.rules.namespace.snapshot_inodes import present_of
from dfs.rules.namespace.storage_classes import key_of


def restrict(
    nodes: Sequence[Node], caller: Credentials, managed: Container[int], exposure: Exposure
) -> None:
    """`managed` are directories whose permissions stay."""
    for node in nodes:
        if not node.changes:
            continue
        if reason := _obstacle(node, caller):
            if node.place is not None and node.loses_contents and not node.is_folder:
                _keep_behind_its_gates(node)
            node.leave(reason)
        elif node.permissions and node.known.inode in managed:
            node.permissions = False
            node.problem = node.problem if _is_only_closed(node) else Reason.MANAGED
        elif node.permissions and not _may_restore_permissions(node, caller):
            node.permissions, node.problem = False, Reason.NOT_OWNER
        if node.contents and not _may_change_name(node.target, node, caller):
            node.in_place = True
    is_changed = True
    while is_changed:
        _leave_databases(nodes)
        _leave_dependants(nodes)
        is_changed = exposure.leave_exposed(nodes)
    exposure.order(nodes)


def spare_new_files(nodes: Sequence[Node], is_suspect: Callable[[int, int], bool]) -> None:
    """Keep what others have added, unless its name is needed, or it is a rewound database's log.

    A new hard link of an old file is no new file. `is_suspect` gets a uid and a time.
    """
    old_files = {present_of(node.frozen.inode) for node in nodes if node.frozen is not None}
    needed = {node.target for node in nodes}
    rewound = {node.target for node in nodes if node.changes}
    for node in (one for one in nodes if one.moves and one.target is None):
        is_in_the_way = node.place in needed or not rewound.isdisjoint(_related_places(node))
        is_new = node.known.inode not in old_files
        if is_new and not is_in_the_way and not is_suspect(node.known.uid, node.known.btime_ns):
            node.leave()
            _keep_behind_its_gates(node)


def _keep_behind_its_gates(node: Node) -> None:
    """Later contents that stay may have been written while a folder above was closed."""
    node.kept_behind = gates_of(list(node.with_folders(target=False)))


def keep_to_steps_of(earlier: Iterable[Node], nodes: Sequence[Node]) -> None:
    """Take out of a plan what an earlier one did not have. So others' new work stays (R2)."""
    steps = set(map(_step_of, earlier))
    for node in [one for one in nodes if one.changes and _step_of(one) not in steps]:
        node.leave()


def _step_of(node: Node) -> tuple[tuple[int, int] | None, bytes | None]:
    """Return the file that it changes, and the path that it leads to."""
    file = node.place and node.present
    version = None if file is None else (file.inode, 0 if node.is_folder else file.data_version)
    return version, node.target and node.path(target=True)


def keep_encrypted_classes(nodes: Sequence[Node]) -> None:
    """A credential sets no storage class, so its copies are encrypted only as their folder is."""
    for node in (one for one in nodes if one.frozen and one.target and one.returns):
        assert node.frozen is not None
        folder = node.folder(target=True)
        is_copied = node.contents or node.present is None
        needs_key = key_of(node.frozen.storage_class) and not (folder and _has_key(folder))
        if is_copied and needs_key and node.link_of is None:
            if node.present is not None and _has_key(node) and node.present.nlink <= 1:
                node.in_place = True
            elif not (node.in_place and _has_key(node)):
                node.leave(Reason.ENCRYPTED)


def _has_key(node: Node) -> bool:
    return key_of(node.known.storage_class) > 0


def _is_only_closed(node: Node) -> bool:
    """Snapshots show a bucket's directory as closed to others, whatever its permissions were."""
    frozen, present = node.frozen, node.present
    if frozen is None or present is None or (frozen.uid, frozen.gid) != (present.uid, present.gid):
        return False
    return frozen.mode == present.mode & ~(stat.S_IRWXG | stat.S_IRWXO)


def _obstacle(node: Node, caller: Credentials) -> Reason | None:
    places = [place for place in (node.place, node.target) if place and node.moves]
    changed = [node.present, *(place.parent.present for place in places if place.parent)]
    if any(one is not None and one.flags & FIXED and not one.flags & JUNCTION for one in changed):
        return Reason.LOCKED
    if not all(_may_change_name(place, node, caller) for place in places):
        return Reason.FORBIDDEN
    if node.is_folder and node.crosses and not can(node.known, caller, WRITE):
        return Reason.FORBIDDEN  # its `..` changes
    return None if _may_restore(node, caller) else Reason.FORBIDDEN


def _may_change_name(place: Place | None, node: Node, caller: Credentials) -> bool:
    if place is None or place.parent is None:
        return False
    above = place.parent.known
    is_writable = can(above, caller, WRITE | EXECUTE) and not above.flags & FIXED
    return is_writable and not sticky_forbids(above, node.known, caller)


def _may_restore(node: Node, caller: Credentials) -> bool:
    is_copied = node.contents or node.attributes or node.present is None
    if node.frozen is None or not is_copied:
        return True
    if node.present is not None and not can(node.present, caller, READ | WRITE):
        return False
    if node.contents and would_expose(node.frozen, node.known):
        return False
    if node.contents and not _may_change_name(node.target, node, caller):
        is_plain = stat.S_ISREG(node.known.mode) and node.link_of is None
        if not is_plain or not (node.in_place or node.known.nlink == 1):
            return False
    return can(node.frozen, caller, READ)


def _may_restore_permissions(node: Node, caller: Credentials) -> bool:
    assert node.frozen is not None
    file = node.known if node.trashed is None else node.trashed.attributes  # it has its own owner
    keeps_group = node.frozen.gid == file.gid or in_group(caller, node.frozen.gid)
    return may_chmod(file, caller) and (keeps_group or caller.uid == 0)


def _leave_databases(nodes: Sequence[Node]) -> None:
    """A database must not meet a log or journal of another time."""
    staying = (node for node in nodes if node.problem not in ("", Reason.NOT_OWNER))
    related = {one for node in staying for one in _related_places(node)}
    for node in nodes:
        if node.changes and (node.place in related or node.target in related):
            node.leave(Reason.DATABASE)


def _related_places(node: Node) -> Iterator[Place]:
    """Yield the places of the other files, if the node is a database or one of its logs."""
    for parent, name in filter(None, (node.place, node.missed)):
        stem = next((name.removesuffix(one) for one in COMPANIONS if name.endswith(one)), name)
        names = (stem + ending for ending in (b"", *COMPANIONS))
        yield from (Place(parent, other) for other in names if other != name)


def _leave_dependants(nodes: Sequence[Node]) -> None:
    arriving, links = defaultdict[Place, list[Node]](list), defaultdict[Node, list[Node]](list)
    children = defaultdict[Node | None, list[Node]](list)
    for node in (one for one in nodes if one.changes):
        if node.target is not None and node.moves:
            arriving[node.target].append(node)
            children[node.target.parent].append(node)
        if node.link_of is not None:
            links[node.link_of].append(node)
    staying = [node for node in nodes if not node.moves]

    def leave(some: Sequence[Node], reason: str) -> None:
        for node in (one for one in some if one.changes):
            is_told = node.place is not None or reason != Reason.NO_FOLDER
            node.leave(reason if is_told else "")
            staying.append(node)

    for place, rivals in arriving.items():
        leave(rivals[1:], Reason.NAME_TAKEN)
        if place.parent is not None and place.parent.target is None and place.parent.moves:
            leave([place.parent], "")
    while staying:
        node = staying.pop()
        if node.place is None:
            leave(children[node], Reason.NO_FOLDER)
        else:
            leave(arriving[node.place], Reason.NAME_TAKEN)
            if node.place.parent is not None and node.place.parent.target is None:
                leave([node.place.parent], "")
        if node.missed is not None:
            leave(links[node], node.problem)
        if not staying:
            leave([one for one in nodes if one.moves and _is_in_loop(one)], Reason.NO_FOLDER)


def _is_in_loop(node: Node) -> bool:
    """A folder that stays may lie in the one that was to move into it."""
    passed = set[Node | None]()
    for place in node.places(target=True):
        if place.parent is node or place.parent in passed:
            return place.parent is node
        passed.add(place.parent)
    return False


def growth(nodes: Sequence[Node]) -> dict[int, list[int]]:
    """Return by how many files and bytes each quota grows, by its directory."""
    found = defaultdict[int, list[int]](lambda: [0, 0])
    for node in (one for one in nodes if one.changes and one.link_of is None):
        if node.place is not None and (node.target or node.is_folder or node.known.nlink == 1):
            found[node.known.quota][0] -= 1
            found[node.known.quota][1] -= node.known.allocated_bytes
        if node.target is not None:
            state = node.frozen if node.contents else node.trashed and node.trashed.attributes
            found[_quota_of(node)][0] += 1
            found[_quota_of(node)][1] += (state or node.known).allocated_bytes
    return {quota: amounts for quota, amounts in found.items() if quota}


def _quota_of(node: Node) -> int:
    """Return the quota against which a node counts in the end."""
    while node.moves and node.target is not None and node.target.parent is not None:
        if node.place is not None and node.known.quota == node.known.inode:
            break
        node = node.target.parent
    return node.known.quota
