"""boto3, Chromium and real sync clients on three shards, while servers are killed or restored."""

import itertools
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.across.office import BUCKET, TEAM, Office
from tests.drive.laptops import files_below
from tests.gateway.web.browser import CHROMIUM, NEEDS, PATIENCE_MS, Tab
from tests.shards.real import Sharded
from tests.support.scenarios import content
from tests.waiting import pause

pytestmark = [
    pytest.mark.timeout(2400),
    pytest.mark.long(covered_by=("test_drive.py", "test_s3.py", "test_web.py")),
    *NEEDS,
]

FOLDERS = {f"{TEAM}/{shard}": shard for shard in range(3)}
CALM_S = 3.0  # between kills


@pytest.fixture
def browser() -> Iterator:
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=CHROMIUM)


def office_of(cluster: Sharded, scratch: Path, masters: int = 1) -> Office:
    """The team has a folder in each shard, which is named after that."""
    office = Office(cluster, scratch, FOLDERS, masters)
    for folder in FOLDERS:
        office.make_folder(folder)
    return office


def tab_of(browser, office: Office, name: str) -> Tab:
    tab = Tab(browser.new_context(base_url=office.url).new_page())
    tab.log_in(name)
    expect(tab.page.get_by_role("heading", name="My files")).to_be_visible()
    return tab


def visit(tab: Tab, office: Office, path: str) -> None:
    tab.page.goto(f"/#/folder/{office.on_mount(path).stat().st_ino}")
    tab.page.reload()


def test_s3_the_browser_and_a_laptop_go_on_while_leaders_are_killed(
    cluster: Sharded, tmp_path: Path, browser
):
    office = office_of(cluster, tmp_path, masters=3)
    s3, laptop, tab = office.ann.s3, office.bob.laptop, tab_of(browser, office, "ann")
    office.on_mount("/s3").mkdir(0o755)
    cluster.run("volume", "spread", "/s3")
    wanted, killed, is_done = {}, [], False

    def kill() -> None:
        for shard in itertools.takewhile(lambda _: not is_done, itertools.cycle(range(3))):
            killed.extend([shard] * cluster.kill_leader(shard))
            cluster.ok("up")
            pause(CALM_S)

    def use_own_bucket(name: str, data: bytes) -> None:
        s3.create_bucket(Bucket=name)
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
        first = s3.put_object(Bucket=name, Key="a", Body=b"first")["VersionId"]
        upload = {"Bucket": name, "Key": "a"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=data)["ETag"]}
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        assert s3.get_object(Bucket=name, Key="a")["Body"].read() == data
        assert s3.get_object(Bucket=name, Key="a", VersionId=first)["Body"].read() == b"first"

    def work(turn: int) -> None:
        here, there, data = turn % 3, (turn + 1) % 3, content(turn, 300_000)
        use_own_bucket(f"bucket-{turn}", data)
        s3.put_object(Bucket=BUCKET, Key=f"{here}/s3-{turn}", Body=data)
        (local := tmp_path / f"page-{turn}").write_bytes(data[::-1])
        visit(tab, office, f"{TEAM}/{here}")
        expect(tab.row(f"s3-{turn}")).to_be_visible()
        tab.drop(local)
        tab.note("Uploaded 1 file")
        arrived = laptop.folder / f"{here}/page-{turn}"
        cluster.until(arrived.exists)
        arrived.rename(laptop.folder / f"{there}/moved-{turn}")
        cluster.until(lambda: f"{there}/moved-{turn}" in str(s3.list_objects_v2(Bucket=BUCKET)))
        visit(tab, office, f"{TEAM}/{there}")
        with tab.page.expect_download() as download:
            tab.do("Download", f"moved-{turn}")
        assert Path(download.value.path()).read_bytes() == data[::-1]
        wanted[b"%d/s3-%d" % (here, turn)], wanted[b"%d/moved-%d" % (there, turn)] = (
            data,
            data[::-1],
        )

    with laptop.running(), ThreadPoolExecutor() as threads:
        killing = threads.submit(kill)
        try:
            for turn in itertools.count():
                work(turn)
                if killing.done() or (turn >= 2 and set(killed) == {0, 1, 2}):
                    break
        finally:
            is_done = True
        killing.result()
        cluster.until(lambda: laptop.files() == wanted == files_below(office.on_mount(TEAM)))
    print("killed:", killed, "turns:", turn + 1)
    keys = [one["Key"].encode() for one in s3.list_objects_v2(Bucket=BUCKET)["Contents"]]
    assert (keys, set(killed), tab.errors) == (sorted(wanted), {0, 1, 2}, [])
    # New volumes avoid shards that have more of them, or that elect a leader just then.
    assert len({office.shard_of(f"/s3/bucket-{one}") for one in range(turn + 1)}) > 1
    cluster.until(lambda: cluster.attempt("fsck").returncode == 0)


def restore(cluster: Sharded, shard: int, dump: Path) -> None:
    root = cluster.root / f"shard-{shard}"
    shutil.rmtree(root / "master-1")
    (root / "master-1").mkdir(mode=0o700)
    loaded = cluster.dfs("meta", "load", dump, "--config", root / "master-1.toml", "--yes")
    assert loaded.returncode == 0, loaded.stderr
    cluster("up")  # it may fail, since changes wait for the end of the recovery
    recovered = "meta", "recovered", "--shard", shard
    cluster.until(lambda: all(one[1] for one in cluster.json(*recovered, "--show")["servers"]))
    cluster.run(*recovered, "--yes")
    cluster.ok("up")


def test_a_laptop_removes_nothing_while_a_shard_is_stopped_nor_after_its_restore(
    cluster: Sharded, tmp_path: Path, browser
):
    office = office_of(cluster, tmp_path)
    ann, laptop, tab = office.ann, office.bob.laptop, tab_of(browser, office, "ann")
    wanted, dump = {}, tmp_path / "dump"

    def put(*keys: str) -> None:
        for key in keys:
            wanted[key.encode()] = content(len(wanted), 100_000)
            ann.s3.put_object(Bucket=BUCKET, Key=key, Body=wanted[key.encode()])
        cluster.until(lambda: laptop.files() == wanted)

    with laptop.running():
        put("0/old", "1/old", "1/d/old", "2/old")
        cluster.run("meta", "dump", dump, "--shard", 1)
        put("1/later", "1/e/later")
        cluster.kill_shard(1)
        put("0/meanwhile", "2/meanwhile")
        laptop.restart()
        assert [one["path"] for one in laptop.synced()["unsynced"]] == ["1"]
        assert laptop.files() == wanted
        visit(tab, office, TEAM)
        expect(tab.row("1")).to_contain_text("Unavailable")
        tab.open("2")
        expect(tab.row("meanwhile")).to_be_visible()
        assert ann.s3.list_objects_v2(Bucket=BUCKET, Prefix="2/")["KeyCount"] == 2
        restore(cluster, 1, dump)
        cluster.until(lambda: files_below(office.on_mount(TEAM)) == wanted)
        assert (laptop.synced()["state"], laptop.files()) == ("synced", wanted)
    assert "/teams/sales/1/e/later" in cluster.run("changes", TEAM)
