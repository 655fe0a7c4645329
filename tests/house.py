"""The house rules, as functions from a parsed module to its violations.

Each rule takes a `Module` and yields `Violation`s; `tests/test_house.py` runs them over the whole
tree and shows for each that it catches what it is for. Exceptions stand in `ALLOWED`, by path and
name, each with its reason: there is no way to silence a rule from within the code.
"""

import ast
import io
import tokenize
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cache, cached_property
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = ("dfs", "master", "chunkserver", "fuse")
FUNCTION_LINES = 70
MODULE_ADVICE_LINES = 500  # from here on: does an idea end somewhere in it?
# Stands with the tests, but must replay from its seed like the code that runs in it.
SIMULATED_WORLD = "tests/simulation/world"

# Who may import whom, beside itself.
MAY_IMPORT = {"dfs": (), "master": ("dfs",), "chunkserver": ("dfs",), "fuse": ("dfs",)}
# The packages of dfs that stand on its core, and those of them that each may import beside itself.
_COMMON = ("client", "files", "remote.crypt", "gateway.common")
_BESIDE_WEB = ("gateway.workers", "gateway.search", "gateway.identity")
_GATEWAYS = ("gateway.accounts", "gateway.s3", "gateway.web", *_BESIDE_WEB, "files.audit")
LAYERS = {
    "client": (),
    "files": ("client",),
    "admin": ("client",),
    "mirror": ("client",),
    "files.audit": ("client", "files"),
    "files.rewind": ("client", "files", "files.audit", "remote.crypt"),
    "gateway.workers": (),
    "gateway.common": (*_COMMON, "files.audit"),
    "gateway.accounts": (*_COMMON, "admin"),
    "gateway.s3": (*_COMMON, "admin", "files.audit", "gateway.accounts"),
    "gateway.search": (*_COMMON, "gateway.workers"),
    "gateway.identity": (*_COMMON, "files.audit", "gateway.accounts", "gateway.s3", "files.rewind"),
    "gateway.web": (
        *_COMMON,
        *_BESIDE_WEB,
        "admin",
        "files.audit",
        "gateway.accounts",
        "files.rewind",
    ),
    "volume_moves": (*_COMMON, *_GATEWAYS, "admin"),
    "remote.rest": (),
    "remote.crypt": ("remote.rest",),
    "remote.drive": ("remote.rest", "remote.crypt"),
    "library": (
        *("client", "files", "remote.rest", "remote.crypt"),
        *(
            "gateway.s3",
            "local",
            "remote.drive",
        ),  # S3's records, a default path, the sync client's logins
        *("gateway.search", "gateway.common", "gateway.accounts"),  # searches, and owners' names
    ),
    **dict.fromkeys(("aio", "fsspec"), ("library",)),
    **dict.fromkeys(
        ("cli", "local"),
        (
            *_COMMON,
            *_GATEWAYS,
            "admin",
            "library",
            "cli",
            "local",
            "remote.drive",
            "remote.rest",
            "mirror",
            "volume_moves",
            "files.rewind",
        ),
    ),
}
# The parts of master, from the bottom up. Each may import only those that stand before it.
MASTER_LAYERS = (
    *("tables", "store", "callbacks", "refusals", "meter"),
    *("state", "scanning", "raft", "backup", "store_rewriting"),
    *("shared", "periodic", "own_client"),
    *("chunks", "health", "leases", "clients", "locks", "history", "packs"),
    *("usage", "access", "credentials", "search", "shards", "mirror", "erasure", "check"),
    *("gateway_keys", "timekeeping", "upgrade", "operators"),
    *("leadership", "metrics", "server", "command"),
)
CYCLE_MODULES = 3  # no more may import each other in a circle

