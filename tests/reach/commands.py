"""The declarations of the commands, each with its probe."""

import json
import os
import re
import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from dfs.remote.crypt import marks
from dfs.rules.namespace.shard_inodes import shard_of
from tests.reach.declarations import (
    EMPTIES,
    NAMES,
    REFUSES,
    SKIPS,
    Reached,
    Table,
    copied,
    counted,
    is_back,
    is_in_trash,
    listed,
    moved,
    overwrite_files,
    remove_files,
    removed,
    take_snapshot,
    until_indexed,
)
from tests.reach.site import BUCKET, ENCRYPTED, JUNCTION, VOLUME, Answer, Part, Tree
from tests.waiting import until

TABLE = Table()
LATER = "later".ljust(22, "A")  # a name that an encrypted folder takes, too
declare, shallow = TABLE.declare, TABLE.shallow
INDEXING_S = 60
CHUNK_BYTES = 20_000  # a smaller file is stored by the masters

# -- files

shallow("dfs ls", 0, lambda t: t.dfs("ls", t.top))
shallow("dfs stat", 0, lambda t: t.dfs("stat", t.top))
shallow("dfs cat", 1, lambda t: t.dfs("cat", t.top))
shallow("dfs info", 0, lambda t: t.dfs("info", t.top))
shallow("dfs versions", 0, lambda t: t.dfs("versions", t.top))
shallow("dfs mkdir", 0, lambda t: t.dfs("mkdir", "-p", t.top))
shallow("dfs rm", 1, lambda t: t.dfs("rm", t.top))


@declare("dfs ls: -R", only_reads=True, also_by_gateway=True)
def _(t: Tree) -> Reached:
    return listed(t.dfs("ls", "-R", t.top))


@declare("dfs find", only_reads=True, also_by_gateway=True)
def _(t: Tree) -> Reached:
    return listed(t.dfs("find", t.top))


@declare("dfs du", only_reads=True, also_by_gateway=True)
def _(t: Tree) -> Reached:
    return counted(t.dfs("du", "-s", "--json", t.top).json[0]["bytes"])


@declare("dfs changes", only_reads=True, also_by_gateway=True)
def _(t: Tree) -> Reached:
    return listed(t.dfs("changes", t.top))


@declare("dfs changes: --since", also_by_gateway=True)
def _(t: Tree) -> Reached:
    cursor = json.loads(t.dfs("changes", t.top).data.splitlines()[-1])["cursor"]
    overwrite_files(t)
    return listed(t.dfs("changes", t.top, "--since", cursor))


@declare("dfs get: -r", only_reads=True, also_by_gateway=True)
def _(t: Tree) -> Reached:
    copy = t.local / f"got-{next(t.site.numbers)}"
    t.dfs("get", "-r", t.top, copy)
    return lambda part: part.is_in(copy)


@declare("dfs put: -r", encrypted=NAMES, also_by_gateway=True)
def _(t: Tree) -> Reached:
    for part in t.parts:
        (folder := (t.local / t.name / part.key).parent).mkdir(parents=True)
        (folder / "new").write_text("new")
    t.dfs("put", "-r", t.local / t.name, os.path.dirname(t.top))
    return lambda part: part.file.with_name("new").exists()


@declare("dfs cp: -r", also_by_gateway=True)
def _(t: Tree) -> Reached:
    t.dfs("cp", "-r", t.top, t.beside)
    return copied(t)


@declare("dfs mv", also_by_gateway=True)
def _(t: Tree) -> Reached:
    t.dfs("mv", t.top, t.beside)
    return moved(t)


