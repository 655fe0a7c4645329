"""Large files that change faster than they are uploaded.

After an upload was overtaken by a change, the next one reads a copy in the staging directory. It
stays in the plan until it ends, although the file has a newer version by then. So the cluster gets
a whole version from time to time (D3), and the status says that it is not the last one.
"""

from dfs.remote.drive.nodes import EXCLUDED, IGNORED
from dfs.remote.drive.state import State
from dfs.remote.drive.steps import At, Step, Upload, Wait

KEEPS_CHANGING = "it changes faster than it can be synced, so the cluster lacks its last version"
OVERTAKEN_MAX = 2  # uploads in a row, after which a file is reported


class RestlessFiles:
    """`from_copy` has the uploads that read a copy."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._overtaken: dict[At, int] = {}
        self.from_copy: dict[At, Upload] = {}

    def note_end(self, step: Upload, *, is_overtaken: bool) -> None:
        count = self._overtaken.pop(step.at, 0)
        if is_overtaken:
            self._overtaken[step.at] = count + 1

    def needs_copy(self, step: Upload) -> bool:
        return step.at in self._overtaken

    def reason(self, step: Step) -> str:
        is_reported = self._overtaken and self._overtaken.get(step.at, 0) >= OVERTAKEN_MAX
        return KEEPS_CHANGING if is_reported and isinstance(step, Upload) else ""

    def retry_all(self) -> None:
        self._overtaken = dict.fromkeys(self._overtaken, 1)

    def forget_all(self) -> None:
        self._overtaken.clear()

    def with_running_uploads(self, planned: list[Step]) -> list[Step]:
        """Return the plan with the uploads of copies in place of those of newer versions."""
        if not self.from_copy:
            return planned
        others = {step.at for step in planned if not isinstance(step, Upload | Wait)}
        wanted = {step.at for step in planned} - others
        self.from_copy = {
            at: step for at, step in self.from_copy.items() if at in wanted and self._holds(step)
        }
        rest = [step for step in planned if step.at not in self.from_copy]
        return [*rest, *self.from_copy.values()]

    def _holds(self, step: Upload) -> bool:
        """Whether nothing but the local bytes has changed."""
        state, at = self._state, step.at
        local = state.local.get(at.local)
        if local is None or local.key or local.problem in (IGNORED, EXCLUDED):
            return False
        return state.synced(at.spot) == step.synced and state.remote.get(at.remote) == step.replaces
