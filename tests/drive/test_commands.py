"""`dfs drive` as real processes, with real folders, a real gateway and a real cluster."""

import json
import os
import pty
import re
import shutil
import subprocess
from contextlib import suppress
from random import Random

import pytest

import dfs
from tests.drive.laptops import Laptop
from tests.local.driver import Local
from tests.waiting import until

pytestmark = pytest.mark.xdist_group("drive")

HOME = "/home/admin"


@pytest.fixture(scope="module")
def gateway(tmp_path_factory):
    local = Local(tmp_path_factory.mktemp("drive"))
    try:
        printed = local.ok("up", "--web", "--masters", 1, "--chunkservers", 1)
        yield re.findall(r"^export DFS_WEB_(?:URL|TOKEN)=(\S+)$", printed, re.MULTILINE)
    finally:
        local("down", "--force", "--purge", "--yes")


def test_two_laptops_stay_the_same(gateway, tmp_path) -> None:
    one, two = (Laptop(tmp_path / n, gateway).begin(n, "both", "--create") for n in ("one", "two"))
    large = Random(1).randbytes(10 << 20)
    (one.folder / "a").mkdir()
    (one.folder / "a" / "large").write_bytes(large)
    (one.folder / os.fsdecode(b"caf\xe9")).write_bytes(b"latin-1")
    one.ok("run", "--once")
    with one.running(), two.running():
        two.ok("status", "--wait")
        assert two.files() == {b"a/large": large, b"caf\xe9": b"latin-1"}
        (two.folder / "a").rename(two.folder / "b")
        (two.folder / "b" / "large").write_bytes(b"x" + large)
        until(lambda: (one.folder / "b").exists())
        (two.folder / "link").symlink_to("b")
        waited = two.attempt("status", "--wait", "--json")
        (status,) = json.loads(waited.stdout)
        assert (waited.returncode, [one["path"] for one in status["unsynced"]]) == (4, ["link"])
        one.ok("status", "--wait")
        assert one.files() == {b"b/large": b"x" + large, b"caf\xe9": b"latin-1"}
        shutil.rmtree(one.folder, ignore_errors=True)  # the client may write its status meanwhile
        assert "is gone" in one.attempt("status", "--wait").stdout
    (two.folder / "link").unlink()
    two.ok("run", "--once")
    assert len(two.files()) == 2


def test_a_first_sync_shows_an_estimate_under_a_limit_and_leaves_out_the_excluded(
    gateway, tmp_path
) -> None:
    laptop = Laptop(tmp_path, gateway)
    with dfs.connect(laptop.url, token=laptop.token) as files:
        files.mkdir(f"{HOME}/first")
        laptop.begin("laptop", f"{HOME}/first", "--exclude", "big")
        files.mkdir(f"{HOME}/first/big")
        (laptop.folder / "large").write_bytes(Random(1).randbytes(3 << 20))  # one request
        laptop.ok("limit", "--up", "1MB")
        (terminal, far), shown = pty.openpty(), b""
        with subprocess.Popen(laptop.command("run", "--once"), env=laptop.variables, stderr=far):
            os.close(far)
            with suppress(OSError), open(terminal, "rb", buffering=0) as screen:
                while text := screen.read(4096):
                    shown += text
        assert len(set(re.findall(rb"1 name left, ([\d.]+[KM]), about", shown))) > 1, shown
        assert sorted(one.name for one in files.scandir(f"{HOME}/first")) == ["big", "large"]
    assert not (laptop.folder / "big").exists()
    assert "big: excluded" in laptop.ok("status")


def test_a_folder_behind_a_symlink_outlives_its_trash_and_a_move(gateway, tmp_path) -> None:
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to("real")
    laptop = Laptop(tmp_path / "link", gateway)
    with dfs.connect(laptop.url, token=laptop.token) as files:
        files.mkdir(f"{HOME}/moved")
        with laptop.begin("laptop", f"{HOME}/moved").running():
            laptop.ok("status", "--wait")
            shutil.rmtree(laptop.folder / ".dfs" / "trash")
            (laptop.folder / "f").write_bytes(b"old")
            until(lambda: files.exists(f"{HOME}/moved/f"))
            with files.replace(f"{HOME}/moved/f") as file:
                file.write(b"new")
            until(lambda: laptop.files() == {b"f": b"new"})
        laptop.folder.rename(moved := tmp_path / "elsewhere")
        assert "is gone" in laptop.attempt("pause").stderr
        laptop.ok("add", moved, f"{HOME}/moved")
        (moved / "f").unlink()
        laptop.ok("run", "--once")
        assert not files.exists(f"{HOME}/moved/f")


