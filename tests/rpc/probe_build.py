"""Builds `lane_probe.c` with the product's C, and with the CFLAGS of `scripts/sanitize`."""

import importlib.util
import os
import subprocess
import sysconfig

from tests.house import ROOT

ANSWERS = ROOT / "fuse/lanes/answers.c"


def build_probe(folder, answers=ANSWERS):
    built = folder / "lane_probe.so"
    flags = ["-shared", "-fPIC", "-Og", *os.environ.get("CFLAGS", "").split()]
    includes = [f"-I{path}" for path in (ROOT, ANSWERS.parent, sysconfig.get_path("include"))]
    sources = [ROOT / "tests/rpc/lane_probe.c", ROOT / "dfs/net/rpc/lanes/lane.c", answers]
    command = ["cc", *flags, *includes, *sources, "-lcrypto", "-lxxhash", "-lzstd", "-o", built]
    subprocess.run(command, check=True)
    spec = importlib.util.spec_from_file_location("lane_probe", built)
    return importlib.util.module_from_spec(spec)
