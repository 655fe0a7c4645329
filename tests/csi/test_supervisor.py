"""When the supervisor starts another process for a mount."""

import os
import threading
from types import SimpleNamespace

from fuse.csi import supervisor
from fuse.resuming.state import try_lock


def test_a_slow_start_is_awaited_but_not_the_end_of_a_process_that_has_served(
    tmp_path, monkeypatch, expected_logs
):
    expected_logs("another one takes over", required=True)
    monkeypatch.setattr(supervisor, "RUN_MOUNT", "import signal; signal.pause()")
    (tmp_path / "one").mkdir()
    with open(os.devnull) as device:
        held, guard = {"one": device.fileno()}, threading.Lock()
        devices = SimpleNamespace(mounts=tmp_path, held=held, ended=set(), guard=guard)
        under_test = supervisor.Supervisor(devices, "client.toml", None, None)
        try:
            under_test.step()
            under_test._children["one"].begun_s -= 30
            under_test.step()
            assert len(under_test._all) == 1

            lock = try_lock(tmp_path / "one")  # as the process does
            under_test.step()
            os.close(lock)
            under_test.step()
            assert len(under_test._all) == 2
        finally:
            for process in under_test._all:
                process.kill()
                process.wait()
