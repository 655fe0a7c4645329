"""`dfs`: finds and runs the command, and turns errors into an exit code and one line.

This module has the list of commands with their one-line helps. A command's module is imported only
when the command runs, so that help appears at once. The commands of other packages (master,
chunkserver, mount) are found through the entry points `dfs.commands`, because dfs/ does not import
these packages.
"""

import gc
import importlib
import os
import signal
import sys
from collections.abc import Iterator, Sequence
from typing import NoReturn

import click
from click.shell_completion import CompletionItem

from dfs import __version__
from dfs.cli import output, parsing
from dfs.cli.exits import Exit, exit_for
from dfs.daemon import hangups
from dfs.errors import Code, Failure

DEBUG_VARIABLE = "DFS_DEBUG"
ENTRY_POINTS = "dfs.commands"
# New objects until Python looks for reference cycles. With `_IMPORTING` it does not look at all:
# imports make many objects and no garbage, and the search took a tenth of a command's start.
_GARBAGE_OBJECTS, _IMPORTING = 20_000, 0

SECTIONS: dict[str, dict[str, str]] = {
    "A whole cluster on this machine": {
        "local": "Start, stop and look at a cluster on this machine.",
    },
    "Files, without a mount": {
        "ls": "List directories.",
        "cat": "Print files.",
        "put": "Copy local files into the cluster.",
        "get": "Copy files out of the cluster.",
        "cp": "Copy within the cluster.",
        "mv": "Move or rename.",
        "rm": "Remove files and directories.",
        "mkdir": "Make directories.",
        "stat": "Show everything about a file.",
        "du": "Add up the space that directories use.",
        "find": "List all paths below a directory, by name and kind.",
        "trash": "What was removed or replaced: list it, bring it back.",
        "versions": "What a file has contained before: list it, bring it back.",
        "rewind": "Put a folder back as it was at an earlier time.",
        "changes": "What changes, for programs: lines of JSON.",
    },
    "On a laptop": {
        "drive": "Keep a local folder the same as one of the cluster.",
        "crypt": "End-to-end encrypted folders: create, unlock, lock, mount.",
    },
    "Mounting": {
        "mount": "Mount the cluster at a directory.",
        "umount": "Unmount it.",
        "sync": "Make everything written through a mount durable.",
        "cache": "The cache on this machine's disk: warm, status, clear.",
        "csi": "Give volumes to the pods of Kubernetes.",
        "bench": "Measure how fast a mount or another directory is.",
    },
    "S3": {
        "s3": "Serve the same files to programs that speak S3.",
    },
    "In the browser": {
        "web": "Serve the same files to browsers, and to scripts by REST.",
        "user": "Accounts: create, invite, disable, export.",
        "search": "Find files by their contents; run the process that indexes them.",
    },
    "Health and load": {
        "status": "Is the data safe, why not, and what is being done about it.",
        "top": "The busiest clients, volumes and kinds of requests, live.",
        "usage": "Who fills the cluster, and when it will be full.",
        "session": "Clients: list, drop one that does not answer.",
        "lease": "What clients hold, and what they fight over.",
        "info": "Where a file's chunks are, and whether its replicas agree.",
        "fsck": "Check that all is sound and fully redundant; --repair fixes it.",
        "scrub": "The background verification of all replicas; the quarantine.",
    },
    "Servers": {
        "master": "Run and manage master servers.",
        "chunkserver": "Run chunkservers.",
        "node": "Chunkservers: list, drain, maintenance, back, remove.",
        "disk": "Their disks: list, drain, back, accept.",
        "shard": "More groups of masters in one namespace: add, list, sync, remove.",
        "clock": "The cluster's time: set it back after the clocks were ahead.",
        "linger": "At a shutdown, wait until mounts no longer need this machine's servers.",
        "upgrade": "Convert data of the release before 0.1.",
    },
    "Tenants and space": {
        "volume": "Directories for tenants and shards: create, list, move, remove.",
        "credential": "Keys for one volume or one role: create, list, limit, revoke.",
        "quota": "Limit what directories may have.",
        "class": "Storage classes: deduplicate, compress, code and encrypt data at rest.",
    },
    "Backup and recovery": {
        "snapshot": "The whole file system at one moment: create, list, diff, schedule.",
        "meta": "Dump, check and load the metadata; recovery.",
        "mirror": "A read-only copy at a second site: run, follow, status, promote.",
    },
    "Keys, audit and erasure": {
        "key": "The cluster's keys: which process uses which.",
        "kms": "Keys that Vault or OpenBao wraps: add, rotate, status.",
        "access": "Who may do what to a path, and what is open to everybody.",
        "audit": "Who did what to which path, when and from where.",
        "erase": "Remove a path or a person from the present and all history, for good.",
        "erasure": "What erasures have done, and what is left.",
    },
    "The shell": {
        "completion": "Print the completion script of a shell.",
    },
}
# The packages of the sections' commands. Other sections are in `dfs.cli` itself.
PACKAGES = {
    "Files, without a mount": "dfs.cli.files",
    "Health and load": "dfs.cli.operators",
    "Servers": "dfs.cli.operators",
    "Tenants and space": "dfs.cli.operators",
    "Backup and recovery": "dfs.cli.operators",
    "Keys, audit and erasure": "dfs.cli.operators",
    "S3": "dfs.cli.operators",
    "In the browser": "dfs.cli.operators",
}
# Where a module is not named like its command.
MODULES = {"class": "classes"}
# The small installation has these sections.
EVERYWHERE = ("Files, without a mount", "On a laptop", "The shell")
# Commands with these words must survive SIGHUP. If such a word is only a file's name, that is
# harmless.
LONG_RUNNING = frozenset({"run", "mount", "--watch"})
FROM_ENTRY_POINTS = frozenset({"master", "chunkserver", "meta", "mount", "umount", "sync", "csi"})

