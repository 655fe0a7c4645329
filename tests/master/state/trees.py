"""A state machine with random trees, which removes and restores them as programs and leaders do."""

import stat
from collections import deque
from random import Random
from typing import Any

from msgspec.structs import replace

from dfs.layout import CHUNK_BYTES, ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.trash import Phase, RestorePage, RestoreStep, Why
from dfs.rules.chunk.checksums import checksum
from dfs.rules.levels import HIGHEST
from dfs.rules.namespace import acls
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import range_of
from dfs.rules.namespace.tables import CONTENTS, EXTENTS, SYMLINKS, XATTRS
from master.history.restore_steps import StepWork, entries, inode_at
from master.state import trash
from master.state.commands import ForgetLost, KeepLost, RaiseLevel, RestoreName
from master.state.quotas import quota_use
from master.state.trash import records
from tests.master.state.machine_driver import Driver

SECOND_NS, HOUR_NS = 10**9, 3600 * 10**9
ANY = 2**32 - 1
ACL = acls.pack(
    (
        acls.AclEntry(acls.OWNER, 7, ANY),
        acls.AclEntry(acls.USER, 5, 1001),
        acls.AclEntry(acls.GROUP_OWNER, 0, ANY),
        acls.AclEntry(acls.MASK, 5, ANY),
        acls.AclEntry(acls.OTHERS, 0, ANY),
    )
)


