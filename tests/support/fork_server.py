"""Starts the tests' `dfs` commands as forks of a process that has imported their modules.

A new interpreter needs most of a second for its imports, and a typical command then a hundredth.
After `install`, `subprocess.Popen` gives `python -m MODULE` to a fork server, for the modules of
`FORKED`. The result is a real child of the caller, with the streams, directory, environment and
umask that were asked for. So signals, exit codes and `wait` work as usual. The command may
follow `nsenter --net=PATH`.

A new interpreter is started whenever a fork would differ from it: with other code (PYTHONPATH),
LD_PRELOAD, another user, other limits or namespaces. Tests of the start itself, or of a process's
memory, use the fixture `new_interpreters`.

A request is one packet of JSON with three descriptors, and its answer is the pid. The server ends
when its socket is closed.
"""

import atexit
import ctypes
import gc
import importlib
import inspect
import io
import json
import os
import pkgutil
import resource
import runpy
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NoReturn

OFF_VARIABLE = "DFS_TEST_NO_FORKS"
FORKED = (
    "dfs.cli.main",
    "dfs.local.launcher",
    "tests.cli.fake_leader",
    "tests.cli.idle_client",
    "tests.crash.writer",
    "tests.fuse.cluster_mount",
    "tests.fuse.memory_mount",
)
_GATEWAYS = ("dfs.gateway.s3.process", "dfs.gateway.web.process", "dfs.local.web")
_SERVERS = (
    "chunkserver.command",
    "chunkserver.server",
    "fuse.command",
    "fuse.lifecycle.mounting",
    "master.command",
    "master.server",
)
_READ_AT_START = ("PYTHON", "LD_", "LANG", "LC_", "TZ", "MALLOC_", "COVERAGE_", "ASAN_")
_REPOSITORY = Path(__file__).resolve().parents[2]
_PR_SET_CHILD_SUBREAPER, _PR_GET_CHILD_SUBREAPER = 36, 37
_CLONE_NEWNET = 0x40000000
_PACKET_BYTES = 1 << 17
# By its path, since an earlier release has a package `tests` of its own.
_START = f"import runpy; runpy.run_path({__file__!r}, run_name='__main__')"

_execute_child = subprocess.Popen._execute_child  # it has the pipes, and sets the pid


def install(
    connection: socket.socket | None = None, source: Path = _REPOSITORY, **variables: str
) -> None:
    """Use a fork server from now on. Without a connection, one starts at the first need.

    A further call with `variables` adds a server for the commands that have these. `source` is
    their code, which may be that of an earlier release.
    """
    client, signature = _Client(connection, source, variables), inspect.signature(_execute_child)
    fallback = subprocess.Popen._execute_child

    def execute_child(process: subprocess.Popen, *arguments: object) -> None:
        call = signature.bind(process, *arguments).arguments
        request = client.request_for(call)
        if request is None:
            fallback(process, *arguments)
            return
        given = call["p2cread"], call["c2pwrite"], call["errwrite"]
        streams = [own if other == -1 else other for own, other in enumerate(given)]
        process.pid = client.start(request, streams)
        process._child_created = True
        ends = "p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite"
        process._close_pipe_fds(*(call[end] for end in ends))

    subprocess.Popen._execute_child = execute_child


