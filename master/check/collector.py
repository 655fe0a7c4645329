"""Collects the findings of a check, in the form that is sent to operators.

It lists a limited number of findings of each kind, and only counts the others.
"""

from collections import Counter
from collections.abc import Mapping

from dfs.messages.checking import Finding
from master.check.snapshot_paths import SnapshotPaths
from master.scanning.findings import Found, Kind, Remedy, describe, severity_of
from master.scanning.paths import Paths


class FindingCollector:
    """The findings of one check. `scope`: the inodes that are checked; None for all."""

    def __init__(self, most: int) -> None:
        self._most = most  # of each kind
        self.scope: Mapping[int, None] | None = None
        self.packs: dict[int, None] = {}  # those that the inodes of `scope` need
        self._unnamed: list[Found] = []
        self._listed: Counter[Kind] = Counter()
        self._unlisted: Counter[Kind] = Counter()
        self.findings: list[Finding] = []
        self._remedies: dict[int, Remedy] = {}  # by the finding's number

    def in_scope(self, found: Found) -> bool:
        """Whether the finding concerns the inodes that are checked."""
        if self.scope is None or found.pack in self.packs:
            return True
        return found.inode in self.scope or (found.name is not None and found.name[0] in self.scope)

    def is_full(self, kind: Kind) -> bool:
        """Whether further findings of that kind are only counted."""
        return self._listed[kind] >= self._most

    def add(self, found: Found) -> None:
        """Add a finding. It is published once its path is known."""
        if not self.in_scope(found):
            return
        if self.is_full(found.kind):
            self._unlisted[found.kind] += 1
            return
        self._listed[found.kind] += 1
        self._unnamed.append(found)

    def count(self, found: Found) -> None:
        """Count a finding without listing it."""
        if self.in_scope(found):
            self._unlisted[found.kind] += 1

    # -- publishing

    def want(self, paths: Paths) -> bool:
        """Request the paths of the new findings. Returns whether there are any."""
        for found in self._unnamed:
            paths.want(found)
        return bool(self._unnamed)

    @property
    def unpublished(self) -> tuple[Found, ...]:
        return tuple(self._unnamed)

    def publish(self, paths: Paths | None = None, past: SnapshotPaths | None = None) -> None:
        """Publish the new findings."""
        unnamed, self._unnamed = self._unnamed, []
        for found in unnamed:
            path = b"" if paths is None else paths.of(found)
            finding = (
                self._finding(found, path)
                if past is None
                else self._finding(*past.locate(found, path))
            )
            if found.remedy is not None:
                self._remedies[finding.number] = found.remedy

    def publish_counts(self) -> None:
        """Publish how many findings of each kind are not listed."""
        for kind, more in sorted(self._unlisted.items()):
            self._finding(Found(kind, f"{more} more of this kind are not listed"), b"")
        self._unlisted.clear()

    def remedy_of(self, number: int) -> Remedy | None:
        return self._remedies.get(number)

    def _finding(self, found: Found, path: bytes) -> Finding:
        finding = Finding(
            number=len(self.findings) + 1,
            kind=str(found.kind),
            severity=int(severity_of(found.kind)),
            text=found.text,
            path=path,
            inode=found.inode,
            offset=found.offset,
            length_bytes=found.length_bytes,
            handle=found.handle,
            server=found.server,
            mend=describe(found.remedy),
            saved=found.saved,
        )
        self.findings.append(finding)
        return finding
