"""The workers that decode users' files: what they can show, and what they cannot do."""

import io
import json
import subprocess
import sys
from pathlib import Path

import pytest
from PIL import Image

from dfs.gateway.workers.confinement import NO_SECCOMP
from tests.support.images import HEIC

WORKER = """
import ctypes, json, mmap, os, signal, socket, sys, threading
from dfs.gateway.workers.confinement import confine

file, parent = sys.argv[1], os.getppid()
os.chdir(os.path.dirname(file))
file = os.path.basename(file)
os.getuid = lambda: 1  # stay the owner of the file and of the parent, as under the systemd unit
confine()
steps = {
    "open": lambda: open(file),
    "stat": lambda: os.stat(file),
    "truncate": lambda: os.truncate(file, 0),
    "chmod": lambda: os.chmod(file, 0o777),
    "rename": lambda: os.rename(file, "other"),
    "unlink": lambda: os.unlink(file),
    "mkdir": lambda: os.mkdir("new"),
    "socket": socket.socket,
    "signal": lambda: os.kill(parent, 0),
    "priority": lambda: os.getpriority(os.PRIO_PROCESS, parent),
    "fork": lambda: os.fork() or os._exit(0),
    "exec": lambda: os.execv("/bin/true", ["true"]),
    "code": lambda: mmap.mmap(-1, 4096, prot=mmap.PROT_READ | mmap.PROT_EXEC),
    "memory": lambda: bytearray(2 << 30),
    "thread": lambda: threading.Thread().start(),
    "input": sys.stdin.read,
}
possible = []
for name, step in steps.items():
    try:
        step()
        possible.append(name)
    except (OSError, MemoryError):
        pass
print(json.dumps(possible))
"""

# Refuses some system calls, as a service manager may, and then runs the rest of its arguments.
WITHOUT = """
import ctypes, os, sys
library = ctypes.CDLL("libseccomp.so.2")
library.seccomp_init.restype = ctypes.c_void_p
context = ctypes.c_void_p(library.seccomp_init(0x7FFF0000))
for name in sys.argv[1].split():
    number = library.seccomp_syscall_resolve_name(name.encode())
    assert library.seccomp_rule_add_array(context, 0x50001, number, 0, None) == 0
assert library.seccomp_load(context) == 0
os.execv(sys.argv[2], sys.argv[2:])
"""


def output(data: bytes, *before: str) -> bytes:
    program = "from dfs.gateway.web.previews.thumbnail_worker import main; main(100)"
    command = [*before, sys.executable, "-c", program]
    return subprocess.run(command, input=data, stdout=subprocess.PIPE, check=True).stdout


def thumbnail(data: bytes, *before: str) -> Image.Image:
    return Image.open(io.BytesIO(output(data, *before))).convert("RGB")


def test_a_confined_worker_can_only_compute(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("kept")
    command = [sys.executable, "-c", WORKER, tmp_path / "file"]
    done = subprocess.run(command, input=b"", stdout=subprocess.PIPE, check=True)
    assert json.loads(done.stdout) == ["thread", "input"]
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("file", "kept")]


def test_nothing_is_decoded_without_the_filter() -> None:
    # Older versions of systemd do not count `seccomp` among the calls of a service.
    small = thumbnail(HEIC, sys.executable, "-c", WITHOUT, "seccomp")
    assert small.size == (100, 50)
    assert small.getpixel((10, 25)) == pytest.approx((255, 0, 0), abs=12)
    assert small.getpixel((90, 25)) == pytest.approx((0, 0, 255), abs=12)
    assert output(HEIC, sys.executable, "-c", WITHOUT, "seccomp prctl") == NO_SECCOMP


@pytest.mark.parametrize(
    ("mode", "value", "format"),
    [("I;16", 0x8000, "PNG"), ("I;16B", 0x8080, "TIFF"), ("F", 0.5, "TIFF"), ("LAB", 137, "TIFF")],
)
def test_middle_grey_stays_middle_grey(mode: str, value: float, format: str) -> None:
    data, size = io.BytesIO(), (1600, 1200)
    Image.new(mode, size, (value, 128, 128) if mode == "LAB" else value).save(data, format)
    assert thumbnail(data.getvalue()).getpixel((50, 30)) == pytest.approx((128, 128, 128), abs=6)
