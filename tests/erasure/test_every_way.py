"""Real processes at two sites: marked files come in by every way, and are erased at both."""

import hashlib
import json
import os
import subprocess
import sys
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

import dfs
from tests.across.office import BUCKET, TEAM, Office, Person
from tests.across.ways import WAYS, Dav, Device, Editor, Mount, Pages
from tests.erasure.searching import AUDIT, holders
from tests.local.driver import Local
from tests.local.ports import base_port
from tests.support.scenarios import content
from tests.waiting import until

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]

NAME, TEXT, SINGLE, PERSON = "zqxjkname", "zqxjktext", "zqxjksingle", "zqxjkperson"
CASE = f"{TEAM}/{NAME}-case"
QUICK = "[limits]\ndeletion_grace_s = 2.0"


def text(way: str, *, large: bool = False) -> bytes:
    """A large one has a chunk, and compresses."""
    return (f"{TEXT} by {way}\n" * (8000 if large else 1)).encode()


class Site:
    def __init__(self, base: Path, stack: ExitStack) -> None:
        base.mkdir(exist_ok=True)
        self.base, self.local, self._stack = base, Local(base), stack
        stack.callback(self.local, "down", "--force", "--purge", "--yes")
        self.config = self.local.root / "client.toml"

    def run(self, *words: object) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "dfs.cli.main", *map(str, words)]
        variables = os.environ | {"DFS_CONFIG": str(self.config)}
        return subprocess.run(
            command, env=variables, text=True, capture_output=True, stdin=subprocess.DEVNULL
        )

    def ok(self, *words: object) -> str:
        done = self.run(*words)
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        return done.stdout

    def start(self, *words: object) -> None:
        command = [sys.executable, "-m", "dfs.cli.main", *map(str, words), "--config", self.config]
        log = self._stack.enter_context((self.base / f"{words[0]}.log").open("w"))
        process = self._stack.enter_context(subprocess.Popen(command, stderr=log, stdout=log))
        self._stack.callback(process.kill)

    def holders(self, marker: str) -> set[str]:
        places = self.local.root, self.base / "index", self.base / "disk-cache"
        return {one.removeprefix(str(self.base)) for one in holders(marker.encode(), *places)}

    def left(self, marker: str) -> set[str]:
        """The report names the audit trail and log files."""
        return {one for one in self.holders(marker) if not one.endswith((AUDIT, ".log"))}

    def states(self, id: str) -> dict[str, str]:
        report = json.loads(self.run("erasure", id, "--json").stdout)
        return {one["place"]: one["state"] for one in report["places"]}

    def snapshots(self) -> dict[str, str]:
        """Return a digest of each file of each snapshot."""
        with dfs.connect(self.config) as fs:
            paths = self.ok("find", "/.snapshots", "--type", "f").splitlines()
            digests = {}
            for path in paths:
                with fs.open(path, "rb") as file:
                    digests[path] = hashlib.sha256(file.read()).hexdigest()
            return digests


@pytest.fixture
def sites(tmp_path):
    with ExitStack() as stack:
        source, mirror = Site(tmp_path, stack), Site(tmp_path / "mirror", stack)
        for site in (source, mirror):
            site.local.ok("up", "--masters", 1, "--chunkservers", 1)
            site.local.ok("down")
            for config in site.local.root.glob("**/master*.toml"):
                config.write_text(config.read_text().replace("[limits]", QUICK))
        office = Office(source.local, tmp_path)
        mirror.local.ok("up")
        (key := tmp_path / "link.key").touch(0o600)
        key.write_text(source.ok("mirror", "key"))
        first = base_port()
        for site, own, other in ((source, first, first + 1), (mirror, first + 1, first)):
            ends = "--listen", f"127.0.0.1:{own}", "--peer", f"127.0.0.1:{other}"
            site.start("mirror", "run", *ends, "--link-key", key)
        mirror.ok("mirror", "follow")
        for site in (source, mirror):
            site.start("search", "run", "--index", site.base / "index")
        until(lambda: "teams" in mirror.run("ls", "/").stdout, 120)
        yield office, source, mirror


def _write_by_every_way(office: Office, source: Site) -> None:
    ann = office.ann
    ann.shell('mkdir "$1"', CASE)
    owner = Person.s3.func(SimpleNamespace(_office=office, name="root", uid=0))
    owner.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    for kind in WAYS:
        name = kind.__name__
        for size, large in (("small", False), ("large", kind is not Editor)):
            path = f"{CASE}/{NAME}-{name}-{size}.txt"
            Mount(office, ann).write(path, text("the first version", large=large))
            with kind(office, ann).in_use() as way:
                for save in way.saves:
                    getattr(way, save)(path, text(f"{name}, {save}", large=large))
    (local := office.scratch / "local.txt").write_bytes(text("a command", large=True))
    source.ok("put", local, f"{CASE}/{NAME}-command.txt")
    with dfs.connect(source.config) as fs, fs.open(f"{CASE}/{NAME}-library.txt", "wb") as file:
        file.write(text("the library"))
    ann.shell('ln -s "$2" "$1"', f"{CASE}/{NAME}-link", f"{NAME}-target")
    os.setxattr(office.on_mount(f"{CASE}/{NAME}-command.txt"), f"user.{NAME}", text("an attribute"))