_OVERVIEW = """dfs is a replicated, strictly consistent file system that mounts as a directory.

  dfs local up --mount ~/dfs    a cluster of six processes on this machine, mounted
  dfs status                    is it well?
  dfs put -r DIR /              files in and out without a mount: ls cat put get cp mv rm
  dfs --help                    all commands; `dfs COMMAND --help` describes one

The cluster is named by --config FILE or DFS_CONFIG (a client.toml); without either it is the one
that `dfs local up` keeps for you. Without a cluster, the file commands use the web gateway of
DFS_WEB_URL and DFS_WEB_TOKEN."""


class LazyGroup(click.Group):
    """A group whose commands are imported only when they run, not when they are listed."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [name for commands in SECTIONS.values() for name in commands]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        section = next((title for title, names in SECTIONS.items() if cmd_name in names), None)
        if section is None:
            return None
        if section not in EVERYWHERE:
            from dfs.library.location import NEEDS_FULL, is_small_installation

            if is_small_installation():
                raise Failure(Code.CONFIG, f"`dfs {cmd_name}` {NEEDS_FULL}")
        if cmd_name in FROM_ENTRY_POINTS:
            return _from_entry_points(cmd_name)
        package = PACKAGES.get(section, "dfs.cli")
        module = importlib.import_module(f"{package}.{MODULES.get(cmd_name, cmd_name)}")
        command: click.Command = module.command
        return _with_whole_summaries(command)

    def invoke(self, ctx: click.Context) -> object:
        try:
            return super().invoke(ctx)
        except (BrokenPipeError, KeyboardInterrupt) as error:
            # Otherwise click would print its own line for these errors.
            raise click.exceptions.Exit(explain(error)) from error

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for title, commands in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl(list(commands.items()), col_max=14)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        found = [
            CompletionItem(name, help=text)
            for commands in SECTIONS.values()
            for name, text in commands.items()
            if name.startswith(incomplete)
        ]
        return found + click.Command.shell_complete(self, ctx, incomplete)


def _with_whole_summaries(command: click.Command) -> click.Command:
    """Have a group list the whole first sentence of each subcommand, which click would truncate."""
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            subcommand.short_help = subcommand.get_short_help_str(limit=sys.maxsize)
            _with_whole_summaries(subcommand)
    return command


def _from_entry_points(name: str) -> click.Command | None:
    from importlib.metadata import entry_points

    for entry in entry_points(group=ENTRY_POINTS, name=name):
        command: click.Command = entry.load()
        return _with_whole_summaries(command)
    raise click.ClickException(f"the command {name!r} is not installed: pip install the package")


@click.group(cls=LazyGroup, invoke_without_command=True)
@click.version_option(__version__, prog_name="dfs", message="%(prog)s %(version)s")
@click.option("--config", metavar="FILE", help="client.toml of the cluster (or DFS_CONFIG).")
@click.option("--debug", is_flag=True, help="Show the traceback of a failure.")
@click.pass_context
def cli(ctx: click.Context, config: str | None, debug: bool) -> None:
    """A replicated, strictly consistent file system that mounts as a directory."""
    if gc.get_threshold()[0] == _IMPORTING:  # the command's module is loaded now
        gc.freeze()
        gc.set_threshold(_GARBAGE_OBJECTS)
    # These options equal their environment variables. So they work for every command, wherever it
    # is defined. Only this process and its children see the variables.
    if config:
        os.environ["DFS_CONFIG"] = config
    if debug:
        os.environ[DEBUG_VARIABLE] = "1"
    if ctx.invoked_subcommand is None:
        output.line(_OVERVIEW)


def main(arguments: Sequence[str] | None = None) -> NoReturn:
    """Run the program and exit with a code of `dfs.cli.exits`."""
    output.open_missing()
    gc.set_threshold(_IMPORTING)
    code = run(arguments)
    gc.freeze()  # at its exit, Python would search all objects for cycles several times
    sys.exit(code)


def run(arguments: Sequence[str] | None = None) -> int:
    """Run one command line and return its exit code. Every error is one line on standard error."""
    try:
        words = _as_mount(sys.argv[1:] if arguments is None else arguments)
        if LONG_RUNNING.intersection(words) and hasattr(signal, "pthread_sigmask"):
            hangups.hold()
        parsing.refuse_repeated_options(cli, "dfs", words)
        with output.noting_shortfalls() as shortfalls:
            result = cli.main(words, prog_name="dfs", standalone_mode=False)
        sys.stdout.flush()
    except BaseException as error:
        if isinstance(error, SystemExit | GeneratorExit):
            raise
        if os.environ.get(DEBUG_VARIABLE):
            _print_traceback(error)
        return explain(error)
    return int(result or (Exit.PARTIAL if shortfalls.count else Exit.OK))


def _as_mount(arguments: Sequence[str]) -> list[str]:
    """Convert the arguments with which mount(8) calls this program.

    For a file system of type fuse.dfs it runs `dfs client.toml DIR -o OPTIONS`. To remount one that
    is not in /etc/fstab, it passes `dfs#CLUSTER` from the mount table instead of the file. It
    always passes all options that should apply.
    """
    source = arguments[0] if len(arguments) > 1 else ""
    is_config = source.endswith(".toml") and not source.startswith("-")  # it may be missing
    if source.startswith("dfs#") or is_config or ("/" in source and os.path.isfile(source)):
        config, directory, *rest = arguments
        return ["mount", directory, "--config", config, "-o", "x-dfs.all,bg", *rest]
    return list(arguments)


def explain(error: BaseException) -> int:
    """Print one line about the error that ended the command. Returns the exit code."""
    leaves = list(_leaves(error))
    if any(isinstance(leaf, KeyboardInterrupt | click.Abort) for leaf in leaves):
        output.complain("interrupted")
        return Exit.INTERRUPTED
    if any(isinstance(leaf, BrokenPipeError) for leaf in leaves):
        _drop_stdout()
        return Exit.PIPE
    # A programming error is more important than the failures that it has caused.
    leaves.sort(key=lambda leaf: isinstance(leaf, Failure | OSError))
    return _explain_leaf(leaves[0])


def _explain_leaf(error: BaseException) -> int:
    match error:
        case click.UsageError():
            # Choices are listed on several lines, and some errors have no full stop.
            text = error.format_message().replace("\n\t", " ").removesuffix(".")
            output.complain(f"{text}. See `{_help_of(error)}`.")
            return Exit.USAGE
        case click.ClickException():
            output.complain(error.format_message())
            return Exit.FAILURE
        case Failure():
            output.complain(error.message)
            return exit_for(error)
        case OSError():
            if error.filename == output.STANDARD:
                _drop_stdout()
            about = os.fsdecode(error.filename) if error.filename else ""
            text = error.strerror or str(error)
            output.complain(f"{about}: {text}" if about else text)
            return Exit.FAILURE
    about_bug = f"internal error, {type(error).__name__}: {error}"
    output.complain(f"{about_bug} (`dfs --debug ...` shows where; please report it)")
    return Exit.FAILURE


def _help_of(error: click.UsageError) -> str:
    return f"{error.ctx.command_path if error.ctx else 'dfs'} --help"


def _leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield the exceptions in (nested) groups, which concurrent tasks raise."""
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from _leaves(inner)
    else:
        yield error


def _print_traceback(error: BaseException) -> None:
    import traceback

    traceback.print_exception(error)


def _drop_stdout() -> None:
    """Redirect standard output to /dev/null, so that the flush at exit does not fail again."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, sys.stdout.fileno())
    os.close(null)


if __name__ == "__main__":
    main()