SEAM = "dfs/runtime/"
# What reaches around the seams: modules, functions and builtins, by their dotted names.
BEHIND_THE_SEAMS = (
    "asyncio",
    "builtins.open",
    "concurrent.futures",
    "datetime.datetime.now",
    "datetime.datetime.utcnow",
    "io.open",
    "lmdb",
    "multiprocessing",
    "os._exit",
    "os.fdatasync",
    "os.fdopen",
    "os.fsync",
    "os.getrandom",
    "os.listdir",
    "os.makedirs",
    "os.mkdir",
    "os.open",
    "os.pread",
    "os.preadv",
    "os.pwrite",
    "os.pwritev",
    "os.remove",
    "os.rename",
    "os.replace",
    "os.scandir",
    "os.statvfs",
    "os.truncate",
    "os.unlink",
    "os.urandom",
    "random",
    "secrets",
    "shutil",
    "socket",
    "subprocess",
    "sys.exit",
    "tempfile",
    "threading",
    "time",
    "trio.SocketListener",
    "trio.SocketStream",
    "trio.current_time",
    "trio.fail_after",
    "trio.fail_at",
    "trio.from_thread",
    "trio.move_on_after",
    "trio.move_on_at",
    "trio.open_file",
    "trio.open_process",
    "trio.open_tcp_listeners",
    "trio.open_tcp_stream",
    "trio.open_unix_socket",
    "trio.run_process",
    "trio.serve_listeners",
    "trio.serve_tcp",
    "trio.sleep",
    "trio.sleep_until",
    "trio.socket",
    "trio.to_thread",
    "uuid.uuid1",
    "uuid.uuid4",
)
_PATH_METHODS = frozenset({"read_text", "write_text", "read_bytes", "write_bytes"})

# (path prefix, name) -> why. The name "" stands for all.
ALLOWED: dict[tuple[str, str], str] = {
    ("dfs/config/text_file.py", "builtins.open"): "reads settings, before any Env exists",
    ("dfs/gateway/search/embedded.py", "pathlib.Path.unlink"): "the same of an earlier format",
    ("dfs/gateway/search/embedded.py", "pathlib.Path.read_bytes"): "tantivy's list of segments",
    ("dfs/library/connection.py", ""): "the threads and futures of the program that uses it",
    ("dfs/library/aio.py", ""): "waits in the event loop of the program that uses it",
    ("dfs/library/blocking.py", "concurrent.futures"): "waits in the thread of its caller",
    ("dfs/library/web_handles.py", "tempfile"): "the local copy of a file, on any system",
    ("dfs/library/encrypted", "os.urandom"): "nonces, on any system",
    ("dfs/remote/crypt/keyring.py", ""): "the user's own keys, on any system",
    ("dfs/remote/rest/", ""): "runs on systems where dfs/runtime does not",
    (
        "dfs/remote/drive/real/",
        "",
    ): "the seams of the sync client, which runs where dfs/runtime does not",
    ("dfs/remote/drive/desktop/", ""): "the user's desktop, which is not simulated",
    ("dfs/fsspec.py", ""): "the threads and local files of a blocking caller",
    ("dfs/cli/", ""): "the user's own files, terminal and processes",
    ("dfs/local", ""): "starts, watches and ends the processes of a cluster on this machine",
    ("master/command.py", "sys.exit"): "the process's exit code",
    ("chunkserver/command.py", "sys.exit"): "the process's exit code",
    ("fuse/resuming/", ""): "a mount's state on the local disk, and its connection to the kernel",
    ("fuse/csi/", ""): "gRPC's threads, mount(2), descriptors and the processes of mounts",
    ("fuse/coherence/guard.py", ""): "a process that aborts the kernel's connection",
    ("fuse/coherence/guard_program.py", ""): "that process, which has no runtime",
    ("fuse/coherence/inodes.py", ""): "opens files of the mount through the kernel",
    (
        "fuse/coherence/threads.py",
        "",
    ): "the state of its threads, in /proc",
    ("fuse/lifecycle/supervisor.py", ""): "replaces the mount's own process: fork, signals, rests",
    ("fuse/command.py", ""): "makes the mount's own process: fork, log file, exit code",
    ("fuse/unmounting.py", ""): "waits for the mount's process: signals, umount(8), exit code",
    ("fuse/lifecycle/systemd.py", ""): "the machine's service manager and its programs",
    (
        "dfs/daemon/process.py",
        "os.statvfs",
    ): "whether a unit's sandbox has made a directory read-only",
    ("fuse/lifecycle/mounting.py", "os.listdir"): "looks at the mountpoint and at /proc/self/fd",
    ("dfs/daemon/mountinfo.py", "builtins.open"): "the kernel's mount table",
    (
        "dfs/gateway/web/assets.py",
        "pathlib.Path.read_bytes",
    ): "the package's own files, read once like code",
    ("fuse/coherence/kernel_leases.py", ""): "reads /proc/locks, and opens files of the mount",
    ("fuse/lifecycle/request_timeouts.py", ""): "the kernel's settings, in /proc",
    ("fuse/lifecycle/mountpoints.py", ""): "the kernel's files in /sys, fusermount",
    (
        "fuse/callers/set_id_credentials.py",
        "pathlib.Path.read_bytes",
    ): "what a caller may do, in /proc",
    (
        "fuse/callers/killed_callers.py",
        "pathlib.Path.read_text",
    ): "what the kernel says of a program, in /proc",
    (
        "fuse/callers/processes.py",
        "pathlib.Path.read_text",
    ): "what the kernel says of a program, in /proc",
    ("fuse/callers/processes.py", "os.listdir"): "the processes of this machine, in /proc",
    ("dfs/net/rpc/codec.py", "registry"): "message classes register themselves when defined",
    ("master/access/fields.py", "registry"): "its table is filled while the module is imported",
}

