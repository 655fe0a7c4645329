"""The compiled parts, each described at the top of its source, and the editor's bundle.

All else is in pyproject.toml.
"""

import subprocess

from setuptools import Extension, setup
from setuptools.command.build_py import build_py

CALLS = Extension(
    "fuse._calls",
    ["fuse/_calls.c"],
    include_dirs=["/usr/include/fuse3"],
    extra_compile_args=["-O2", "-Wall", "-Wextra", "-Wno-unused-parameter"],
    optional=True,  # a mount says what it lacks without it; masters and chunkservers need none
)

RUNS = Extension(
    "fuse._runs", ["fuse/_runs.c"], extra_compile_args=CALLS.extra_compile_args, optional=True
)

TLS = Extension(
    "dfs.runtime.real._tls",
    ["dfs/runtime/real/_tls.c"],
    libraries=["ssl", "crypto"],
    extra_compile_args=CALLS.extra_compile_args,
    optional=True,  # its twin in Python is slower
)


class BuildWithEditor(build_py):
    """Bundles CodeMirror first. If that fails, it says why, and the pages keep a plain editor."""

    def run(self) -> None:
        subprocess.run(["env", "bash", "packaging/editor/build"], check=False)
        super().run()


setup(ext_modules=[CALLS, RUNS, TLS], cmdclass={"build_py": BuildWithEditor})