class _Client:
    def __init__(
        self, connection: socket.socket | None, source: Path, variables: dict[str, str]
    ) -> None:
        self._source = source
        self._connection, self._lock = connection, threading.Lock()
        self._environment = os.environ | variables
        self._inherited = _inherited(self._environment)

    def request_for(self, call: dict[str, Any]) -> bytes | None:
        """Return the request for these arguments of Popen, or None if a fork will not do."""
        if not isinstance(call["args"], list | tuple):
            return None
        network, words = _without_nsenter([os.fsdecode(word) for word in call["args"]])
        if words[:3] not in ([sys.executable, "-m", module] for module in FORKED):
            return None
        special = "executable", "preexec_fn", "pass_fds", "shell", "uid", "gid", "gids"
        if any(call[name] for name in special) or not call["close_fds"]:
            return None
        if call["process_group"] != -1 or os.environ.get(OFF_VARIABLE):
            return None
        variables = os.environ if call["env"] is None else call["env"]
        environment = {os.fsdecode(name): os.fsdecode(text) for name, text in variables.items()}
        directory = Path(call["cwd"] or ".").absolute()
        has_other_code = directory != self._source and os.path.exists(directory / "dfs/__init__.py")
        if has_other_code or _inherited(environment) != self._inherited:
            return None
        request = {
            "words": words,
            "network": network,
            "environment": environment,
            "directory": str(directory),
            "umask": _umask() if call["umask"] == -1 else call["umask"],
            "new_session": call["start_new_session"],
            "blocked": list(signal.pthread_sigmask(signal.SIG_BLOCK, ())),
        }
        packet = json.dumps(request).encode()
        return packet if len(packet) <= _PACKET_BYTES else None

    def start(self, request: bytes, streams: list[int]) -> int:
        """Return the pid of a new child. After an interruption, the next call gets a new server."""
        with self._lock:
            connection, self._connection = self._connection or self._start_server(), None
            with _adopting_orphans():
                socket.send_fds(connection, [request], streams)
                answer = connection.recv(_PACKET_BYTES)
            assert answer, "the fork server has ended"
            self._connection = connection
            return int(answer)

    def _start_server(self) -> socket.socket:
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self._server = subprocess.Popen(
                [sys.executable, "-c", _START],
                stdin=theirs,
                stdout=subprocess.DEVNULL,
                cwd=self._source,
                env=self._environment,
            )
        ours.recv(1)  # its imports are done
        return ours


def _without_nsenter(words: list[str]) -> tuple[str, list[str]]:
    """Split `nsenter --net=PATH COMMAND`. The path is "" for any other command."""
    if len(words) > 2 and words[0] == "nsenter" and words[1].startswith("--net="):
        return words[1].removeprefix("--net="), words[2:]
    return "", words


def _inherited(environment: dict[str, str]) -> tuple[object, ...]:
    """What must be the same for a caller as when its server began."""
    limits = resource.RLIMIT_NOFILE, resource.RLIMIT_FSIZE, resource.RLIMIT_AS
    return (
        {name: text for name, text in environment.items() if name.startswith(_READ_AT_START)},
        (os.getpid(), os.getresuid(), os.getresgid(), os.getgroups()),
        [resource.getrlimit(limit)[1] for limit in limits],
        [os.readlink(f"/proc/thread-self/ns/{kind}") for kind in ("mnt", "net", "user")],
    )


def _umask() -> int:
    """`os.umask` would change it for a moment, for all threads."""
    status = Path("/proc/self/status").read_text()
    return int(status.partition("Umask:")[2].split()[0], 8)


@contextmanager
def _adopting_orphans() -> Iterator[None]:
    prctl, before = ctypes.CDLL(None).prctl, ctypes.c_int()
    prctl(_PR_GET_CHILD_SUBREAPER, ctypes.byref(before))
    prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    try:
        yield
    finally:
        prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(before.value))


# -- the server


def main() -> None:
    from setproctitle import setproctitle

    setproctitle("fork server of the tests")  # the first call needs the original environment
    sys.path[0] = os.getcwd()  # instead of "", which would follow each command's directory
    gc.disable()
    for name in _preloaded():
        importlib.import_module(name)
    connection = socket.socket(fileno=os.dup(0))
    connection.send(b".")
    _serve(connection)


def _preloaded() -> list[str]:
    """A module that is missing here is only imported later."""
    import dfs.cli

    if _source() != _REPOSITORY:  # it has to be compiled first, and serves few tests
        return [name for name in _SERVERS if Path(name.replace(".", "/") + ".py").exists()]
    commands = [module.name for module in pkgutil.walk_packages(dfs.cli.__path__, "dfs.cli.")]
    return [*commands, *_SERVERS, *_GATEWAYS, "importlib.metadata"]


