"""Packs this checkout, its Python and a few programs into an image, as a Docker archive.

It takes seconds, and needs no builder. The image that users get is built by `images`.
"""

import hashlib
import io
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
from pathlib import Path
from typing import IO

from tests.house import PACKAGES, ROOT

VENV = "/opt/dfs"
PROGRAMS = ("bash", "cat", "cmp", "fusermount3", "sed", "sh", "sleep", "test", "touch")
ENTRYPOINTS = {"dfs": ["dfs"], "pause": ["sleep", "infinity"]}
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
# Large packages that only tests need, and the link to the checkout.
LEFT_OUT = re.compile(r"(playwright|botocore|pandas|pyarrow|numpy|mypy|pip|test)$|__editable__")


def pack(archive: Path) -> None:
    """Write the images localhost/dfs:test and localhost/pause:test, which share their one layer."""
    with tempfile.TemporaryFile() as layer, tarfile.open(archive, "w") as tar:
        _write_layer(layer)
        layer.seek(0)
        digest = hashlib.file_digest(layer, "sha256").hexdigest()
        layer.seek(0)
        tar.addfile(tar.gettarinfo(arcname="layer.tar", fileobj=layer), layer)
        for name, entrypoint in ENTRYPOINTS.items():
            config = {
                "architecture": ARCHITECTURES[platform.machine()],
                "os": "linux",
                "config": {"Entrypoint": entrypoint, "Env": [f"PATH={VENV}/bin:/usr/bin"]},
                "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
            }
            _add_text(tar, name, json.dumps(config))
        manifest = [
            {"Config": name, "RepoTags": [f"localhost/{name}:test"], "Layers": ["layer.tar"]}
            for name in ENTRYPOINTS
        ]
        _add_text(tar, "manifest.json", json.dumps(manifest))


def _write_layer(file: IO[bytes]) -> None:
    python = Path(sys.executable).resolve()
    stdlib, site = (Path(sysconfig.get_path(name)) for name in ("stdlib", "purelib"))
    new_site = f"{VENV}/{site.relative_to(sys.prefix)}"
    sources = {f"/usr/bin/{name}": Path(shutil.which(name)) for name in PROGRAMS}
    sources[f"{VENV}/bin/python3"] = python
    sources |= {str(path): path for path in stdlib.iterdir() if path.name != "site-packages"}
    sources |= {f"{new_site}/{path.name}": path for path in site.iterdir()}
    sources |= {f"{new_site}/{name}": ROOT / name for name in PACKAGES}
    sources = {
        target: path
        for target, path in sources.items()
        if path.parent not in (stdlib, site) or not LEFT_OUT.match(path.name)
    }
    binaries = [python, *map(shutil.which, PROGRAMS), *site.glob("*.so")]
    binaries += [found for path in sources.values() for found in path.rglob("*.so")]
    for library in _libraries(binaries):
        if not library.is_relative_to(site):
            folder = library.parent if library.name.startswith("ld-") else "/usr/lib"
            sources[f"{folder}/{library.name}"] = library
    with tarfile.open(fileobj=file, mode="w", format=tarfile.GNU_FORMAT, dereference=True) as tar:
        for target, path in sources.items():
            tar.add(path, target)
        _add_text(tar, f"{VENV}/pyvenv.cfg", f"home = {python.parent}\n")
        command = f"#!{VENV}/bin/python3\nfrom dfs.cli.main import main\nraise SystemExit(main())\n"
        _add_text(tar, f"{VENV}/bin/dfs", command)
        _add_text(tar, "/etc/passwd", "root:x:0:0::/root:/usr/bin/sh\n")
        _add_text(tar, "/etc/group", "root:x:0:\n")


def _libraries(binaries: list[object]) -> set[Path]:
    """The shared libraries that they load, and the loader."""
    listed = subprocess.run(["ldd", *map(str, binaries)], capture_output=True, text=True).stdout
    return {Path(os.path.normpath(path)) for path in re.findall(r"(/\S+) \(0x", listed)}


def _add_text(tar: tarfile.TarFile, name: str, text: str) -> None:
    data, member = text.encode(), tarfile.TarInfo(name.lstrip("/"))
    member.size, member.mode = len(data), 0o755
    tar.addfile(member, io.BytesIO(data))