_MUTABLE_MAKERS = frozenset(
    {"list", "dict", "set", "bytearray", "deque", "defaultdict", "OrderedDict", "Counter"}
)
_MUTATORS = frozenset(
    {
        "add",
        "append",
        "appendleft",
        "clear",
        "discard",
        "extend",
        "insert",
        "pop",
        "popitem",
        "popleft",
        "remove",
        "reverse",
        "setdefault",
        "sort",
        "update",
    }
)
_LOG_METHODS = frozenset({"debug", "info", "warning", "error", "exception", "critical", "log"})
_IMPORTS = (ast.Import, ast.ImportFrom)
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


@dataclass(frozen=True)
class Violation:
    path: str
    line: int
    text: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {self.text}"


@dataclass(frozen=True)
class Module:
    """A source file, parsed when a rule asks; `path` is relative to the repository's top."""

    path: str
    source: str = field(repr=False)

    @property
    def is_test(self) -> bool:
        return self.path.startswith("tests/")

    @property
    def name(self) -> str:
        return self.path.removesuffix(".py").replace("/", ".").removesuffix(".__init__")

    @cached_property
    def tree(self) -> ast.Module:
        return ast.parse(self.source)

    @cached_property
    def _by_type(self) -> dict[type, list[ast.AST]]:
        """One walk serves all rules. This loop is faster than `ast.walk`."""
        found, waiting = defaultdict(list), [self.tree]
        for node in waiting:
            if isinstance(node, list):
                waiting += node
            elif isinstance(node, ast.AST):
                found[type(node)].append(node)
                if not isinstance(node, (ast.Name, ast.Constant)):
                    waiting += [getattr(node, name) for name in node._fields]
        return found

    def nodes(self, *types: type) -> list[ast.AST]:
        """All nodes of these types."""
        return [node for one in types for node in self._by_type[one]]

    def at(self, node: ast.AST, text: str) -> Violation:
        return Violation(self.path, getattr(node, "lineno", 1), text)

    def aliases(self) -> dict[str, str]:
        """Local name -> dotted name, of everything imported anywhere in the module."""
        names: dict[str, str] = {}
        for node in self.nodes(*_IMPORTS):
            if isinstance(node, ast.Import):
                for alias in node.names:
                    first = alias.name.split(".")[0]
                    names[alias.asname or first] = alias.name if alias.asname else first
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                for alias in node.names:
                    names[alias.asname or alias.name] = f"{node.module}.{alias.name}"
        return names


