"""Does one job in the background, file by file, and keeps its record up to date.

Rights are looked up anew for each file that the job names. It stops when its record says so, and
when the token, the session, the account or a share ends by which it works. It also stops when it
cannot record its progress, before other gateways say that it has.
"""

import logging

import trio
from msgspec.structs import replace

from dfs.client import services
from dfs.daemon import memory_budget
from dfs.errors import Failure, Refusal
from dfs.files.audit.events import EventSender
from dfs.files.trees import HalfRemovedError, Progress, StoppedError
from dfs.gateway.common.rights import Node
from dfs.gateway.web import earlier_files, errors
from dfs.gateway.web.api.rewinding import rewind
from dfs.gateway.web.api.schemas import text_of
from dfs.gateway.web.call import API, Call
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.folders import by_meant_name
from dfs.gateway.web.jobs.job_records import (
    FAILED_MAX,
    SILENT_NS,
    Failed,
    Job,
    Order,
    Record,
    Result,
)
from dfs.gateway.web.jobs.job_steps import Work
from dfs.messages.audit import EVENTS_MAX
from dfs.rules.namespace.permissions import READ
from dfs.runtime import Env

log = logging.getLogger(__name__)

REPORT_S = 0.5
LAST_REPORTS = 5  # attempts to record the end
FILE_BYTES = 10_000  # of memory for each file: its id, its result, and their copies in a record
CLASHES = "exists", "folder_exists"  # are all listed, because the client orders these again


class Reported(Progress):
    """Progress that ends if it has not been recorded for half of `SILENT_NS`."""

    def __init__(self, env: Env, events: EventSender | None = None) -> None:
        super().__init__()
        self._events = events
        self._clock, self._recorded_ns = env.clock, env.clock.wall_ns()

    def recorded(self, at_ns: int) -> None:
        """Note that a record of that time is stored. One that comes too late does not help."""
        self._stop_if_silent()
        self._recorded_ns = at_ns

    async def check(self) -> None:
        if self._events is not None:  # a copy notes a read for each file
            await self._events.flush(at_least=EVENTS_MAX)
        self._stop_if_silent()
        await super().check()

    def _stop_if_silent(self) -> None:
        self.is_stopped |= self._clock.wall_ns() - self._recorded_ns > SILENT_NS // 2


