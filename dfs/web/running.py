"""Does one job in the background, file by file, and keeps its record up to date.

Rights are looked up anew for each file that the job names. It stops when its record says so, or
when its maker's account is disabled.
"""

from __future__ import annotations

import logging

import trio
from msgspec.structs import replace

from dfs.errors import Failure
from dfs.files.trees import Progress, StoppedError
from dfs.http.connection import Refusal
from dfs.namespace.permissions import READ
from dfs.web import errors, kept
from dfs.web.api.shapes import text_of
from dfs.web.call import API, Call
from dfs.web.errors import WebError
from dfs.web.jobs import Failed, Job, Order, Record, Result
from dfs.web.work import Work

log = logging.getLogger(__name__)

REPORT_S = 0.5
LAST_REPORTS = 5  # attempts to record the end


class Run:
    """One job that this gateway does. `ended` is set when its end is recorded."""

    def __init__(self, call: Call, name: str, order: Order) -> None:
        self._call, self._name, self._order = call, name, order
        self._uid, self._env = call.visitor.account.uid, call.parts.env
        self._records, self._progress = call.parts.jobs.of(self._uid), Progress()
        self._work = Work(call, order.on_conflict, self._progress)
        self._progress.of = len(order.files)
        self._job = Job("running", 0, len(order.files), [], [], 0)
        self._file_name = ""  # of the file that is worked on, once it is found
        self._worked, self.ended = trio.Event(), trio.Event()

    def record(self) -> Record:
        """Return the job's record as of now."""
        done, of, size = self._progress.done, self._progress.of, self._progress.bytes
        job = replace(self._job, done=done, of=of, bytes=size)
        return Record(self._order, self._call.visitor.top, job, self._env.clock.wall_ns())

    def start(self) -> None:
        """Begin. The job lasts as long as the gateway's client at most."""
        self._call.parts.jobs.running.append(self._uid)
        self._call.parts.client.shared.nursery.start_soon(self._run)

    async def _run(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._do_all)
                while not await self._env.clock.wait(self._worked, REPORT_S):
                    await self._report()
            for _ in range(LAST_REPORTS):
                if await self._report():
                    break
                await self._env.clock.sleep(REPORT_S)
        except Exception:  # a bug in one job must not end the gateway
            log.exception("%s: a job has ended", self._env.name)
        finally:
            self._call.parts.jobs.running.remove(self._uid)
            self.ended.set()

    async def _report(self) -> bool:
        try:
            record = await self._records.change(
                self._name, lambda old: replace(self.record(), shall_stop=old.shall_stop)
            )
            account = await self._call.parts.accounts.active(self._uid)
        except Failure as failure:
            log.info("%s: a job's progress is not recorded: %s", self._env.name, failure.message)
            return False
        self._progress.is_stopped |= record is None or record.shall_stop or account is None
        return True

    async def _do_all(self) -> None:
        progress, job = self._progress, self._job
        try:
            for number, id in enumerate(self._order.files, 1):
                await progress.check()
                await self._try(id)
                progress.done = progress.of - (len(self._order.files) - number)
            job.state = "done"
            if self._order.do == "zip" and job.results:
                job.download_url = f"{API}/jobs/{self._name}/download"
        except StoppedError:
            job.state = "stopped"
        self._worked.set()

    async def _try(self, id: str) -> None:
        self._file_name = ""
        self._call.begin_line(f"job:{self._name} {self._order.do}")
        try:
            if (result := await self._do(id)) is not None:
                self._job.results.append(result)
                if result.new_file_id:
                    self._call.note(result.new_file_id, (result.new_file_name or "").encode())
                self._call.log_line("done")
        except StoppedError:
            self._call.log_line("stopped")
            raise
        except Refusal as refusal:
            self._fail(id, errors.of_refusal(refusal))
        except Failure as failure:
            if errors.is_for_the_log(failure):
                log.warning("%s: job %s: %s", self._env.name, self._order.do, failure.message)
            self._fail(id, errors.of_failure(failure))

    def _fail(self, id: str, error: WebError) -> None:
        self._call.log_line(error.code)
        self._job.failed.append(Failed(id, self._file_name, error.code, error.message))

    async def _do(self, id: str) -> Result | None:
        call, order, work = self._call, self._order, self._work
        if order.do == "restore":
            history, version = await kept.find(call, id)
            self._file_name = text_of(version.name)
            to = None if order.to is None else await call.node(order.to)
            return await work.restore(id, history, version, to)
        node = await call.node(id)
        self._file_name = text_of(node.name)
        if order.do == "delete":
            return await work.delete(node)
        if order.do in ("copy", "move"):
            to = await call.node(order.to or "")
            return await (work.copy if order.do == "copy" else work.move)(node, to)
        if order.do == "size":
            await work.size(node)
        node.caller_for(READ)
        return Result(id, self._file_name)