Rule = Callable[[Module], Iterator[Violation]]


def allowed(path: str, name: str) -> bool:
    return any(
        path.startswith(prefix) and (not entry or name == entry) for (prefix, entry) in ALLOWED
    )


def tree_modules(*tops: str) -> Iterator[Module]:
    """Every Python file of these top-level directories, one after the other: trees are large."""
    for path in (path for top in tops for path in sorted((ROOT / top).rglob("*.py"))):
        yield Module(path.relative_to(ROOT).as_posix(), path.read_text())


# -- rules


def import_direction(module: Module) -> Iterator[Violation]:
    """fuse, master and chunkserver import dfs; nobody imports sideways or back."""
    home = module.path.split("/")[0]
    if home not in MAY_IMPORT:
        return
    for node in module.nodes(*_IMPORTS):
        for name in _imported(node):
            top = name.split(".")[0]
            if top in MAY_IMPORT and top != home and top not in MAY_IMPORT[home]:
                yield module.at(node, f"{home} must not import {name}")
            if top == "tests":
                yield module.at(node, f"{home} must not import the tests")


def import_layers(module: Module) -> Iterator[Violation]:
    """Within dfs: the core, the client, files, then the gateways, and last the commands."""
    home = _layer(module.path.replace("/", "."))
    for node in module.nodes(*_IMPORTS) if module.path.startswith("dfs/") else ():
        for name in _imported_names(node):
            if (layer := _layer(name)) and layer not in (home, *LAYERS.get(home, ())):
                yield module.at(node, f"{module.path} must not import {name}")


@cache
def _layer(name: str) -> str:
    found = (layer for layer in LAYERS if f"{name}.".startswith(f"dfs.{layer}."))
    return max(found, key=len, default="")


def master_layers(module: Module) -> Iterator[Violation]:
    """A part of master imports only those before it in `MASTER_LAYERS`, even for types.

    Move what both need to the lower part, or give that a Protocol which `master.leadership` fills.
    """
    if not module.name.startswith("master."):
        return
    home = master_layer(module.name)
    for node in module.nodes(*_IMPORTS):
        for name in (name for name in _imported_names(node) if name.startswith("master.")):
            layer = master_layer(name)
            if MASTER_LAYERS.index(layer) > MASTER_LAYERS.index(home):
                text = f"imports {name}, but master.{layer} stands above master.{home}"
                yield module.at(node, text)


def master_layer(name: str) -> str:
    layer = name.split(".")[1]
    assert layer in MASTER_LAYERS, (
        f"master.{layer} has no layer. Add it to MASTER_LAYERS in tests/house.py, after all that "
        "it imports, and to the table of master's layers in ARCHITECTURE.md."
    )
    return layer


def import_cycles(modules: Iterable[Module]) -> list[list[str]]:
    """The groups of more than `CYCLE_MODULES` that import each other, for types alone, too."""
    imports = {
        module.name: [name for node in module.nodes(*_IMPORTS) for name in _imported_names(node)]
        for module in modules
    }
    graph = {
        module: {name if name in imports else name.rpartition(".")[0] for name in names}
        for module, names in imports.items()
    }
    reached = {module: _reachable(graph, module) for module in graph}
    cycles = {
        tuple(sorted(other for other in found if module in reached.get(other, ())))
        for module, found in reached.items()
    }
    return [list(cycle) for cycle in sorted(cycles) if len(cycle) > CYCLE_MODULES]


