"""Levels decide which features processes may use while some of them run an older release.

An administrator replaces the processes of a running cluster one by one, so for a while two releases
work together. The masters' state has a *level*, a number that only rises. When a process registers,
it sends its release and the highest level that it knows. The leader raises the level as far as
all nodes know it (`master.upgrade`). The rules:

1. A command of the log, a record or a message that an older release does not know is used only from
   its level on. `master.state.level.level_at_least` says whether that level is reached. The same
   applies to a change in the effect of a known command: masters of two releases must create the
   same records from the same log entry.
2. Below that level nothing is stored or sent that the previous release cannot read. So until the
   level rises, every process can go back to the older release.
3. After that, older processes are refused with a message that names the release they need. An older
   master does not open the data either.

**The floor.** Only the previous release works beside this one. Processes that do not know its
level, `FLOOR`, are refused. A leader whose state is below it raises the state to it before it
serves, and a client refuses a cluster that is below it. So no code checks for a lower level, except
the state machine: after a crash, masters have applied different parts of an old log, and each entry
must still have the effect that it had at its level (C7).

**To add something that the previous release does not know:**

- Take the last level of `LEVELS` if it is not on the main branch yet, from which clusters may run.
  Otherwise append one with the unreleased version. If the feature concerns clients (a row that they
  cache, a message that they get), set `clients` to that level. Then the leader waits for them, too,
  and older clients cannot begin a session. Otherwise `clients` is that of the level before.
- In masters, use the feature only where `level_at_least(tables, N)` is true. This works in the
  state machine as well, since the level is part of the state. Reading needs no check.
- A client knows the level from its heartbeats (`Sessions.level`). Chunkservers know that level
  then, so the client may send them messages of it.
- Chunkservers learn the level some seconds late (`Masters.level`), and store a new format only
  then. They send a new message only when a master or a client requests it.
- Test both sides of the border, as `tests/master/state/test_level.py` does.

After a release, drop the rows of `LEVELS` below its level, and the checks that the new floor makes
true outside of the state machine. Move the names of its features to `master.state.old_levels`.
"""

from typing import NamedTuple

from dfs import __version__
from dfs.net.rpc.codec import Message


class Level(NamedTuple):
    """`release` is the first release that knows the level.

    Clients must know the level `clients`.
    """

    release: str
    clients: int


LEVELS = {21: Level("0.20.0", 21), 22: Level("0.21.0", 21)}
FLOOR, HIGHEST = min(LEVELS), max(LEVELS)

REMAINS = 22  # the level from which the masters keep what a silent mount needs to go on
PLAIN_NAMES = 22  # the level from which the masters refuse plain names in encrypted folders
ERASED_INODES = 22  # the level from which the masters keep the numbers of erased inodes
CLOSED_PAST = 22  # the level from which opening a directory does not open its trash
OWN_RETENTION = 22  # the level from which a removed tree prolongs only the names that went with it
ENCRYPTED_REPLICAS = 22  # the level from which a class's key encrypts replicas, too


class Release(Message, tag=210):
    """The release of a process. The defaults stand for one that is too old to send it."""

    version: str = "0.1"
    level: int = 0


OURS = Release(__version__, HIGHEST)


def refusal(who: str, release: Release, needed: int) -> str:
    """Return why a process may not take part when that level is needed, or ""."""
    needed = max(needed, FLOOR)
    if release.level >= needed:
        return ""
    first = f"dfs {LEVELS[needed].release}"
    text = f"{who} runs dfs {release.version}, which is too old for this cluster since its upgrade"
    return f"{text}: install {first} or newer there (docs/operate/upgrading.md)"
