"""The records of jobs: one document for each, at `jobs/UID/UUID`.

The gateway that takes a job does it, and writes its progress here. So any gateway answers for it,
and can ask it to stop. A job whose gateway has been silent for `SILENT_NS` counts as stopped.
"""

import hashlib
from datetime import datetime
from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, json
from msgspec.structs import replace

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.files.rewind.summary import RewindSummary
from dfs.files.trees import NAMES_MAX
from dfs.gateway.web.errors import RETRY, WebError
from dfs.runtime import Env

FILES_MAX = 10_000  # that one job names
FAILED_MAX = 1000  # failures that one job lists, besides the names that exist
ALL_NAMES_MAX = 2 * NAMES_MAX  # of all trees that one gateway works on
SMALL_NAMES = 500  # a tree with no more than these is always admitted
KEPT = 100  # jobs of one user; beyond these the older half goes
SILENT_NS = 60 * 10**9

Do = Literal["copy", "move", "delete", "restore", "zip", "size", "rewind"]
READING = "zip", "size"
OnConflict = Literal["fail", "skip", "keep_both", "replace"]
Id = Annotated[str, Meta(max_length=400)]


class RewindOrder(Struct, forbid_unknown_fields=True):
    """Back to a `snapshot`, or to the newest one before `time`. `limit` is for the summary's lists.

    `by` is `PERSON`, `DEVICE` or `PERSON/DEVICE`, whose changes alone are undone. Without `by`,
    `remove_only` is the person whose new files are removed, while those of others stay.
    """

    snapshot: Id | None = None
    time: Annotated[datetime, Meta(tz=True)] | None = None
    by: Id | None = None
    dry_run: bool = False
    limit: Annotated[int, Meta(ge=0, le=1000)] = 100
    remove_only: Id | UnsetType = UNSET


class Order(Struct, forbid_unknown_fields=True):
    """What a job shall do. For `restore`, `files` are kept ids. `to` is a folder.

    `folder` has the files now. It selects one name of a file with hard links.
    """

    do: Do
    files: Annotated[list[Id], Meta(min_length=1, max_length=FILES_MAX)]
    to: Id | None = None
    on_conflict: OnConflict = "fail"
    folder: Id | None = None
    rewind: RewindOrder | UnsetType = UNSET

    @property
    def kind(self) -> Do:
        """For rights and records, a rewind counts as another kind of job."""
        if self.do != "rewind":
            return self.do
        return "size" if self.rewind and self.rewind.dry_run else "restore"

    def digest(self) -> str:
        """Return what identifies this order."""
        return hashlib.sha256(json.encode(self)).hexdigest()


class Result(Struct, omit_defaults=True):
    """What became of a file. `kept_id` names what was deleted, or replaced at the new place."""

    file_id: str
    file_name: str = ""  # not in jobs that only read
    new_file_id: str | None = None
    new_file_name: str | None = None
    kept_id: str | None = None
    from_folder_id: str | None = None
    rewind: RewindSummary | None = None


class Failed(Struct):
    """A file with which a job has failed, and why."""

    file_id: str
    file_name: str
    code: str
    message: str


class Job(Struct, omit_defaults=True):
    """`done` and `of` count files and folders. `of` grows while the job looks into folders.

    `more_failed` counts the failures that do not fit into `failed`. A rewind has its
    `undo_snapshot` before it changes anything.
    """

    state: Literal["running", "done", "stopped"]
    done: int
    of: int
    failed: list[Failed]
    results: list[Result]
    bytes: int
    download_url: str | None = None
    more_failed: int = 0
    undo_snapshot: str | None = None


class Record(Struct):
    """`top` is the directory to which the maker's token is limited. `at_ns`: the last update."""

    do: Do
    digest: str  # of the order
    top: int
    job: Job
    at_ns: int
    shall_stop: bool = False


class Budget:
    """Bounds the names that all work of one gateway holds in memory."""

    def __init__(self, most: int = ALL_NAMES_MAX, small: int = SMALL_NAMES) -> None:
        self.most, self.small, self.held = most, small, 0


class Claim:
    """The part of the budget that one piece of work holds."""

    def __init__(self, budget: Budget) -> None:
        self._budget, self.held = budget, 0

    def add(self) -> None:
        """Reserve memory for one more name. Raises 429."""
        budget = self._budget
        if self.held >= budget.small and budget.held >= budget.most:
            text = "The server is working on too many large folders."
            raise WebError(429, "too_many", text, "Try again later.", headers=RETRY)
        self.held += 1
        budget.held += 1

    def release(self, but: int = 0) -> None:
        """Give back all but so many names."""
        self._budget.held -= self.held - but
        self.held = but


class Jobs:
    """The jobs of all users. `running` has the uid of each job that this gateway does."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self.running: list[int] = []
        self.budget = Budget()

    def of(self, uid: int) -> Documents[Record]:
        """Return a user's records, without a cache: they may be large."""
        return Documents(self._env, self._client, Record, f"jobs/{uid}", kept_bytes=0)

    def shown(self, record: Record) -> Job:
        """Return a job as it is now."""
        is_silent = self._env.clock.wall_ns() - record.at_ns > SILENT_NS
        is_lost = is_silent and record.job.state == "running"
        return replace(record.job, state="stopped") if is_lost else record.job

    async def free_up_space(self, uid: int) -> None:
        """Remove a user's oldest jobs if there are many. Those that run stay."""
        records = self.of(uid)
        names, ended = await records.names(), []
        if len(names) < KEPT:
            return
        for name in names:
            record = await records.read(name)
            if record is not None and self.shown(record).state != "running":
                ended.append((record.at_ns, name))
        for _, name in sorted(ended)[: len(names) - KEPT // 2]:
            await records.remove(name)
