"""Connects Raft with the verdicts on masters, which `master.health.masters` makes.

Raft carries each master's report to the others in its `alive` messages. These are small, so they
pass a link that loses large frames. In return it learns which masters should not lead.
"""

from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass(slots=True)
class PeerHealth:
    """`report`: this master's, encoded. `on_report` gets the id and the report of another one."""

    report: bytes = b""
    on_report: Callable[[int, bytes], None] = lambda peer, report: None
    suspects: dict[int, str] = field(default_factory=dict)  # reasons by id