@declare("dfs mv: into a quota", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.site.dfs("quota", "set", t.beside, "--bytes", "1G").good()
    t.dfs("mv", t.top, t.beside)
    return counted(quota_use(t, t.beside))


@declare("dfs rm: -r", usual=True, junction=EMPTIES)
def remove_tree(t: Tree) -> Reached:
    t.dfs("rm", "-r", t.top)
    return removed


@declare("dfs rm: recursive, through a gateway", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.use_gateway()
    return remove_tree(t)


@declare("dfs cache warm")
def _(t: Tree) -> Reached:
    overwrite_files(t, CHUNK_BYTES)
    config = t.site.config.with_name("cached.toml")
    config.write_text(f'cache_dir = "{t.local}"\n{t.site.config.read_text()}')
    t.dfs("--config", config, "cache", "warm", t.top)
    cached = b"".join(read_without_holes(one) for one in t.local.rglob("*") if one.is_file())
    return lambda part: part.path.encode() in cached


def read_without_holes(path: Path) -> bytes:
    found, end = [], 0
    with path.open("rb", buffering=0) as file, suppress(OSError):  # ENXIO: no more data follows
        while True:
            start = file.seek(end, os.SEEK_DATA)
            end = file.seek(start, os.SEEK_HOLE)
            found.append(os.pread(file.fileno(), end - start, start))
    return b"".join(found)


# -- history


@declare("dfs trash list: -R", also_by_gateway=True)
def _(t: Tree) -> Reached:
    remove_files(t)
    return listed(t.dfs("trash", "list", "-R", t.top))


@declare("dfs trash restore: --since", encrypted=NAMES)
def _(t: Tree) -> Reached:
    """Without its plain name, a file that has lived so briefly may be a lock."""
    remove_files(t)
    t.dfs("trash", "restore", t.top, "--since", "1h")
    return is_back


@declare("dfs trash restore: after rm -r")
def _(t: Tree) -> Reached:
    t.site.dfs("rm", "-r", t.top)
    t.dfs("trash", "restore", t.top, "--since", "1h")
    return is_back


@declare("dfs trash empty: -R")
def _(t: Tree) -> Reached:
    remove_files(t)
    assert all(map(is_in_trash, t.parts))
    t.dfs("trash", "empty", "-Ry", t.top)
    return lambda part: not is_in_trash(part)


@declare("dfs trash keep")
def _(t: Tree) -> Reached:
    t.dfs("trash", "keep", t.top, "--days", 365)
    return keeps_a_year


@declare("dfs trash keep: after a rename", usual=True, junction=NAMES)
def _(t: Tree) -> Reached:
    """A volume of another shard has only a copy of the days above it, which is now outdated."""
    t.site.dfs("trash", "keep", t.beside, "--days", 90).good()
    t.site.on_mount(t.top).rename(t.site.on_mount(t.beside) / t.name)
    t.top = f"{t.beside}/{t.name}"
    t.dfs("trash", "keep", t.top, "--days", 365)
    return keeps_a_year


def keeps_a_year(part: Part) -> bool:
    folder = part.file.parent.stat().st_ino
    return part.tree.site.http("GET", f"files/{folder}/keep").good().json["days"] == 365


@declare("dfs snapshot diff")
def _(t: Tree) -> Reached:
    snapshot = take_snapshot(t)
    overwrite_files(t)
    return listed(t.dfs("snapshot", "diff", snapshot, "--path", t.top))


@declare("dfs rewind", also_by_gateway=True)
def _(t: Tree) -> Reached:
    snapshot = take_snapshot(t)
    overwrite_files(t)
    t.dfs("rewind", t.top, "--to", snapshot, "--yes")
    return is_back


@declare("dfs erase", junction=REFUSES, volume=REFUSES)
def _(t: Tree) -> Reached:
    snapshot = take_snapshot(t)
    t.dfs("erase", t.top, "--id", t.name, "--yes", "--now", "--wait")
    past = t.site.on_mount(f"/.snapshots/{snapshot}{t.top}")
    return lambda part: removed(part) and not part.is_in(past)


@declare("dfs audit on")
def _(t: Tree) -> Reached:
    t.site.dfs("audit", "off").good()
    t.dfs("audit", "on", t.top)
    remove_files(t)
    return listed(t.site.dfs("audit", "show", "--action", "delete").good())


@declare("dfs audit show")
def _(t: Tree) -> Reached:
    remove_files_audited(t)
    return listed(t.dfs("audit", "show", "--path", t.top, "--action", "delete"))


def remove_files_audited(t: Tree) -> None:
    status = t.site.dfs("audit", "status", "--json").good().json
    if not status["is_on"] or status["folders"]:
        t.site.dfs("audit", "on").good()
    remove_files(t)


# -- search


@declare("dfs search find", encrypted=SKIPS, only_reads=True)
def _(t: Tree) -> Reached:
    until_indexed(t)
    return listed(t.dfs("search", "find", "file", "--in", t.top))


@declare("dfs search find: with filters", encrypted=SKIPS, only_reads=True)
def _(t: Tree) -> Reached:
    until_indexed(t)
    return listed(t.dfs("search", "find", "--min-size", 1, "--in", t.top))


@declare("dfs search ignore")
def _(t: Tree) -> Reached:
    until_indexed(t)
    t.dfs("search", "ignore", t.top)

    def is_ignored(part: Part) -> bool:
        with suppress(AssertionError):  # each shard's search process takes a moment
            until(lambda: not is_found(part), INDEXING_S)
        return not is_found(part)

    return is_ignored


def is_found(part: Part) -> bool:
    return listed(part.tree.site.dfs("search", "find", "file", "--in", part.folder))(part)


# -- space

shallow("dfs class list", 0, lambda t: t.dfs("class", "list", t.top))
shallow("dfs volume spread", 0, lambda t: t.dfs("volume", "spread", t.top), only_reads=False)
shallow("dfs volume detach", 2, lambda t: t.dfs("volume", "detach", t.top))
shallow("dfs volume attach", 2, lambda t: t.dfs("volume", "attach", 1, t.top))


def quota_use(t: Tree, path: str) -> int:
    quotas = t.site.dfs("quota", "list", "--json").good().json
    return sum(one["bytes"] for one in quotas if one["path"] == path)


@declare("dfs quota set", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.dfs("quota", "set", t.top, "--bytes", "1G")
    return counted(quota_use(t, t.top))


@declare("dfs quota remove", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.site.dfs("quota", "set", t.top, "--bytes", 1)
    was_full = {part.kind: is_full(part) for part in t.parts}
    t.dfs("quota", "remove", t.top)
    return lambda part: was_full[part.kind] and not is_full(part)


def is_full(part: Part) -> bool:
    return part.tree.site.http("PUT", f"content{part.path}", bytes(2 * CHUNK_BYTES)).has_failed


shallow("dfs volume remove", 2, lambda t: t.dfs("volume", "remove", t.top))


@declare("dfs volume create", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.dfs("volume", "create", t.top)
    return counted(quota_use(t, t.top))


@declare("dfs volume move", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.site.dfs("volume", "create", t.top)
    before = {part.kind: part.file.stat().st_ino for part in t.parts}
    t.dfs("volume", "move", t.top, "--shard", 1, "--yes")
    return lambda part: part.file.stat().st_ino != before[part.kind] and has_moved(part)


def has_moved(part: Part) -> bool:
    """It is in shard 1, and still is what it was."""
    folder, site = part.file.parent, part.tree.site
    assert is_back(part)
    if part.kind == VOLUME:
        listing = site.dfs("volume", "list", "--shard", 1, "--json").good().json
        return part.folder in [one["path"] for one in listing]
    if part.kind == BUCKET:
        return not site.s3("head_object", Bucket=part.bucket, Key=part.file_name).has_failed
    return shard_of(folder.stat().st_ino) == 1 and (
        marks.MARK.decode() in os.listxattr(folder)
    ) == (part.kind == ENCRYPTED)


@declare("dfs credential create", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.site.dfs("volume", "create", t.top)
    config = t.local / "client.toml"
    files = "--output", t.local / "key", "--client-config", config
    t.dfs("credential", "create", t.name, "--volume", t.top, *files)
    return listed(t.site.dfs("--config", config, "find", "/"))


def keep_old_versions(t: Tree, kinds: tuple[str, ...] = (JUNCTION, BUCKET)) -> None:
    """Give the bucket's file an old version, and so the junction's, which becomes a bucket."""
    for part in (one for one in t.parts if one.kind in kinds):
        if part.kind == JUNCTION:
            t.site.dfs("s3", "bucket", "add", part.folder, "--name", part.bucket).good()
        on = {"Status": "Enabled"}
        t.site.s3("put_bucket_versioning", Bucket=part.bucket, VersioningConfiguration=on).good()
        t.site.s3("put_object", Bucket=part.bucket, Key=part.file_name, Body=b"").good()


def old_versions(part: Part) -> list[dict]:
    """Return the attributes of the stored versions. Only its shard's configuration shows them."""
    if part.kind not in (JUNCTION, BUCKET):
        return []
    site = part.tree.site
    config = site.config.parent / ("shard-1" if part.kind == JUNCTION else "") / site.config.name
    stored = site.dfs("--config", config, "find", "/.dfs-s3/buckets", "--type", "f", "--json")
    own = re.compile(rf"/{part.bucket}(@\d+)?/versions/")
    (path,) = filter(own.search, (one["path"] for one in stored.good().json))
    return site.dfs("--config", config, "stat", "--json", path).good().json


def new_class(t: Tree, *options: str) -> str:
    t.site.dfs("class", "create", t.name, *options).good()
    return t.name


def file_json(part: Part) -> dict:
    return part.tree.site.dfs("stat", "--json", part.path).good().json[0]


shallow(
    "dfs class set",
    0,
    lambda t: t.dfs("class", "set", new_class(t, "--after", "1d"), t.top),
    only_reads=False,
)


@declare("dfs class set: -r")
def _(t: Tree) -> Reached:
    t.dfs("class", "set", "-r", new_class(t, "--after", "1d"), t.top)
    return lambda part: file_json(part)["class"] == t.name


@declare("dfs class set: old versions", usual=True)
def _(t: Tree) -> Reached:
    keep_old_versions(t)
    t.site.dfs("class", "key", t.name).good()
    t.dfs("class", "set", "-r", new_class(t, "--key", t.name), t.top)
    return lambda part: all(
        one["class"] == t.name for one in (file_json(part), *old_versions(part))
    )


@declare("dfs class apply")
def _(t: Tree) -> Reached:
    overwrite_files(t, CHUNK_BYTES)
    t.site.dfs("class", "set", "-r", new_class(t, "--after", "1d"), t.top).good()
    t.dfs("class", "apply", t.top)
    return lambda part: file_json(part)["packed_chunks"] == 1


@declare("dfs fsck")
def _(t: Tree) -> Reached:
    """Each file's only replica is damaged on its disk."""
    overwrite_files(t, CHUNK_BYTES)
    for replica in filter(Path.is_file, t.site.config.parent.glob("**/chunkserver-1/**/*")):
        stored = replica.read_bytes()
        if (offset := stored.find(f"{t.top}/".encode())) >= 0:
            with replica.open("r+b") as file:
                os.pwrite(file.fileno(), b"damage", offset)
    found = listed(t.dfs("fsck", "--deep", t.top))
    t.answer = replace(t.answer, has_failed=False)  # the exit code is that of its findings
    return found


@declare("dfs fsck: old versions", usual=True, bucket=NAMES)
def _(t: Tree) -> Reached:
    keep_old_versions(t, (BUCKET,))
    t.dfs("fsck", t.top).good()
    return lambda part: part.kind != BUCKET or not old_versions(part)


# -- people

shallow("dfs access check", 0, lambda t: t.dfs("access", "check", "bob", "list", t.top))
shallow(
    "dfs crypt create",
    1,
    lambda t: t.dfs("crypt", "create", "x", t.top, "--output", t.local / "p"),
    only_reads=False,
)
shallow(
    "dfs crypt unlock",
    1,
    lambda t: t.dfs("crypt", "unlock", "x", t.top, "--passphrase-file", "/dev/null"),
)
shallow(
    "dfs user create",
    0,
    lambda t: t.dfs("user", "create", f"new-{t.name}", "--home", t.top),
    only_reads=False,
)


def move_home(t: Tree) -> Answer:
    t.site.dfs("user", "create", f"mover-{t.name}").good()
    return t.dfs("user", "set", f"mover-{t.name}", "--home", t.top)


shallow("dfs user set", 0, move_home, only_reads=False)


@declare("dfs user folder: -r")
def _(t: Tree) -> Reached:
    gid = t.dfs("user", "folder", "-r", t.top, "--group", "team", "--json").json["gid"]
    return lambda part: part.file.stat().st_gid == gid


@declare("dfs user hand-over", usual=True)
def _(t: Tree) -> Reached:
    leaver = give_to_new_account(t)
    t.top = t.dfs("user", "hand-over", leaver, "--to", "bob", "--json").json["path"]
    return is_bobs


def give_to_new_account(t: Tree) -> str:
    name = f"owner-of-{t.name}"
    uid = t.site.dfs("user", "create", name, "--home", t.top, "--json").good().json["uid"]
    top = t.site.on_mount(t.top)
    for part in t.parts:
        part.file.with_name(LATER).touch()
    for path in (top, *top.rglob("*")):
        os.chown(path, uid, uid)
    for part in t.parts:
        if part.kind == BUCKET:  # a bucket belongs to the owner of the directory that is added
            t.site.dfs("s3", "bucket", "remove", part.bucket).good()
            t.site.dfs("s3", "bucket", "add", part.folder, "--name", part.bucket).good()
    keep_old_versions(t)
    return name


def is_bobs(part: Part) -> bool:
    site = part.tree.site
    buckets = site.dfs("s3", "bucket", "list", "--json").good().json
    owners = {one["uid"] for one in buckets if one["name"] == part.bucket}
    owners |= {one["uid"] for one in old_versions(part)}
    return owners | {part.file.with_name(LATER).stat().st_uid} == {site.bobs_uid}


@declare("dfs s3 bucket add")
def _(t: Tree) -> Reached:
    t.dfs("s3", "bucket", "add", t.top)
    return lambda part: not t.site.s3("head_object", Bucket=t.name, Key=part.key).has_failed


# -- the sync client


def add_drive(t: Tree, *options: str) -> Path:
    t.use_gateway()
    t.variables["XDG_CONFIG_HOME"] = str(t.local / "config")
    t.dfs("drive", "login", t.site.url, "--token", t.site.token, "--device", t.name).good()
    t.dfs("drive", "add", t.local / "drive", t.top, *options).good()
    sync(t)
    return t.local / "drive"


def sync(t: Tree) -> Answer:
    return t.dfs("drive", "status", "--wait")


@declare(
    "dfs drive add",
    encrypted=NAMES,
    also=("dfs drive status", "POST sync/list", "POST sync/fetch"),
)
def _(t: Tree) -> Reached:
    folder = add_drive(t)
    return lambda part: part.is_in(folder)


@declare("dfs drive status: changes in the cluster", encrypted=NAMES, also=("POST sync/changes",))
def _(t: Tree) -> Reached:
    folder = add_drive(t)
    for part in t.parts:
        part.file.with_name(LATER).touch()
    t.commit()
    sync(t)
    return lambda part: (folder / part.key).with_name(LATER).exists()


@declare(
    "dfs drive status: a folder is removed",
    junction=EMPTIES,
    encrypted=NAMES,
    also=("POST sync/batch",),
)
def _(t: Tree) -> Reached:
    shutil.rmtree(add_drive(t) / "below")
    sync(t)
    return removed


@declare("dfs drive exclude")
def _(t: Tree) -> Reached:
    folder = add_drive(t)
    t.dfs("drive", "exclude", folder / "below").good()
    sync(t)
    return lambda part: is_back(part) and not part.is_in(folder)


@declare("dfs drive include", encrypted=NAMES)
def _(t: Tree) -> Reached:
    folder = add_drive(t, "--exclude", "below")
    t.dfs("drive", "include", folder / "below").good()
    sync(t)
    return lambda part: part.is_in(folder)


@declare("dfs drive restore", junction=REFUSES)
def _(t: Tree) -> Reached:
    folder = add_drive(t)
    t.site.http("DELETE", f"content{t.top}/below")
    was_removed = {part.kind: removed(part) for part in t.parts}
    sync(t)
    t.dfs("drive", "restore", folder / "below")
    return lambda part: was_removed[part.kind] and is_back(part)


@declare("dfs drive trash")
def _(t: Tree) -> Reached:
    folder = add_drive(t)
    remove_files(t)
    return listed(t.dfs("drive", "trash", folder))


@declare("dfs drive rewind")
def _(t: Tree) -> Reached:
    snapshot = take_snapshot(t)
    overwrite_files(t)
    t.dfs("drive", "rewind", add_drive(t), "--to", snapshot, "--yes")
    return is_back