def _leave_records(office: Office, path: str) -> None:
    """Versions, uploads, shares, comments, locks and editors about one file."""
    ann, cy, key = office.ann, office.cy, {"Bucket": BUCKET, "Key": path.removeprefix(f"{TEAM}/")}
    folder, _, name = path.rpartition("/")
    for is_completed in (True, False):
        upload = key | {"UploadId": ann.s3.create_multipart_upload(**key)["UploadId"]}
        for _ in range(2):  # a part that is sent again gets a file of its own
            part = ann.s3.upload_part(**upload, PartNumber=1, Body=text("a part", large=True))
        if is_completed:
            parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
            ann.s3.complete_multipart_upload(**upload, MultipartUpload=parts)
    ann.s3.delete_object(**key)
    way = Pages(office, ann)
    way.write(f"{folder}/{name}.draft", text("a draft"))
    Dav(office, ann).move(f"{folder}/{name}.draft", path)
    size_bytes = len(data := text("pieces", large=True))
    wish = {"file_name": name, "file_size": size_bytes, "on_conflict": "replace"}
    upload = ann.rest("POST", "/files/upload/initiate", parent_folder_id=way.id_of(folder), **wish)
    ann.rest("PUT", f"/files/upload/{upload['upload_id']}/0", data)
    file = f"/files/{way.id_of(path)}"
    ann.rest("POST", f"{file}/share", users=["cy"], permission="edit", message=TEXT)
    cy.rest("POST", f"{file}/comments", text=f"{TEXT} in a comment")
    cy.dav("COPY", f"Shared with me/{name}", to=f"Shared with me/{name}.tmp")
    Editor(office, ann).overtype(path, text("the editor"))
    terms = b"<lockscope><shared/></lockscope><locktype><write/></locktype>"
    lock = b'<lockinfo xmlns="DAV:">%b</lockinfo>' % terms
    ann.dav("LOCK", Dav(office, ann).address(path), lock)


def _settle(source: Site, mirror: Site, snapshot: str) -> None:
    source.ok("snapshot", "create", snapshot)
    until(lambda: snapshot in mirror.ok("snapshot", "list"), 120)
    for site in (source, mirror):
        site.ok("class", "apply", "/")
        site.ok("meta", "dump", site.base / f"exported-{snapshot}.dump")


def _erase_at_both(source: Site, mirror: Site, id: str, *what: str) -> dict:
    done = source.run("erase", *what, "--id", id, "--yes", "--now", "--wait", "--json")
    assert (done.returncode, source.states(id)["mirror"]) == (4, "pending"), done.stderr
    mirror.run("erase", *what, "--id", id, "--yes", "--now", "--wait")
    until(lambda: source.states(id)["mirror"] != "pending", 120)
    print(done.stderr, source.run("erasure", id).stdout, mirror.run("erasure", id).stdout)
    return json.loads(source.run("erasure", id, "--json").stdout)


