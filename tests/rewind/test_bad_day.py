"""The bad day on a real cluster: by every way in, with laptops, a database and the browser."""

import json
import os
import shlex
import signal
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from functools import partial
from random import Random

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.across.office import TEAM, Office
from tests.across.ways import S3, Dav, Device, Mount
from tests.drive.laptops import files_below
from tests.gateway.web import browser
from tests.local.driver import Local
from tests.support.s3_keys import policy_of, statement
from tests.waiting import until

FILES = 60  # enough for an alert, and for laptops to hold the changes

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(600),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]


@pytest.fixture(scope="module")
def local(tmp_path_factory):
    local = Local(tmp_path_factory.mktemp("rewind"))
    yield local
    local("down", "--force", "--purge", "--yes")


@pytest.fixture(scope="module")
def office(local, tmp_path_factory):
    office = Office(local, tmp_path_factory.mktemp("people"))
    office.ann.shell(
        f'mkdir "$1"; for n in $(seq {FILES}); do seq $n 99 >"$1/$n.txt"; done',
        f"{TEAM}/letters",
    )
    return office


def ransom(way):
    for number in range(1, FILES + 1):
        path, noise = f"{TEAM}/letters/{number}.txt", Random(number).randbytes(300)
        if hasattr(way, "move"):
            way.write(path, noise)
            way.move(path, f"{path}.locked")
        else:
            way.write(f"{path}.locked", noise)
            way.delete(path)


def letters(office):
    return files_below(office.on_mount(f"{TEAM}/letters"))


def until_alerts(office):
    return until(lambda: json.loads(office.dfs("snapshot", "alerts", "--json")))


@pytest.mark.parametrize("kind", [Device, Mount, Dav, S3])
@pytest.mark.long_except("Device")
def test_a_member_gets_everything_back_and_laptops_follow(office, kind):
    """Ann's laptop has taken the damage, and Bob's holds it."""
    hers, his = office.ann.laptop, office.bob.laptop
    for laptop in (hers, his):
        laptop.synced()
    good = letters(office)
    office.dfs("snapshot", "create", kind.__name__)
    ransom(kind(office, office.ann))
    assert hers.attempt("run", "--once").returncode
    hers.ok("confirm", hers.folder)
    hers.synced()
    assert his.attempt("run", "--once").returncode
    assert files_below(hers.folder / "letters") == letters(office)
    assert not letters(office).keys() & good.keys()

    (alert,) = until_alerts(office)
    named = alert["path"], alert["uid"], alert["snapshot"]
    assert named == (f"{TEAM}/letters", office.ann.uid, kind.__name__)

    if kind is Device:
        his.ok("rewind", his.folder, "--to", kind.__name__, "--yes")
    else:
        office.bob.dfs(*shlex.split(alert["command"])[1:], "--yes")
    for laptop in (hers, his):
        laptop.synced()
        assert files_below(laptop.folder / "letters") == good == letters(office)
    office.dfs("snapshot", "dismiss", alert["id"])


@browser.WITH_AXE
@pytest.mark.skipif(not browser.CHROMIUM, reason="chromium is not installed")
def test_three_clicks_rewind_a_folder_in_the_browser(office, local):
    good, folder = letters(office), office.on_mount(f"{TEAM}/letters").stat().st_ino
    office.dfs("snapshot", "create", "browser")
    ransom(Dav(office, office.ann))
    Dav(office, office.ann).write(f"{TEAM}/letters/! <b>pay.txt", b"now")
    until_alerts(office)  # after the other tests' damage, the number of changes is not unusual
    expect.set_options(timeout=browser.PATIENCE_MS)
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=browser.CHROMIUM)
        tab = browser.Office(local, office.url, chromium).tab("bob")
        tab.page.goto(f"{office.url}/#/folder/{folder}")
        expect(tab.row("1.txt.locked")).to_be_visible()
        tab.judge_in_both_looks("rewind-folder")
        tab.button("Activity").first.click()
        dialog = tab.page.locator("dialog[open]")
        expect(dialog.locator("li").first).to_contain_text("by ann (programs)")
        expect(dialog.locator(".bars .unusual").first).to_be_visible()
        tab.judge_in_both_looks("rewind-activity")
        dialog.get_by_role("button", name="Rewind to here").first.click()
        expect(dialog).to_contain_text(f"{FILES} renamed")
        expect(dialog).to_contain_text("! <b>pay.txt: removed")
        tab.judge_in_both_looks("rewind-preview")
        tab.button("Rewind").click()
        tab.note("Rewound")
        assert letters(office) == good
        expect(tab.row("1.txt")).to_be_visible()
        tab.button("Undo").click()
        expect(dialog).to_contain_text("1 brought back")
        assert tab.errors == []


@pytest.mark.long_except("wal")
@pytest.mark.parametrize("journal", ["wal", "delete"])
def test_a_database_comes_back_consistent_once_it_is_closed(office, journal):
    office.on_mount(journal).mkdir()
    path, command = office.on_mount(f"{journal}/db"), ("rewind", f"/{journal}", "--to", journal)
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.executescript(f"PRAGMA journal_mode={journal}; PRAGMA cache_size=2")
        database.executescript("CREATE TABLE t(n, filler); CREATE INDEX i ON t(n); BEGIN")
        database.executemany("INSERT INTO t VALUES (?, randomblob(900))", [(1,)] * 300)
        database.execute("COMMIT")
        database.execute("BEGIN")
        database.execute("UPDATE t SET n = 2")  # it spills into the files
        office.dfs("snapshot", "create", journal)
        database.execute("COMMIT")
        database.executescript("DELETE FROM t; VACUUM")
        office.dfs(*command, "--yes", code=1)
    office.dfs(*command, code=2)  # nobody can be asked
    assert json.loads(office.dfs(*command, "--dry-run", "--json"))["counts"]["contents"] == 1
    office.dfs(*command, "--yes")
    with closing(sqlite3.connect(path)) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert database.execute("SELECT sum(n) FROM t").fetchall() == [(300,)]