def _reachable(graph: dict[str, set[str]], start: str) -> set[str]:
    found, waiting = set[str](), [start]
    while waiting:
        new = graph.get(waiting.pop(), set()) - found
        found |= new
        waiting += new
    return found


def _imported_names(node: ast.AST) -> list[str]:
    if isinstance(node, ast.ImportFrom) and node.module:
        return [f"{node.module}.{alias.name}" for alias in node.names]
    return _imported(node)


def _imported(node: ast.AST) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if isinstance(node, ast.ImportFrom) and node.module and not node.level:
        return [node.module]
    return []


def function_length(module: Module) -> Iterator[Violation]:
    for node in module.nodes(*FUNCTIONS):
        lines = (node.end_lineno or node.lineno) - node.lineno + 1
        if lines > FUNCTION_LINES:
            yield module.at(node, f"{node.name} has {lines} lines, over {FUNCTION_LINES}")


def module_length_advice(module: Module) -> Iterator[Violation]:
    """No rule: a class that is whole may be longer than most."""
    lines = len(module.source.splitlines())
    if lines > MODULE_ADVICE_LINES:
        yield Violation(module.path, MODULE_ADVICE_LINES, f"{lines} lines; where does an idea end?")


def module_docstring(module: Module) -> Iterator[Violation]:
    if module.tree.body and not ast.get_docstring(module.tree):
        yield Violation(module.path, 1, "the module has no docstring")


def seams(module: Module) -> Iterator[Violation]:
    """Clock, network, disk, random and threads are reached through `Env` only."""
    if module.path.startswith(SEAM):
        return
    aliases = module.aliases()
    for node in module.nodes(*_IMPORTS, ast.Attribute, ast.Call):
        for name in _reached(node, aliases):
            if not allowed(module.path, name):
                yield module.at(node, f"{name} reaches around the seams of dfs/runtime")


def _reached(node: ast.AST, aliases: dict[str, str]) -> Iterator[str]:
    """The forbidden names that one node imports or uses."""
    if isinstance(node, ast.Import):
        for alias in node.names:
            yield from _forbidden(alias.name)
    elif isinstance(node, ast.ImportFrom) and node.module:
        for alias in node.names:
            yield from _forbidden(f"{node.module}.{alias.name}")
    elif isinstance(node, ast.Attribute):
        yield from _forbidden(_dotted(node, aliases))
    elif isinstance(node, ast.Call):
        function = node.func
        if isinstance(function, ast.Name) and function.id == "open" and "open" not in aliases:
            yield "builtins.open"
        if isinstance(function, ast.Attribute) and function.attr in _PATH_METHODS:
            yield f"pathlib.Path.{function.attr}"


def _forbidden(name: str) -> Iterator[str]:
    if not name.startswith(BEHIND_THE_SEAMS):
        return
    for entry in BEHIND_THE_SEAMS:
        if name == entry or name.startswith(entry + "."):
            yield entry


def _dotted(node: ast.expr, aliases: dict[str, str]) -> str:
    """The dotted name of an attribute chain on an import, "" for anything else."""
    if isinstance(node, ast.Name):
        return aliases.get(node.id, "")
    if isinstance(node, ast.Attribute):
        base = _dotted(node.value, aliases)
        return f"{base}.{node.attr}" if base else ""
    return ""


def mutable_globals(module: Module) -> Iterator[Violation]:
    """Several nodes share a process: what a function changes must not hang on the module."""
    if allowed(module.path, "registry"):
        return
    names = _mutable_names(module.tree)
    mutated = map(_mutated, module.nodes(ast.Call, ast.Subscript))
    if not module.nodes(ast.Global) and not any(name in names for name in mutated):
        return
    for function in module.nodes(*FUNCTIONS):
        for node in ast.walk(function):
            if isinstance(node, ast.Global):
                yield module.at(node, f"{function.name} rebinds the global {', '.join(node.names)}")
            name = _mutated(node)
            if name in names and name not in _bound_in(function):
                yield module.at(node, f"{function.name} changes the module's {name}")