class Run:
    """One job that this gateway does. `ended` is set when its end is recorded."""

    def __init__(self, call: Call, name: str, order: Order) -> None:
        self._call, self._name, self._order = call, name, order
        self._uid, self._env = call.principal.account.uid, call.parts.env
        self._records = call.parts.jobs.of(self._uid)
        self._progress = Reported(self._env, call.parts.events)
        self._digest = order.digest()
        self._progress.of = len(order.files)
        self._job = Job("running", 0, len(order.files), [], [], 0)
        self._file_name = ""  # of the file that is worked on, once it is found
        self._claim = memory_budget.separate()  # it outlasts the request
        self._worked, self.ended = trio.Event(), trio.Event()

    def record(self) -> Record:
        """Return the job's record as of now."""
        done, of, size = self._progress.done, self._progress.of, self._progress.bytes
        job = replace(self._job, done=done, of=of, bytes=size)
        top, now_ns = self._call.principal.top, self._env.clock.wall_ns()
        return Record(self._order.kind, self._digest, top, job, now_ns)

    def claim(self) -> None:
        """Claim the memory for the order and its results. Raises OverloadedError."""
        if self._claim and not self._claim.try_take(len(self._order.files) * FILE_BYTES):
            raise memory_budget.OverloadedError

    def give_up(self) -> None:
        """Release that memory."""
        if self._claim is not None:
            self._claim.release()

    def start(self) -> None:
        """Begin. The job ends with the gateway's client at the latest."""
        self._call.parts.jobs.running.append(self._uid)
        services.start_task(self._call.parts.client, self._run)

    async def _run(self) -> None:
        with memory_budget.claiming(None):  # the job's claim covers the reports
            try:
                await self._run_and_report()
            finally:
                self.give_up()

    async def _run_and_report(self) -> None:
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
            is_allowed = await self._call.is_still_allowed()
        except Failure as failure:
            log.info("%s: a job's progress is not recorded: %s", self._env.name, failure.message)
            return False
        self._progress.is_stopped |= record is None or record.shall_stop or not is_allowed
        if record is not None:
            self._progress.recorded(record.at_ns)
        return True

    async def _do_all(self) -> None:
        progress, job = self._progress, self._job
        try:
            for number, id in enumerate(self._order.files, 1):
                await progress.check()
                async with self._call.parts.events.recording(self._call.request.address, self._uid):
                    await self._try(id)
                progress.done = progress.of - (len(self._order.files) - number)
            job.state = "done"
            if self._order.do == "zip" and job.results:
                job.download_url = f"{self._call.parts.base}{API}/jobs/{self._name}/download"
        except StoppedError:
            job.state = "stopped"
        self._worked.set()

    async def _try(self, id: str) -> None:
        self._file_name = ""
        self._call.used_shares.clear()
        self._call.begin_line(f"job:{self._name} {self._order.do}")
        try:
            claim = self._claim and memory_budget.Claim(self._claim.budget, self._claim.owner)
            with (
                memory_budget.claiming(claim),
                Work(self._call, self._order.on_conflict, self._progress) as work,
            ):
                result = await self._do(work, id)
        except HalfRemovedError:
            text = "A part of the folder is deleted, and the rest stays."
            self._fail(id, WebError(409, "incomplete", text))
            raise
        except StoppedError:
            self._call.log_line("stopped")
            raise
        except Refusal as refusal:
            self._explain(refusal.__cause__)
            self._fail(id, errors.of_refusal(refusal))
        except Failure as failure:
            self._explain(failure)
            self._fail(id, errors.of_failure(failure))
        else:
            if result is not None:
                self._job.results.append(result)
                if result.new_file_id:
                    self._call.note(result.new_file_id, (result.new_file_name or "").encode())
                self._call.log_line("done")

    def _explain(self, cause: BaseException | None) -> None:
        """Log a failure that the job's record does not explain."""
        if isinstance(cause, Failure) and errors.is_for_the_log(cause):
            log.warning("%s: job %s: %s", self._env.name, self._order.do, cause.message)

    def _fail(self, id: str, error: WebError) -> None:
        if len(self._job.failed) < FAILED_MAX or error.code in CLASHES:
            self._job.failed.append(Failed(id, self._file_name, error.code, error.message))
        else:
            self._job.more_failed += 1
        self._call.log_line(error.code)

    async def _do(self, work: Work, id: str) -> Result | None:
        call, order = self._call, self._order
        if order.do == "restore":
            history, version = await earlier_files.find(call, id)
            self._file_name = text_of(version.name)
            to = None if order.to is None else await call.node(order.to)
            return await work.restore(id, history, version, to)
        node = await self._named(await call.node(id))
        if order.do == "rewind" and order.rewind:
            summary = await rewind(call, node, order.rewind, self._progress, self._note_snapshot)
            return Result(id, self._file_name, rewind=summary)
        if order.do == "delete":
            return await work.delete(node)
        if order.do in ("copy", "move"):
            to = await call.node(order.to or "")
            return await (work.copy if order.do == "copy" else work.move)(node, to)
        if order.do == "size":
            await work.size(node)
        node.caller_for(READ)
        return Result(id)

    def _note_snapshot(self, name: str) -> None:
        self._job.undo_snapshot = name

    async def _named(self, node: Node) -> Node:
        self._file_name = text_of(node.name)
        if self._order.do in ("delete", "move"):
            node = self._call.noted(await by_meant_name(self._call, node, self._order.folder))
            self._file_name = text_of(node.name)
        return node