@pytest.mark.long(covered_by=("test_rules.py", "test_mirror.py"))
def test_marked_files_of_every_way_leave_both_sites(sites):
    office, source, mirror = sites
    single = f"{TEAM}/{SINGLE}.txt"
    office.ann.shell('cat >"$1"', f"{TEAM}/other.bin", data=content(1, 600_000))
    _write_by_every_way(office, source)
    _settle(source, mirror, "one")
    _leave_records(office, f"{CASE}/{NAME}-records.txt")
    _leave_records(office, single)
    Pages(office, office.ann).write(f"/home/ann/{NAME}-arrived.txt", text("a move"))
    _settle(source, mirror, "two")
    Pages(office, office.ann).move(f"/home/ann/{NAME}-arrived.txt", f"{CASE}/{NAME}-arrived.txt")
    Pages(office, office.ann).delete(f"{CASE}/{NAME}-Pages-large.txt")
    until(lambda: NAME in source.run("search", "find", TEXT).stdout, 120)
    assert TEXT.encode() in office.on_mount(f"{CASE}/{NAME}-command.txt").read_bytes()
    until(lambda: any("disk-cache" in one for one in source.holders(TEXT)), 30)
    for site in (source, mirror):
        found = " ".join(site.holders(TEXT))
        assert all(part in found for part in ("state.mdb", ".dump", "chunkserver", "index")), found
    before = {site: site.snapshots() for site in (source, mirror)}

    report = _erase_at_both(source, mirror, "case-17", CASE, single)

    assert (report["state"], report["kept"]) == ("erased", [])
    for site, files in before.items():
        assert {marker: site.left(marker) for marker in (NAME, SINGLE)} == {
            NAME: set(),
            SINGLE: set(),
        }
        assert site.holders(TEXT) == set()
        after = site.snapshots()
        gone = files.keys() - after.keys()
        assert not [
            path
            for path in gone
            if not any(one in path for one in (NAME, SINGLE, "/.dfs-s3", ".webdav-saves"))
        ]
        taken_since = {path for path in after if path.split("/")[2] not in ("one", "two")}
        assert {path: after[path] for path in after.keys() - taken_since}.items() <= files.items()
        assert f"/.snapshots/two{TEAM}/other.bin" in after
        site.ok("fsck", "--deep")
        assert "changed by an erasure" in site.ok("snapshot", "list")
    [record] = [one for one in office.new_records() if "case-17" in str(one)]
    assert (record["action"], record["path"], NAME in str(record)) == ("erase", "", False)
    assert office.cy.rest("GET", "/notices")["notices"] == []
    Device(office, office.ann).sync()
    assert not office.on_mount(CASE).exists()


@pytest.mark.long(
    covered_by=(
        "across/test_model.py::test_an_erased_person_leaves_only_files_of_the_team",
        "test_mirror.py",
    )
)
def test_a_person_leaves_both_sites(sites):
    office, source, mirror = sites
    terms = "--groups", "sales", "--full-name", f"Zoe {PERSON}", "--email", f"{PERSON}@example.org"
    zoe = Person(office, PERSON, *terms)
    way, shared = Pages(office, zoe), f"{TEAM}/minutes.txt"
    way.write(diary := f"/home/{PERSON}/diary.txt", text("a person", large=True))
    way.write(f"{TEAM}/hers.txt", b"for the team")
    Pages(office, office.ann).write(shared, b"minutes")
    zoe.s3.list_buckets()
    zoe.rest("POST", f"/files/{way.id_of(diary)}/share", users=["cy"], permission="view")
    office.cy.dav("PROPFIND", "Shared with me", Depth="1")
    comments = f"/files/{way.id_of(shared)}/comments"
    office.bob.rest("POST", comments, text="by Bob")
    zoe.rest("POST", comments, text=f"{TEXT} in a comment")
    _settle(source, mirror, "one")
    assert source.left(PERSON)
    assert mirror.left(PERSON)

    report = _erase_at_both(source, mirror, "case-18", "--user", PERSON)

    assert [(one["path"], one["reason"]) for one in report["kept"]] == [
        (f"{TEAM}/hers.txt", "owned")
    ]
    for site in (source, mirror):
        assert (site.left(PERSON), site.left(TEXT)) == (set(), set())
        site.ok("fsck")
    assert zoe.try_rest("GET", "/me").status == 401
    with pytest.raises(Exception, match="InvalidAccessKeyId"):
        zoe.s3.list_buckets()
    assert [one["text"] for one in office.bob.rest("GET", comments)["comments"]] == ["by Bob"]
    office.dfs("user", "create", "newcomer")
    assert office.on_mount("/home/newcomer").stat().st_uid != zoe.uid


@pytest.mark.long(
    covered_by="shards/test_s3.py::test_a_locked_old_version_refuses_an_erasure_under_its_s3_name"
)
def test_an_object_lock_gets_one_line_and_changes_nothing(sites):
    office, source, _ = sites
    s3, key = office.ann.s3, {"Bucket": "locked", "Key": "case/file"}
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {
        "ObjectLockMode": "GOVERNANCE",
        "ObjectLockRetainUntilDate": datetime.now(UTC) + timedelta(1),
    }
    first = s3.put_object(**key, Body=b"locked", **lock)["VersionId"]
    s3.put_object(**key, Body=b"free")
    done = source.run("erase", "/s3/locked/case", "--id", "case-19", "--yes")
    [line] = done.stderr.splitlines()
    assert (done.returncode, "s3://locked/case/file has an object lock until" in line) == (
        1,
        True,
    ), line
    assert s3.get_object(**key, VersionId=first)["Body"].read() == b"locked"
    assert json.loads(source.ok("erasure", "--json")) == []
    s3.delete_object(**key, VersionId=first, BypassGovernanceRetention=True)
    source.run("erase", "/s3/locked", "--id", "case-19", "--yes")
    assert "locked" not in [one["Name"] for one in s3.list_buckets()["Buckets"]]