def _mutable_names(tree: ast.Module) -> list[str]:
    names: list[str] = []
    for node in tree.body:
        targets: list[ast.expr] = []
        if isinstance(node, ast.Assign) and _makes_mutable(node.value):
            targets = node.targets
        elif isinstance(node, ast.AnnAssign) and node.value and _makes_mutable(node.value):
            targets = [node.target]
        names += [target.id for target in targets if isinstance(target, ast.Name)]
    return names


def _makes_mutable(value: ast.expr) -> bool:
    if isinstance(value, ast.Call):
        function = value.func
        name = function.attr if isinstance(function, ast.Attribute) else ""
        name = function.id if isinstance(function, ast.Name) else name
        return name in _MUTABLE_MAKERS
    displays = (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp)
    return isinstance(value, displays)


def _mutated(node: ast.AST) -> str:
    """The name that this node changes in place, or ""."""
    target: ast.expr | None = None
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
        target = node.func.value if node.func.attr in _MUTATORS else None
    elif isinstance(node, ast.Subscript) and isinstance(node.ctx, (ast.Store, ast.Del)):
        target = node.value
    return target.id if isinstance(target, ast.Name) else ""


def _bound_in(function: ast.FunctionDef | ast.AsyncFunctionDef) -> list[str]:
    arguments = function.args
    names = [a.arg for a in (*arguments.posonlyargs, *arguments.args, *arguments.kwonlyargs)]
    for node in ast.walk(function):
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            names.append(node.id)
    return names


def set_order(module: Module) -> Iterator[Violation]:
    """The order of a set depends on the process's hash seed: sort it first."""
    known = _set_names(module)
    for node in module.nodes(ast.For, ast.AsyncFor, ast.ListComp, ast.DictComp, ast.Call):
        iterated: list[ast.expr] = []
        if isinstance(node, (ast.For, ast.AsyncFor)):
            iterated = [node.iter]
        elif isinstance(node, (ast.ListComp, ast.DictComp)):
            iterated = [generator.iter for generator in node.generators]
        elif isinstance(node, ast.Call) and _called(node) in ("list", "tuple", "enumerate"):
            iterated = node.args[:1]
        for expression in iterated:
            if _is_set(expression, known):
                yield module.at(node, f"iterates over the set {ast.unparse(expression)}")


def _set_names(module: Module) -> frozenset[str]:
    """Variables and attributes (`self.x`) that the module declares or makes as sets."""
    names = []
    for node in module.nodes(ast.AnnAssign, ast.Assign):
        if isinstance(node, ast.AnnAssign):
            annotation = ast.unparse(node.annotation)
            if annotation.split("[")[0] in ("set", "frozenset"):
                names.append(ast.unparse(node.target))
                names.append("self." + ast.unparse(node.target))  # a dataclass's field
        elif isinstance(node, ast.Assign) and _is_set(node.value, frozenset()):
            names += [ast.unparse(target) for target in node.targets]
    return frozenset(names)


def _is_set(expression: ast.expr, known: frozenset[str]) -> bool:
    if isinstance(expression, (ast.Set, ast.SetComp)):
        return True
    if isinstance(expression, ast.Call):
        return _called(expression) in ("set", "frozenset")
    if isinstance(expression, ast.BinOp):
        return _is_set(expression.left, known) or _is_set(expression.right, known)
    return bool(known) and ast.unparse(expression) in known


def _called(call: ast.Call) -> str:
    return call.func.id if isinstance(call.func, ast.Name) else ""


def identity_order(module: Module) -> Iterator[Violation]:
    """`id()` and `hash()` differ from run to run."""
    exempt = [
        node
        for function in module.nodes(*FUNCTIONS)
        if function.name == "__hash__"
        for node in ast.walk(function)
    ]
    for node in module.nodes(ast.Call):
        if _called(node) in ("id", "hash") and node not in exempt:
            yield module.at(node, f"{_called(node)}() differs from run to run")


