"""The compiled parts, each described at the top of its source, and the editor's bundle.

All else is in pyproject.toml.
"""

import os
import shlex
import subprocess
from glob import glob

from setuptools import Extension, setup
from setuptools.command.build_py import build_py


def directories(package: str, flag: str) -> list[str]:
    """Return a library's directories for `-I` or `-L`; none if pkg-config does not know it."""
    command = [os.environ.get("PKG_CONFIG", "pkg-config"), "--cflags", "--libs", package]
    try:
        printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    except OSError, subprocess.CalledProcessError:
        return []
    return [word.removeprefix(flag) for word in shlex.split(printed) if word.startswith(flag)]


CALLS = Extension(
    "fuse._calls",
    ["fuse/_calls.c"],
    include_dirs=directories("fuse3", "-I") or ["/usr/include/fuse3"],
    extra_compile_args=["-O2", "-Wall", "-Wextra", "-Wno-unused-parameter"],
    optional=True,  # a mount says what it lacks without it; masters and chunkservers need none
)

RUNS = Extension(
    "fuse._runs", ["fuse/_runs.c"], extra_compile_args=CALLS.extra_compile_args, optional=True
)

TLS = Extension(
    "dfs.runtime.real._tls",
    ["dfs/runtime/real/_tls.c"],
    include_dirs=directories("libssl", "-I"),
    library_dirs=directories("libssl", "-L"),
    libraries=["ssl", "crypto"],
    extra_compile_args=CALLS.extra_compile_args,
    optional=True,  # its twin in Python is slower
)


def lanes(package: str, libraries: list[str]) -> Extension:
    """Return the extension of all C files in that package's `lanes`."""
    needed = [f"lib{name}" for name in libraries]
    return Extension(
        f"{package}.lanes._native",
        [*sorted(glob(f"{package}/lanes/*.c")), "dfs/net/rpc/lanes/lane.c"],
        depends=glob("dfs/**/*.h", recursive=True) + glob(f"{package}/lanes/*.h"),
        include_dirs=[".", *(found for name in needed for found in directories(name, "-I"))],
        library_dirs=[found for name in needed for found in directories(name, "-L")],
        libraries=libraries,
        extra_compile_args=[*CALLS.extra_compile_args, "-fvisibility=hidden"],
        optional=True,  # without it Python carries all reads
    )


LANES = [lanes("fuse", ["crypto", "xxhash", "zstd"]), lanes("chunkserver", ["crypto", "xxhash"])]


class BuildWithEditor(build_py):
    """Bundles CodeMirror first. If that fails, it says why, and the pages keep a plain editor."""

    def run(self) -> None:
        subprocess.run(["env", "bash", "packaging/editor/build"], check=False)
        super().run()


setup(ext_modules=[CALLS, RUNS, TLS, *LANES], cmdclass={"build_py": BuildWithEditor})