def _source() -> Path:
    return Path(sys.modules["dfs"].__file__).resolve().parents[1]


def _serve(connection: socket.socket) -> NoReturn:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # fixtures still need it after Ctrl-C
    nothing = os.open(os.devnull, os.O_RDWR)
    _use_as_streams([nothing, os.dup(nothing), os.dup(nothing)])
    try:
        while True:
            packet, streams, _, _ = socket.recv_fds(connection, _PACKET_BYTES, 3)
            if not packet:
                break
            request = json.loads(packet)
            with suppress(Exception):  # the child fails in the same way, and can say so
                importlib.import_module(request["words"][2])
            gc.freeze()  # a collection in a child would copy all pages
            connection.send(_fork_orphan(connection, request, streams))
    finally:
        os._exit(0)


def _fork_orphan(connection: socket.socket, request: dict[str, Any], streams: list[int]) -> bytes:
    """Fork twice, so that the client adopts the process. Returns its pid once it takes signals."""
    reading, writing = os.pipe()
    if middle := os.fork():
        for descriptor in (writing, *streams):
            os.close(descriptor)
        os.waitpid(middle, 0)
        with open(reading, "rb") as pid:
            return pid.read()
    if os.fork():
        os._exit(0)
    code = 1
    try:
        connection.close()
        _use_as_streams(streams)
        if request["network"]:
            _enter_network(request["network"])
        if request["new_session"]:
            os.setsid()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.pthread_sigmask(signal.SIG_SETMASK, request["blocked"])
        os.write(writing, b"%d" % os.getpid())
        os.close(reading)
        os.close(writing)
        code = _run(request)
    except BaseException:  # noqa: BLE001  as the interpreter would
        traceback.print_exc()
    finally:
        _exit(code)


def _enter_network(path: str) -> None:
    with open(path) as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"setns {path}")


def _use_as_streams(descriptors: list[int]) -> None:
    for number, descriptor in enumerate(descriptors):
        os.dup2(descriptor, number)
        os.close(descriptor)


def _run(request: dict[str, Any]) -> int:
    """Do what `python -m` does. Returns the exit code."""
    from setproctitle import setproctitle

    _reopen_streams()
    os.environ.clear()
    os.environ.update(request["environment"])
    os.chdir(request["directory"])
    os.umask(request["umask"])
    module, *arguments = sys.argv = request["words"][2:]
    if "local" in arguments:
        _fork_own_server()
    setproctitle(" ".join(request["words"]).encode(errors="replace").decode())
    gc.enable()
    sys.modules.pop(module, None)  # runpy would warn
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as ended:
        if isinstance(ended.code, int | None):
            return ended.code or 0
        print(ended.code, file=sys.stderr)
        return 1
    return 0


def _fork_own_server() -> None:
    """`dfs local` starts processes too, and can adopt only its own descendants."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    if not os.fork():
        ours.close()
        _serve(theirs)
    theirs.close()
    install(ours, _source())


def _reopen_streams() -> None:
    """Python's objects remember whether the server's streams could seek, or were terminals."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        old = getattr(sys, name)
        buffering = 0 if number and old.write_through else -1
        new = io.TextIOWrapper(
            os.fdopen(number, "wb" if number else "rb", buffering, closefd=False),
            encoding=old.encoding,
            errors=old.errors,
            newline="\n",
            line_buffering=name == "stderr" or os.isatty(number),
            write_through=old.write_through,
        )
        setattr(sys, name, new)
        setattr(sys, f"__{name}__", new)


def _exit(code: int) -> NoReturn:
    """End like the interpreter, but without freeing each object."""
    try:
        threading._shutdown()
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code)


if __name__ == "__main__":
    main()
