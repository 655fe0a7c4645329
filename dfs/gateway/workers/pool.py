"""Runs the jobs of one kind of worker, a bounded number at a time.

A worker is a module with `preload()`, which loads all code that a job may need, and `main(...)`,
which confines itself, reads standard input and writes standard output. Lazy imports are resolved
once after `preload()`, so that the fork for each job finds them done.
"""

import os
import sys
from functools import partial

import trio

from dfs.errors import Code, Failure
from dfs.gateway.workers.confinement import NO_LIBHEIF, NO_SECCOMP
from dfs.runtime import Buffer, Env
from dfs.runtime.subprocesses import ForkServer

TIMEOUT_S = 30.0
_PROGRAM = (
    "import sys; sys.path += sys.argv[1:]; import {} as worker; worker.preload(); "
    "from dfs.gateway.workers import confinement; confinement.resolve_lazy_imports(); "
    "from dfs.runtime.subprocesses import serve_forks; serve_forks(worker.main)"
)
_REMEDIES = {
    NO_SECCOMP: "parsers cannot be confined: install libseccomp2, and allow seccomp filters",
    NO_LIBHEIF: "HEIC pictures get no thumbnails: install libheif1",
}


class MissingLibraryError(Failure):
    """The machine lacks a library that the worker needs. The message names it."""


class Workers:
    """The workers of one module. Callers hold `turns`, also while they read a job's input."""

    def __init__(self, env: Env, module: str, at_once: int = 1) -> None:
        self._env, self.turns = env, trio.Semaphore(at_once)
        paths = filter(os.path.isabs, sys.path)
        self._command = sys.executable, "-I", "-c", _PROGRAM.format(module), *paths
        self._idle: list[ForkServer] = []

    async def output(self, data: Buffer, most_bytes: int, *arguments: object) -> bytes:
        """Run one job, while holding `turns`. Returns b"" if it fails. Raises Failure."""
        server = self._idle.pop() if self._idle else ForkServer(self._command)
        work = partial(server.filtered, arguments, data, TIMEOUT_S, most_bytes)
        try:
            output = await self._env.run_blocking(work, "workers")
        except OSError as error:
            raise Failure(Code.CONFIG, f"no process for a parser: {error}") from None
        finally:
            self._idle.append(server)
        if output in _REMEDIES:
            raise MissingLibraryError(Code.CONFIG, _REMEDIES[output])
        return output
