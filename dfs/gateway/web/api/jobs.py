"""Jobs: work on many files that goes on after its request. The client chooses the job's UUID."""

import errno
import re
from collections.abc import Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from dfs.errors import os_failure
from dfs.files.user_files import CHANGE
from dfs.gateway.web.call import API, ID_DIGITS, Call, Route
from dfs.gateway.web.errors import RETRY, WebError, invalid
from dfs.gateway.web.jobs.job_records import READING, Do, Job, Order, Record
from dfs.gateway.web.jobs.job_runner import Run
from dfs.gateway.web.zips import send_zip
from dfs.net.http.connection import Response

RUNNING_MAX, OF_ONE_MAX = 32, 8  # jobs that one gateway does at a time; for one user
WAIT_S = 1.0  # a short job has ended when it is answered

_ID = re.compile(rf"[0-9]{{1,{ID_DIGITS}}}")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


async def begin(call: Call) -> Job:
    """The same order under the same UUID is done once, however often it is sent."""
    name, order = _name(call), await call.json(Order)
    jobs, uid = call.parts.jobs, call.principal.account.uid
    if await jobs.of(uid).read(name) is None:
        await _check(call, order)
        run = Run(call, name, order)
        with _admitted(jobs.running, uid):
            run.claim()
            is_new = False
            try:
                await jobs.free_up_space(uid)
                is_new = await jobs.of(uid).add(name, run.record())
            finally:
                if not is_new:
                    run.give_up()
        if is_new:
            run.start()
            await call.parts.env.clock.wait(run.ended, WAIT_S)
    record = await _record(call)
    if record.digest != order.digest():
        raise WebError(409, "exists", "Another job has that UUID.", "Choose a new one.")
    return jobs.shown(record)


async def look(call: Call) -> Job:
    return call.parts.jobs.shown(await _record(call))


async def stop(call: Call) -> Job:
    record, records = await _record(call), call.parts.jobs.of(call.principal.account.uid)
    _must_be_allowed(call, record.do)
    if record.job.state == "running":
        await records.change(_name(call), lambda old: replace(old, shall_stop=True))
    return await look(call)


async def download(call: Call) -> Response:
    """The files are looked for again, with the rights of this request."""
    job = (await _record(call)).job
    if job.download_url is None:
        raise WebError(404, "not_found", "This job has no zip.", "Wait for a job that makes one.")
    nodes = [await call.node(result.file_id) for result in job.results]
    return await send_zip(call, nodes, nodes[0].name if len(nodes) == 1 else b"")


def _name(call: Call) -> str:
    name = call.segments["uuid"].lower()
    if not _UUID.fullmatch(name):
        raise invalid("That is no UUID.", "Name the job by a random UUID.")
    return name


async def _record(call: Call) -> Record:
    """A token that is limited to a folder sees only jobs with the same limit."""
    record = await call.parts.jobs.of(call.principal.account.uid).read(_name(call))
    if record is None or call.principal.top not in (0, record.top):
        raise WebError(404, "not_found", "There is no such job.", "Old jobs are removed.")
    return record


def _must_be_allowed(call: Call, do: Do) -> None:
    if do not in READING and not call.principal.may_change:
        raise os_failure(errno.EACCES)


async def _check(call: Call, order: Order) -> None:
    _must_be_allowed(call, order.kind)
    has_moment = order.rewind and (order.rewind.snapshot or order.rewind.time)
    if order.do == "rewind" and not (has_moment and len(order.files) == 1):
        text = "A rewind needs one folder and a moment."
        raise invalid(text, "Give `rewind.snapshot` or `rewind.time`.")
    if order.rewind and order.rewind.by is not None and order.rewind.remove_only:
        raise invalid("A rewind takes `by` or `remove_only`.", "Leave out one of them.")
    if order.rewind and order.do != "rewind":  # its `dry_run` would be ignored
        raise invalid("Only a rewind takes `rewind`.", "Leave it out.")
    if order.do != "restore" and not all(map(_ID.fullmatch, order.files)):
        raise invalid("One of `files` is no id.", "Use the `file_id` of each file.")
    if order.do in ("copy", "move") and order.to is None:
        raise invalid(f"The job {order.do} needs a folder.", "Name it in `to`.")
    if order.do in ("copy", "move", "restore") and order.to is not None:
        to = await call.node(order.to)
        if not to.is_folder:
            raise os_failure(errno.ENOTDIR)
        to.caller_for(CHANGE)


@contextmanager
def _admitted(running: list[int], uid: int) -> Iterator[None]:
    """Count a job as running while it is prepared. Raises 429."""
    if len(running) >= RUNNING_MAX or running.count(uid) >= OF_ONE_MAX:
        text = "Too many jobs are running."
        raise WebError(429, "too_many", text, "Wait until one has ended.", headers=RETRY)
    running.append(uid)
    try:
        yield
    finally:
        running.remove(uid)


ROUTES = (
    Route("PUT", API + "/jobs/{uuid}", begin, "Begin a job", Job, Order),
    Route("GET", API + "/jobs/{uuid}", look, "The progress and the results of a job", Job),
    Route("DELETE", API + "/jobs/{uuid}", stop, "Ask a job to stop", Job),
    Route("GET", API + "/jobs/{uuid}/download", download, "The zip of a job", bytes),
)
