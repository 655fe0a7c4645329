"""The records of jobs: one document for each, at `jobs/UID/UUID`.

The gateway that takes a job does it, and writes its progress here. So any gateway answers for it,
and can ask it to stop. A job whose gateway has been silent for `SILENT_NS` counts as stopped.
"""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta, Struct
from msgspec.structs import replace

from dfs.client import Client
from dfs.files.documents import Documents
from dfs.runtime import Env

FILES_MAX = 10_000  # that one job names
KEPT = 100  # jobs of one user; beyond these the older half goes
SILENT_NS = 60 * 10**9

OnConflict = Literal["fail", "skip", "keep_both", "replace"]
Id = Annotated[str, Meta(max_length=400)]


class Order(Struct):
    """What a job shall do. For `restore`, `files` are kept ids. `to` is a folder."""

    do: Literal["copy", "move", "delete", "restore", "zip", "size"]
    files: Annotated[list[Id], Meta(min_length=1, max_length=FILES_MAX)]
    to: Id | None = None
    on_conflict: OnConflict = "fail"


class Result(Struct, omit_defaults=True):
    """What became of a file. `kept_id` names what was deleted, or replaced at the new place."""

    file_id: str
    file_name: str
    new_file_id: str | None = None
    new_file_name: str | None = None
    kept_id: str | None = None
    from_folder_id: str | None = None


class Failed(Struct):
    """A file with which a job has failed, and why."""

    file_id: str
    file_name: str
    code: str
    message: str


class Job(Struct, omit_defaults=True):
    """`done` and `of` count files and folders. `of` grows while the job looks into folders."""

    state: Literal["running", "done", "stopped"]
    done: int
    of: int
    failed: list[Failed]
    results: list[Result]
    bytes: int
    download_url: str | None = None


class Record(Struct):
    """`top` is the directory to which the maker's token is limited. `at_ns`: the last news."""

    order: Order
    top: int
    job: Job
    at_ns: int
    shall_stop: bool = False


class Jobs:
    """The jobs of all users. `running` has the uid of each job that this gateway does."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self.running: list[int] = []

    def of(self, uid: int) -> Documents[Record]:
        """Return a user's records."""
        return Documents(self._env, self._client, Record, f"jobs/{uid}")

    def shown(self, record: Record) -> Job:
        """Return a job as it is now."""
        is_silent = self._env.clock.wall_ns() - record.at_ns > SILENT_NS
        is_lost = is_silent and record.job.state == "running"
        return replace(record.job, state="stopped") if is_lost else record.job

    async def make_room(self, uid: int) -> None:
        """Remove a user's oldest jobs if he has many. Those that run stay."""
        records = self.of(uid)
        names, ended = await records.names(), []
        if len(names) < KEPT:
            return
        for name in names:
            record = await self.of(uid).read(name)  # without a cache: records may be large
            if record is not None and self.shown(record).state != "running":
                ended.append((record.at_ns, name))
        for _, name in sorted(ended)[: len(names) - KEPT // 2]:
            await records.remove(name)