def test_autostart_gives_systemd_a_unit_and_takes_it_back(tmp_path) -> None:
    laptop, calls = Laptop(tmp_path / "100% mine", ("", "")), tmp_path / "calls"
    (tmp_path / "systemctl").write_text(f'#!/bin/sh\necho "$2" >> {calls}\n')
    (tmp_path / "systemctl").chmod(0o755)
    laptop.variables["PATH"] = str(tmp_path)
    laptop.variables["https_proxy"] = "http://ann:secret@127.0.0.1:3128"
    laptop.ok("autostart", "--tray")
    (icon,) = tmp_path.rglob("autostart/dfs-drive-tray.desktop")
    assert icon.read_text().endswith('" -m dfs.cli.main drive tray\n')
    (unit,) = tmp_path.rglob("dfs-drive.service")
    assert f'Environment="XDG_CONFIG_HOME={tmp_path}/100%% mine/config"' in unit.read_text()
    assert ("https_proxy=" in unit.read_text(), unit.stat().st_mode & 0o777) == (True, 0o600)
    laptop.ok("autostart", "--off")
    assert not icon.exists()
    assert (unit.exists(), calls.read_text().split()) == (False, ["enable", "disable"])


def test_mistakes_get_one_line(gateway, tmp_path) -> None:
    laptop = Laptop(tmp_path, gateway)

    def refused(code: int, text: str, *words) -> None:
        done = laptop.attempt(*words)
        assert (done.returncode, done.stderr.count("\n")) == (code, 1), done.stderr
        assert text in done.stderr

    refused(2, "not logged in", "add", laptop.folder)
    refused(3, "does not accept the token", "login", laptop.url, "--token", "dfs_wrong")
    refused(3, "try http://", "login", laptop.url.removeprefix("http://"), "--token", laptop.token)
    refused(2, "is a page", "login", f"{laptop.url}/files", "--token", laptop.token)
    laptop.begin("laptop")
    refused(2, "is a file", "add", __file__)
    refused(2, "has no folder", "add", tmp_path / "other", "/missing")
    refused(1, "No such file", "add", tmp_path / "other", "/missing/too", "--create")
    refused(2, "cannot be nested", "add", laptop.folder / "inner")
    refused(2, "no shared folder", "add", tmp_path / "other", "--share", "x")
    refused(2, "in no synced folder", "exclude", tmp_path / "other")
    refused(2, "waits for a confirmation", "confirm", laptop.folder)
    assert not (tmp_path / "other").exists()
    assert "there is no such file" in laptop.ok("status", laptop.folder / "typo")
    (laptop.folder / ".dfsignore").write_text("[a-Z]*.log\n")
    refused(1, ".dfsignore cannot be used", "run", "--once")


def test_a_folder_of_the_last_release_goes_on(gateway, tmp_path) -> None:
    new, top = Laptop(tmp_path, gateway), f"{HOME}/upgraded"
    old = new.with_release("2d3aa8b7")
    assert "--ca" not in old.ok("login", "--help")
    with dfs.connect(old.url, token=old.token) as files:
        old.begin("laptop", top, "--create", "--exclude", "big")
        for name in ("big", "empty"):
            files.mkdir(f"{top}/{name}")
        inode = files.stat(f"{top}/empty").inode
        (old.folder / "f").write_bytes(b"old")
        old.ok("run", "--once")
        files.rename(f"{top}/big", f"{top}/huge")
        old.ok("run", "--once")
        (new.folder / "f").write_bytes(b"new")
        assert new.synced()["excluded"] == ["huge"]
        (new.folder / "empty").rename(new.folder / "renamed")
        new.ok("include", new.folder / "huge")
        new.ok("run", "--once")
        assert files.stat(f"{top}/renamed").inode == inode
    old.ok("run", "--once")
    assert sorted(os.listdir(new.folder)) == [".dfs", "f", "huge", "renamed"]