class Trees(Driver):
    """Each command takes a millisecond."""

    def __init__(self, seed: int = 0, level: int = HIGHEST) -> None:
        super().__init__()
        self.command(RaiseLevel(level))
        self.random, self.made = Random(seed), 0

    def batch(self, *commands: object) -> list[Any]:
        self.now_ns -= SECOND_NS - 10**6
        return super().batch(*commands)

    def wait(self, duration_ns: int) -> None:
        """Let time pass, in which the leader forgets what is due."""
        until_ns = self.now_ns + duration_ns
        for _ in range(100_000):
            first = next(records.by_end(self.tables, until_ns), None)
            if first is None:
                break
            self.now_ns = max(self.now_ns, int.from_bytes(first[0][:8]) + 1)
            self.command(ForgetLost(trash.ending(self.tables, self.now_ns, 7)))
        else:
            raise AssertionError("records are due for ever")
        self.now_ns = max(self.now_ns, until_ns)
        self.reap()

    def inode(self, path: str) -> int:
        at = ROOT_INODE
        for name in path.split("/"):
            at = inode_at(self.tables, at, name.encode())
        return at

    def store(self, file: int, data: bytes) -> int:
        self.done(ops.SetContents(file, data, len(data), checksum(data), ROOT))
        return file

    def save(self, directory: int, name: bytes, data: bytes) -> None:
        """Replace a file as editors do."""
        self.store(self.file(b"new", directory), data)
        self.rename((directory, b"new"), (directory, name))

    # -- random trees

    def inodes_below(self, top: int) -> list[tuple[int, bytes, int]]:
        """Return directory, name and inode of all that is below a directory."""
        found = []
        for name, inode in entries(self.tables, top, b"", 10**6):
            found.append((top, name, inode.number))
            found += self.inodes_below(inode.number) if inode.parent else ()
        return found

    def change_at_random(self, top: int) -> None:
        """One step of ordinary work below a directory. The masters may refuse it."""
        choice, self.made = self.random.choice, self.made + 1
        below = self.inodes_below(top)
        modes = {i: find_inode(self.tables, i).mode for _, _, i in below}
        parent = choice([top, *(i for i in modes if stat.S_ISDIR(modes[i]))])
        files = [one for one in below if stat.S_ISREG(modes[one[2]])]
        name, data = b"n%d" % self.random.randrange(40), b"data %d" % self.made
        kind = self.random.randrange(12 if files else 4)
        if kind < 4:
            self._make(kind, parent, name, data)
            return
        directory, old, file = choice(files)
        if kind == 4:
            self.perform(ops.MakeLink(file, parent, name, ROOT))
        elif kind == 5:
            self.perform(ops.Rename(directory, old, parent, name, 0, ROOT))
        elif kind == 6:
            self.done(ops.Unlink(directory, old, ROOT, listed=choice((-1, 0))))
        elif kind == 7:
            self.save(directory, old, data)
        elif kind == 8:
            self.set(file, size_bytes=0)
            self.store(file, data)
        elif kind == 9:
            self.set(choice((file, parent)), mode=self.random.randrange(0o7777), uid=7, gid=8)
            self.set(choice((file, parent)), mtime_ns=choice((1, 2**62)))
        elif kind == 10:
            self.done(ops.SetXattr(choice((file, parent)), b"user.k", data, 0, ROOT))
            self.done(ops.SetXattr(choice((file, parent)), acls.ACCESS, ACL, 0, ROOT))
        else:
            self.done(ops.SetXattr(parent, acls.DEFAULT, ACL, 0, ROOT))
            self.command(KeepLost(parent, 40))

    def _make(self, kind: int, parent: int, name: bytes, data: bytes) -> None:
        made = self.perform(
            (
                ops.MakeDirectory(parent, name, 0o750, ROOT),
                ops.Create(parent, name, 0o640, True, ROOT),
                ops.MakeSymlink(parent, name, data, ROOT),
                ops.MakeNode(parent, name, stat.S_IFCHR | 0o600, 0x103, ROOT),
            )[kind]
        )
        is_rare = self.random.random() < 0.3
        if not isinstance(made, Attributes):
            return
        if kind == 0 and is_rare:
            self.done(ops.SetQuota(made.inode, 1000 + self.made, 0, ops.QuotaState.IN_FORCE, ROOT))
        elif kind == 1 and is_rare:
            self.allocate(made.inode, 0, 2)
            self.done(ops.CommitWrite(made.inode, CHUNK_BYTES + 1, ROOT, blocks=(0, 1, 0)))
        elif kind == 1:
            self.store(made.inode, data)

    def described(self, number: int) -> dict[object, object]:
        """Return all that an inode has, and all below it. The time of its last change is not."""
        inode = find_inode(self.tables, number)
        quota = quota_use.find(self.tables, number)
        found = {
            "row": replace(inode, ctime_ns=0, next_cookie=0),
            "quota": quota,
            "days": trash.days_of(self.tables, number),
        }
        for table in (CONTENTS, EXTENTS, SYMLINKS, XATTRS):
            found[table] = list(self.tables.scan(table, *range_of(number)))
        below = entries(self.tables, number, b"", 10**6)
        return found | {name: self.described(one.number) for name, one in below}

    def contents(self, number: int) -> object:
        """Return the bytes of a small file, or those of all below a directory by name."""
        if not find_inode(self.tables, number).parent:
            return b"".join(row[9:] for _, row in self.tables.scan(CONTENTS, *range_of(number)))
        below = entries(self.tables, number, b"", 10**6)
        return {name.decode(): self.contents(inode.number) for name, inode in below}

    # -- removing and restoring

    def remove_tree(
        self, parent: int, name: bytes, *, tells: bool = True, step_ns: int = 0
    ) -> None:
        """As `rm -r` does on a mount that `tells` when it began, or on an older one."""
        directory, began_ns = inode_at(self.tables, parent, name), self.now_ns + 1
        below = entries(self.tables, directory, b"", 10**6)
        for inner, inode in self.random.sample(below, len(below)):
            if inode.parent:
                self.remove_tree(directory, inner, tells=tells, step_ns=step_ns)
            else:
                self.remove(inner, directory)
            if step_ns:
                self.wait(step_ns)
        self.done(ops.RemoveDirectory(parent, name, ROOT, began_ns=began_ns * tells))

    def restore(self, parent: int, name: bytes, **how: Any) -> dict[bytes, Why]:
        """Bring a tree back, or go on with it. Returns what is missing."""
        if not inode_at(self.tables, parent, name):
            id, _ = trash.of_name(self.tables, parent, name)[-1]
            answer = self.command(RestoreName(parent, name, id, parent, name, ROOT))
            assert isinstance(answer, Attributes), answer
        return self.take_steps(RestoreStep(parent, only=name, phase=Phase.ENTRIES), **how)

    def undo(self, name: bytes, since_ns: int, **how: Any) -> dict[bytes, Why]:
        return self.take_steps(RestoreStep(ROOT_INODE, only=name), since_ns=since_ns, **how)

    def take_steps(
        self, first: RestoreStep, most: int = 10**6, caller: Credentials = ROOT, **how: Any
    ) -> dict[bytes, Why]:
        """Take steps until `most` commands are applied."""
        missing, steps, merged = {}, deque([first]), set()
        while steps:
            step = next((one for one in steps if not one.source), steps[0])
            steps.remove(step)
            work = StepWork(self.tables, RestorePage(step, caller, **how), self.now_ns)
            wanted, rest = work.plan(step)
            for _, command in wanted:
                if (most := most - 1) < 0:
                    return missing
                work.count(command, self.command(command))
            missing |= {one.name: one.why for one in work.missing}
            steps += [one for one in work.following if one.source not in merged]
            merged |= {one.source for one in work.following} - {0}
            steps += [rest] * (rest is not None)
        return missing
