"""What controller and node share: refusals, checks of requests, and work that outlasts its call."""

import errno
import logging
from collections.abc import Awaitable, Callable, Hashable, Iterable
from dataclasses import dataclass, field
from typing import Any

import trio

from dfs.errors import Code, Failure
from fuse.csi.messages import MODES, VolumeCapability
from fuse.lifecycle import options

log = logging.getLogger(__name__)
Methods = dict[str, tuple[type, Callable[[Any], Awaitable[object]]]]  # by `SERVICE/METHOD`

MOUNT_OPTIONS = {"sync", "ro", "rw", "noexec", "suid", "nosuid", "dev", "nodev", "nodiratime"}
# As a mount option or an attribute: the volume is ReadWriteMany, too. The kubelet passes on only
# the first of its access modes.
MULTI_NODE = "multinode"
MOUNT_OPTIONS |= options.ATIME.keys() | {MULTI_NODE, "defaults", "exec", "async"}
_STATUS = {
    errno.ENOENT: "NOT_FOUND",
    errno.ENOTDIR: "NOT_FOUND",
    errno.ENOSPC: "RESOURCE_EXHAUSTED",
    errno.EDQUOT: "RESOURCE_EXHAUSTED",
    errno.EROFS: "FAILED_PRECONDITION",
}


class RefusedError(Exception):
    """`status` is the name of a status code of gRPC."""

    def __init__(self, status: str, message: str) -> None:
        super().__init__(message)
        self.status, self.message = status, message


def invalid(text: str) -> RefusedError:
    return RefusedError("INVALID_ARGUMENT", text)


def refusal_of(error: BaseException) -> RefusedError | None:
    """The gRPC refusal for an exception; None if it is a bug in this program."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, Failure) and error.code is not Code.ERRNO:
        status = "FAILED_PRECONDITION" if error.code is Code.CONFIG else "UNAVAILABLE"
        return RefusedError(status, error.message)
    if isinstance(error, Failure | OSError):
        return RefusedError(_STATUS.get(error.errno or 0, "INTERNAL"), str(error))
    return error if isinstance(error, RefusedError) else None


def require(**fields: object) -> None:
    for name, value in fields.items():
        if not value:
            raise invalid(f"{name} is missing")


def flags_of(capability: VolumeCapability) -> list[str]:
    flags = capability.mount.mount_flags if capability.mount else ()
    return [word.strip() for text in flags for word in text.split(",") if word.strip()]


def unknown_attributes(context: dict[str, str]) -> str:
    """Return a sentence about `volumeAttributes` that mean nothing here; "" if there are none."""
    names = sorted(name for name in context if "/" not in name and name != MULTI_NODE)
    text = f"the volumeAttributes {', '.join(names)} have no effect"
    return f"{text}: use the volumeHandle and mountOptions" if names else ""


def unsupported(capabilities: Iterable[VolumeCapability]) -> str:
    """Return why a volume cannot be used so; "" if it can."""
    for one in capabilities:
        if one.mount is None:
            return "a volume of dfs is a directory: use the volumeMode Filesystem"
        if one.access_mode is None or one.access_mode.value not in MODES:
            return "the access mode is not known"
        for flag in sorted(set(flags_of(one)) - MOUNT_OPTIONS):
            return f"there is no mount option {flag!r}: use {', '.join(sorted(MOUNT_OPTIONS))}"
    return ""


@dataclass
class _Job:
    request: object
    done: trio.Event = field(default_factory=trio.Event)
    result: Any = None
    error: Exception | None = None


class Jobs:
    """Runs work that continues when its gRPC call ends.

    A repeat of the call waits for the work, and any other call with its key is refused. An error
    that no call has waited for is the answer to the next one.
    """

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery, self._running = nursery, dict[Hashable, _Job]()
        self._unreported = dict[Hashable, _Job]()

    def is_running(self, key: Hashable) -> bool:
        return key in self._running

    async def run[T](self, key: Hashable, request: object, work: Callable[[], Awaitable[T]]) -> T:
        if (last := self._unreported.pop(key, None)) and last.error and last.request == request:
            raise last.error
        if key not in self._running:
            self._running[key] = _Job(request)
            self._nursery.start_soon(self._work, key, work)
        if (job := self._running[key]).request != request:
            raise RefusedError("ABORTED", f"another call for {key} is in progress")
        await job.done.wait()
        if job.error is not None:
            raise job.error
        result: T = job.result
        return result

    async def _work(self, key: Hashable, work: Callable[[], Awaitable[object]]) -> None:
        try:
            self._running[key].result = await work()
        except Exception as error:  # noqa: BLE001 -- those who wait for it report it
            (job := self._running[key]).error = error
            if not job.done.statistics().tasks_waiting:
                log.info("%s has failed: %s", key, error)
                self._unreported[key] = job
        finally:
            self._running.pop(key).done.set()
