"""Builds images with buildah and without a registry, as archives for containerd."""

import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
SIDECARS = ("provisioner", "resizer", "snapshotter")
AUTHORITIES = Path("/usr/local/share/ca-certificates")
BUNDLE = "/etc/ssl/certs/ca-certificates.crt"


class Builder:
    """`archives` is the directory of the results."""

    def __init__(self, work: Path) -> None:
        self._work, self.archives = work, work / "archives"
        self.archives.mkdir(parents=True, exist_ok=True)

    def _buildah(self, *words: object) -> str:
        places = f"--root={self._work}/storage", f"--runroot={self._work}/run"
        command = ["buildah", *places, *map(str, words)]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    def _from_files(self, name: str, source: Path, target: str, entrypoint: str = "[]") -> None:
        container = self._buildah("from", "scratch")
        self._buildah("copy", container, source, target)
        path = "--env=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        trust = f"--env=SSL_CERT_FILE={BUNDLE}", f"--env=NODE_EXTRA_CA_CERTS={BUNDLE}"
        self._buildah("config", path, *trust, f"--entrypoint={entrypoint}", container)
        self._buildah("commit", "--rm", container, f"localhost/{name}")

    def _export(self, name: str) -> None:
        (archive := self.archives / f"{name.partition(':')[0]}.tar").unlink(missing_ok=True)
        self._buildah("push", f"localhost/{name}", f"docker-archive:{archive}:localhost/{name}")

    def program(self, name: str, program: Path, *arguments: str) -> None:
        """An image with one static program."""
        words = ", ".join(f'"{word}"' for word in (f"/{program.name}", *arguments))
        self._from_files(f"{name}:test", program, f"/{program.name}", f"[{words}]")
        self._export(f"{name}:test")

    def _debian(self) -> Path:
        """Debian 12 with this machine's Python and Node.js, and the authorities that it trusts."""
        base = self._work / "debian"
        packages = "--include=ca-certificates,libatomic1"
        subprocess.run(["debootstrap", "--variant=minbase", packages, "bookworm", base], check=True)
        shutil.copytree(AUTHORITIES, base / AUTHORITIES.relative_to("/"), dirs_exist_ok=True)
        subprocess.run(["chroot", base, "update-ca-certificates"], check=True)
        node = Path(shutil.which("node")).resolve().parents[1]
        # The prefix of Node.js may be /usr/local, with much else in it.
        parts = sys.base_prefix, node / "bin/node", node / "bin/npm", node / "lib/node_modules/npm"
        relative = (Path(one).relative_to("/") for one in parts)
        subprocess.run(["cp", "-a", "--parents", *relative, base], cwd="/", check=True)
        for prefix, programs in (Path(sys.base_prefix), ["python3"]), (node, ["node", "npm"]):
            for program in programs:
                if (
                    not (link := base / "usr/local/bin" / program).is_symlink()
                    and not link.exists()
                ):
                    link.symlink_to(prefix / "bin" / program)
        return base

    def dfs(self) -> None:
        """The project's Containerfile. One image stands in for those that it names."""
        if "localhost/python" not in self._buildah("images"):
            self._from_files("python:3.15-slim-bookworm", self._debian(), "/")
            self._buildah("tag", "python:3.15-slim-bookworm", "node:26-bookworm-slim")
        files = ROOT / "packaging/Containerfile", ROOT / "packaging/Containerfile.dockerignore"
        how = "--isolation=chroot", "--layers", "--pull-never", "--tag=dfs:test"
        self._buildah("build", *how, f"--file={files[0]}", f"--ignorefile={files[1]}", ROOT)
        self._export("dfs:test")
