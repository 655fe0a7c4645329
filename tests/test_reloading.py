"""SIGHUP: what can change takes effect, the rest is named, and the process goes on."""

import ast
import dataclasses
import logging
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import trio

from dfs import config
from dfs.daemon.reloading import CHANGEABLE, Reloading, take_over
from dfs.errors import Code, Failure
from dfs.runtime.real import RealEnv
from tests import house
from tests.conftest import ExpectedLogs
from tests.log_lines import following, line_with

CLIENT = config.Client("home", "/key", ("here:1",))


def changed(client: config.Client = CLIENT, **limits: Any) -> config.Client:
    return dataclasses.replace(client, limits=dataclasses.replace(client.limits, **limits))


def test_what_can_change_does_so_in_place() -> None:
    running = changed()
    limits = running.limits  # as the parts of a process hold them
    new = dataclasses.replace(changed(retry_for_s=7.0, dirty_bytes=1), cluster="other")
    assert take_over(running, new) == (["limits.retry_for_s"], ["cluster", "limits.dirty_bytes"])
    assert limits.retry_for_s == 7.0
    assert running == changed(retry_for_s=7.0)


def test_switching_something_off_needs_a_restart() -> None:
    running = changed()
    assert take_over(running, changed(read_ahead_bytes=0)) == ([], ["limits.read_ahead_bytes"])


def test_a_mistake_changes_nothing(
    expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    expected_logs("configuration not changed: x.toml: nonsense")
    found: list[config.Client | Failure] = [changed(), Failure(Code.CONFIG, "x.toml: nonsense")]

    def read() -> config.Client:
        told = found.pop(0)
        if isinstance(told, Failure):
            raise told
        return told

    reloading = Reloading(read)
    trio.run(reloading.again, RealEnv("mount"))
    assert reloading.config == CLIENT
    assert [record.levelno for record in caplog.records] == [logging.ERROR]


def test_changeable_keys_are_read_at_each_use() -> None:
    """Whoever keeps a value from the beginning would not hear of the new one."""
    known = {
        f.name
        for cls in vars(config).values()
        if dataclasses.is_dataclass(cls)
        for f in dataclasses.fields(cls)
    }
    assert known >= CHANGEABLE
    for module in house.tree_modules(*house.PACKAGES):
        if "__init__" not in module.source or not any(key in module.source for key in CHANGEABLE):
            continue
        for function in module.nodes(ast.FunctionDef):
            if function.name == "__init__":
                kept = {n.attr for n in ast.walk(function) if isinstance(n, ast.Attribute)}
                assert not kept & CHANGEABLE, f"{module.path}: {kept & CHANGEABLE}"


PROGRAM = """
import atexit, os, signal, sys
from dfs.daemon import hangups
hangups.hold()
hang_up = lambda: os.kill(os.getpid(), signal.SIGHUP)
hang_up()
import trio
from dfs.daemon.process import log_to_stderr, run_process
log_to_stderr("node")
reloaded = trio.Event()

async def reload():
    print("reloaded", flush=True)
    reloaded.set()

async def main(stop):
    await reloaded.wait()
    hang_up()

atexit.register(hang_up)
sys.exit(run_process(main, reload=reload))
"""


def test_no_moment_of_a_process_is_ended_by_it() -> None:
    ended = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False
    )
    assert (ended.returncode, ended.stderr) == (0, "")
    assert ended.stdout.startswith("reloaded\n")


MASTER = """
cluster = "home"
id = 1
listen = "127.0.0.1:0"
data_dir = "data"
key_file = "key"
{more}
[masters]
1 = "127.0.0.1:0"
[limits]
snapshots_kept = {kept}
"""


def test_a_master_reloads_and_logs_to_a_new_file(tmp_path: Path) -> None:
    configuration, log = tmp_path / "master.toml", tmp_path / "log"
    (tmp_path / "key").write_bytes(b"k" * 32)
    configuration.write_text(MASTER.format(more="", kept=24))
    command = [sys.executable, "-m", "dfs.cli.main", "master", "run", "--config"]
    with log.open("w") as output:
        master = subprocess.Popen([*command, str(configuration)], stderr=output)
    try:
        with following(log) as lines:
            line_with("serving on", lines)
            log.rename(tmp_path / "log.1")
            configuration.write_text(MASTER.format(more='zone = ""', kept=12))
            master.send_signal(signal.SIGHUP)
            assert "unknown key 'zone'" in line_with("configuration not changed", lines)
            configuration.write_text(MASTER.format(more='advertise = "here:1"', kept=12))
            master.send_signal(signal.SIGHUP)
            line = line_with("configuration read again", lines)
        assert line.endswith("changed: limits.snapshots_kept; needs a restart: advertise\n")
    finally:
        master.terminate()
        assert master.wait() == 0
    assert "SIGTERM: stopping" in log.read_text()
    assert "configuration" not in (tmp_path / "log.1").read_text()
