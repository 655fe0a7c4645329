"""Starts the processes of a local cluster. It imports their modules only once, and then forks.

A new interpreter needs most of a second for these imports, and a cluster has seven or more
processes. So `up` runs this module as a separate process, and the others are forks of it. `up`
sends requests as lines of JSON, and gets one answer for each, in order:

    {"arguments": [text], "log": path, "pid_file": path}
                       start `dfs ARGUMENTS` and append its output to the log. Answer: the pid
    {"pid": number}    wait until that process has ended. Answer: its exit code

The launcher writes the pid file, because `up` may have been killed by then, and nobody could end a
process without a pid file. The launcher ends when its standard input is closed. The processes that
it has started continue.
"""

import gc
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import asdict
from types import TracebackType
from typing import Any

import click
from setproctitle import setproctitle

from dfs.cli import main as program
from dfs.daemon import hangups
from dfs.errors import Code, Failure
from dfs.local import processes
from dfs.local.layout import Member, Root
from dfs.local.state import write_file
from dfs.runtime.real import own_log


class Launcher:
    """The client of the launcher process, which is started with the first request."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[str] | None = None

    def __enter__(self) -> Launcher:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        if self._process is not None:
            self._process.communicate()  # it ends when its input is closed

    def start(self, root: Root, member: Member, arguments: Sequence[str]) -> Child:
        """Start `dfs ARGUMENTS` in its own session. The member's log gets the output."""
        paths = {"log": root.log(member), "pid_file": root.pid_file(member)}
        return Child(self, self.ask({"arguments": list(arguments), **paths}))

    def ask(self, request: dict[str, Any]) -> int:
        """Send a request and return the answer."""
        if self._process is None:
            pipe = subprocess.PIPE
            command = [sys.executable, "-m", "dfs.local.launcher"]
            self._process = subprocess.Popen(
                command, stdin=pipe, stdout=pipe, text=True, start_new_session=True, cwd="/"
            )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(json.dumps(request), file=self._process.stdin, flush=True)
        answer = self._process.stdout.readline()
        if not answer:
            raise Failure(Code.UNAVAILABLE, "no process could be started, for the reason above")
        return int(answer)


class Child:
    """A process that was started."""

    def __init__(self, launcher: Launcher, pid: int) -> None:
        self._launcher, self.pid = launcher, pid

    def wait(self) -> int:
        """Wait for the process to end. Returns its exit code, negative for a signal."""
        return self._launcher.ask({"pid": self.pid})


# -- the launcher process


def main() -> int:
    """Answer requests. In a forked process, run the requested command."""
    hangups.hold()  # the processes inherit this, until they have a handler
    gc.disable()  # imports make many objects, and no garbage
    while line := sys.stdin.readline():
        request = json.loads(line)
        if "pid" in request:
            answer = os.waitstatus_to_exitcode(os.waitpid(request["pid"], 0)[1])
        else:
            _import(request["arguments"][0])
            gc.freeze()  # a collection in a fork would copy all pages
            answer = os.fork()
            if not answer:
                return _become(request["arguments"], request["log"])
            process = processes.find(answer)
            if process is not None:
                write_file(request["pid_file"], json.dumps(asdict(process)) + "\n")
        print(answer, flush=True)
    return 0


def _import(name: str) -> None:
    """Import the modules that the command needs, with the `preload` of its module."""
    command = program.cli.get_command(click.Context(program.cli), name)
    if command is not None and command.callback is not None:
        getattr(sys.modules[command.callback.__module__], "preload", lambda: None)()


def _become(arguments: list[str], log: str) -> int:
    gc.enable()
    os.setsid()
    os.chdir("/")
    nothing = os.open(os.devnull, os.O_RDONLY)
    output = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
    for number, file in enumerate((nothing, output, output)):
        os.dup2(file, number)
    os.close(nothing)
    os.close(output)
    own_log.mark(log)
    setproctitle(" ".join(("dfs", *arguments)))
    return program.run(arguments)


if __name__ == "__main__":
    sys.exit(main())