def test_an_object_returns_with_its_metadata_and_versions_keep_their_bytes(office):
    s3, at = office.ann.s3, {"Bucket": "versioned", "Key": "a"}
    s3.create_bucket(Bucket="versioned")
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    how = {"Metadata": {"state": "good"}, "ServerSideEncryption": "AES256"}
    good = s3.put_object(**at, Body=b"good" * 9000, **how)
    public = statement(["s3:GetObject", "s3:ListBucket"], "versioned", "versioned/*", Principal="*")
    s3.put_bucket_policy(Bucket="versioned", Policy=policy_of(public))  # snapshots show it closed
    office.dfs("snapshot", "create", "objects")
    bad = s3.put_object(**at, Body=b"bad")
    s3.put_object(Bucket="versioned", Key="new", Body=b"new")
    office.dfs("rewind", "/s3/versioned", "--to", "objects", "--yes")
    found = s3.get_object(**at)
    assert (found["ETag"], found["Metadata"]) == (good["ETag"], how["Metadata"])
    assert found["Body"].read() == b"good" * 9000
    assert s3.get_object(**at, VersionId=good["VersionId"])["Body"].read() == b"good" * 9000
    assert s3.get_object(**at, VersionId=bad["VersionId"])["Body"].read() == b"bad"
    (marker,) = s3.list_object_versions(Bucket="versioned")["DeleteMarkers"]
    assert (marker["Key"], marker["IsLatest"]) == ("new", True)


def test_the_question_takes_no_and_ctrl_c_and_yes(office):
    office.on_mount("asked").mkdir()
    office.dfs("snapshot", "create", "asked")
    office.dfs("mkdir", "/asked/new")
    command = [sys.executable, "-m", "dfs.cli.main", "rewind", "/asked", "--to", "asked"]
    command += ["--config", f"{office.root}/client.toml"]
    for answer, code in ((b"n\n", 130), (b"", 130), (b"y\n", 0)):
        keyboard, terminal = os.openpty()
        with subprocess.Popen(command, stdin=terminal, stderr=subprocess.PIPE) as process:
            assert b"]" in iter(partial(process.stderr.read, 1), b"")
            os.write(keyboard, answer) if answer else process.send_signal(signal.SIGINT)
            said = process.stderr.read().decode()
        os.close(keyboard), os.close(terminal)
        assert (process.returncode, office.on_mount("asked/new").exists()) == (code, code > 0), said
    assert f"dfs rewind /asked --config {office.root}/client.toml --to rewind-" in said


def test_an_encrypted_folder_is_rewound_under_its_plain_names(office, tmp_path):
    ann, plain = office.ann, tmp_path / "plan.txt"
    plain.write_text("good")
    ann.dfs("crypt", "create", "safe", "/home/ann/safe", "--output", tmp_path / "pass")
    ann.dfs("put", plain, "crypt://safe/")
    office.dfs("snapshot", "create", "encrypted")
    ann.dfs("mv", "crypt://safe/plan.txt", "crypt://safe/plan.txt.locked")
    command = "rewind", "crypt://safe", "--to", "0s"
    assert "plan.txt.locked -> plan.txt" in ann.dfs(*command, "--dry-run")
    ann.dfs(*command, "--yes")
    assert ann.dfs("cat", "crypt://safe/plan.txt") == "good"


def test_a_name_wins_over_a_time_and_a_time_covers_its_minute(office):
    """The zone is half an hour off, so that UTC cannot pass for it."""
    office.on_mount("dated").mkdir()
    for name in ("dated-before", "2020-01-04_1504", "dated-after"):
        office.dfs("snapshot", "create", name)
    taken_ns = json.loads(office.dfs("snapshot", "list", "--json"))[-1]["taken_ns"]
    minute = time.strftime("%I:%M %p", time.gmtime(taken_ns // 10**9 + 5.5 * 3600))
    command, zone = ("rewind", "/dated", "--dry-run", "--to"), {"TZ": "IST-5:30"}
    for dfs in (office.dfs, office.ann.dfs):
        for typed, reached in {"2020-01-04_1504": "2020-01-04_1504", minute: "dated-after"}.items():
            assert f"IST (snapshot {reached})" in dfs(*command, typed, **zone)
    office.dfs(*command, "tomorrow", code=2)
    office.dfs(*command, "half past nine", code=1)


def test_a_laptop_says_that_it_has_unsent_changes(office):
    laptop = office.ann.laptop
    laptop.synced()
    office.dfs("snapshot", "create", "unsent")
    command = "rewind", laptop.folder / "letters", "--to", "unsent", "--yes"
    laptop.ok(*command)
    (laptop.folder / "letters/1.txt").write_text("damaged")
    done = laptop.attempt(*command)
    assert (done.returncode, "dfs drive run --once" in done.stdout) == (4, True)
    laptop.synced()
    laptop.ok(*command)
    laptop.synced()
    assert (laptop.folder / "letters/1.txt").read_text() != "damaged"
