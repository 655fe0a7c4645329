"""The library in event loops, in worker processes, and when a program ends."""

import asyncio
import gc
import signal
import subprocess
import sys
import threading
from urllib.parse import urlsplit

import pytest
import trio

import dfs
from tests.library.conftest import get, put
from tests.waiting import until

pytestmark = pytest.mark.mount

WORKERS = """
import multiprocessing, sys, dfs

def work(number, passed=None):
    with (passed or fs).replace(f"{sys.argv[1]}/{number}") as file:
        file.write(b"%d" % number)

if __name__ == "__main__":
    fs = dfs.connect(*sys.argv[2:])
    held = fs.open(f"{sys.argv[1]}/held", "wb")
    held.write(b"once")
    for how, arguments in (("fork", (1,)), ("spawn", (2, fs))):
        child = multiprocessing.get_context(how).Process(target=work, args=arguments)
        child.start()
        child.join()
        assert child.exitcode == 0
    work(3)  # and the program ends without closing anything
"""


def test_workers_connect_by_themselves_and_an_exit_loses_nothing(site, backend, fs, here, tmp_path):
    (tmp_path / "workers.py").write_text(WORKERS)
    command = [sys.executable, tmp_path / "workers.py", here, *site.options(backend).values()]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    found = {one.name: get(fs, one.path) for one in fs.scandir(here)}
    assert found == {"1": b"1", "2": b"2", "3": b"3", "held": b"once"}


@pytest.mark.parametrize(
    "run", [lambda main: asyncio.run(main()), trio.run], ids=["asyncio", "trio"]
)
def test_both_forms_work_in_an_event_loop(site, backend, fs, here, run):
    async def main():
        async with dfs.aio.connect(*site.options(backend).values()) as other:
            async with other.replace(f"{here}/f") as file:
                await file.write(b"abc")
            async with other.open(f"{here}/f") as file:
                assert (await file.read(2), await file.pread(9, 1)) == (b"ab", b"bc")
            assert [one async for one in other.walk(here)] == list(fs.walk(here))
            with pytest.raises(FileNotFoundError):
                await other.stat(f"{here}/no")
            unclosed = await other.open(f"{here}/g", "wb")
            await unclosed.write(b"g")
        with pytest.raises(OSError, match="closed"):
            await other.stat(here)
        return get(fs, f"{here}/f") + get(fs, f"{here}/g")

    assert run(main) == b"abcg"


def test_a_wrong_token_fails_when_it_connects_and_not_at_the_first_call(site):
    async def main():
        await dfs.aio.connect(site.url, "wrong")

    with pytest.raises(PermissionError):
        trio.run(main)


def test_a_cancelled_call_leaves_the_connection_usable(site, backend, here):
    async def main():
        async with dfs.aio.connect(*site.options(backend).values()) as fs:
            with trio.CancelScope() as scope:
                scope.cancel()
                await fs.scandir(here)
            return await fs.scandir(here)

    assert trio.run(main) == []


def test_a_file_that_is_collected_in_the_connections_thread_is_written(fs, here):
    async def collect(_):
        held.clear()
        gc.collect(0)

    held = [fs.open(f"{here}/f", "w+b")]
    held[0].write(b"late")
    held[0].seek(1)
    fs._aio._connection.loop().submit(collect).result()
    until(lambda: fs.exists(f"{here}/f") and get(fs, f"{here}/f") == b"late", 60)


def test_importing_dfs_loads_no_library():
    code = "import sys, dfs; print([m for m in sys.modules if m.startswith(('dfs.', 'trio'))])"
    assert subprocess.check_output([sys.executable, "-c", code]) == b"['dfs.fuse_finder']\n"


def test_ctrl_c_in_a_write_is_not_turned_into_an_os_error(fs, here):
    def interrupt(file):
        async def write(*_):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            await trio.sleep_forever()

        file._file._handle.write = write
        file.write(b"x")

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt), fs.open(f"{here}/f", "wb", 0) as file:
            interrupt(file)
        file = fs.open(f"{here}/g", "wb", 0)
        with pytest.raises(KeyboardInterrupt):
            interrupt(file)
        with pytest.raises(InterruptedError):  # who goes on has to learn that data is missing
            file.close()
    finally:
        signal.signal(signal.SIGINT, before)


def test_an_upload_is_repeated_if_its_connection_ends_in_the_body(site, web_fs, here):
    data, ended = bytes(32 << 20), []

    async def forward(source, target):
        count = 0
        async for piece in source:
            count += len(piece)
            if count > 1 << 20 and not ended:
                ended.append(count)
                break
            await target.send_all(piece)
        raise trio.BrokenResourceError

    async def relay(client):
        try:
            gateway = await trio.open_tcp_stream("127.0.0.1", urlsplit(site.url).port)
            async with gateway, trio.open_nursery() as both:
                both.start_soon(forward, client, gateway)
                both.start_soon(forward, gateway, client)
        except* trio.BrokenResourceError:
            pass

    async def main():
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        url = f"http://127.0.0.1:{listeners[0].socket.getsockname()[1]}"
        async with trio.open_nursery() as nursery:
            await nursery.start(trio.serve_listeners, relay, listeners)
            async with dfs.aio.connect(url, site.token) as fs, fs.open(f"{here}/f", "ab") as file:
                await file.write(data)
            nursery.cancel_scope.cancel()

    put(web_fs, f"{here}/f", b"old")
    trio.run(main)
    assert ended
    assert get(web_fs, f"{here}/f") == b"old" + data