def broad_except(module: Module) -> Iterator[Violation]:
    """Whoever catches everything raises it again, or logs it and says in a comment why."""
    broad = [n for n in module.nodes(ast.ExceptHandler) if _is_broad(n)]
    if not broad:
        return
    comments = _comment_lines(module.source)
    logging = _logging_functions(module)
    for node in broad:
        inner = list(ast.walk(node))
        if any(isinstance(n, ast.Raise) for n in inner):
            continue
        lines = range(node.lineno, (node.end_lineno or node.lineno) + 1)
        explained = any(line in lines or line == node.lineno - 1 for line in comments)
        if not any(_logs(n) or _calls(n, logging) for n in inner):
            yield module.at(node, "catches everything without raising or logging it")
        elif not explained:
            yield module.at(node, "catches everything without a comment that says why")


def _logging_functions(module: Module) -> list[str]:
    """Functions and methods of this module that log."""
    return [node.name for node in module.nodes(*FUNCTIONS) if any(_logs(n) for n in ast.walk(node))]


def _calls(node: ast.AST, names: list[str]) -> bool:
    if not isinstance(node, ast.Call):
        return False
    function = node.func
    return (isinstance(function, ast.Name) and function.id in names) or (
        isinstance(function, ast.Attribute) and function.attr in names
    )


def _is_broad(handler: ast.ExceptHandler) -> bool:
    kinds = handler.type.elts if isinstance(handler.type, ast.Tuple) else [handler.type]
    return any(
        kind is None or (isinstance(kind, ast.Name) and kind.id in ("Exception", "BaseException"))
        for kind in kinds
    )


def _logs(node: ast.AST) -> bool:
    return (
        isinstance(node, ast.Call)
        and isinstance(node.func, ast.Attribute)
        and node.func.attr in _LOG_METHODS
        and isinstance(node.func.value, ast.Name)
        and node.func.value.id in ("log", "logger")
    )


def _comment_lines(source: str) -> list[int]:
    tokens = tokenize.generate_tokens(io.StringIO(source).readline)
    return [token.start[0] for token in tokens if token.type == tokenize.COMMENT]


def test_sleeps(module: Module) -> Iterator[Violation]:
    """Tests wait for conditions. Virtual time may pass, where no real clock is at hand."""
    if not module.is_test or module.path.startswith(("tests/runtime/", SIMULATED_WORLD)):
        return
    aliases = module.aliases()
    real = any(name.startswith("dfs.runtime.real") for name in aliases.values())
    for node in module.nodes(ast.Call):
        if not _calls(node, ["sleep"]):
            continue
        text = ast.unparse(node.func)
        virtual = text.endswith("clock.sleep") and not real
        if not virtual:
            yield module.at(node, f"{text}() in a test: wait for the condition instead")


def test_imports(module: Module) -> Iterator[Violation]:
    """Nothing imports a test module: what several need is in `tests/support`."""
    for node in module.nodes(*_IMPORTS):
        names = _imported_names(node)
        if isinstance(node, ast.ImportFrom) and not node.module:
            names = [alias.name for alias in node.names]
        if any(part.startswith("test_") for name in names for part in name.split(".")):
            yield module.at(node, "imports a test module: move what is shared to tests/support")


REPLAY_RULES: tuple[Rule, ...] = (mutable_globals, set_order, identity_order)
CODE_RULES: tuple[Rule, ...] = (
    import_direction,
    import_layers,
    master_layers,
    function_length,
    module_docstring,
    seams,
    mutable_globals,
    set_order,
    identity_order,
    broad_except,
)
TEST_RULES: tuple[Rule, ...] = (
    function_length,
    module_docstring,
    test_sleeps,
    test_imports,
)
