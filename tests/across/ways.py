"""The ways in. Each writes, saves, copies, moves or deletes a file as its usual programs do.

Paths are the cluster's. `saves` names the methods that replace a file's contents.
"""

import secrets
import subprocess
from contextlib import contextmanager
from posixpath import basename, dirname
from urllib.parse import quote
from uuid import uuid4

from tests.across.office import BUCKET, TEAM
from tests.waiting import until

ENDED = 410  # an editor's log ends when its file gets a key


class Way:
    saves = ("write",)
    reaches_homes = True
    takes_team_permissions = False  # what it moves into a team folder
    carries_shares_to_other_shards = True  # and comments

    def __init__(self, office, person):
        self.office, self.person = office, person

    @contextmanager
    def in_use(self):
        yield self

    def id_of(self, path):
        return str(self.office.on_mount(path).stat().st_ino)


class Mount(Way):
    saves = ("write", "rename_over", "back_up_first", "remove_first")
    carries_shares_to_other_shards = False

    def write(self, path, data):
        self.person.shell('cat >"$1"', path, data=data)

    def rename_over(self, path, data):
        script = 'cat >"$2"; chmod --reference="$1" "$2"; mv "$2" "$1"'
        self.person.shell(script, path, f"{dirname(path)}/sedK3x9Qa", data=data)

    def back_up_first(self, path, data):
        script = 'mv "$1" "$1~"; cat >"$1"; chmod --reference="$1~" "$1"; rm "$1~"'
        self.person.shell(script, path, data=data)

    def remove_first(self, path, data):
        script = 'mode=$(stat -c %a "$1"); rm "$1"; cat >"$1"; chmod $mode "$1"'
        self.person.shell(script, path, data=data)

    def move(self, old, new):
        self.person.shell('mv "$1" "$2"', old, new)

    def copy(self, old, new):
        """Without -p, GNU cp applies the umask to directories, even under a default ACL."""
        self.person.shell('cp -rp "$1" "$2"', old, new)


class Pages(Way):
    """The REST calls of the file browser."""

    takes_team_permissions = True

    def write(self, path, data):
        self.person.rest("PUT", f"/content{quote(path)}", data)

    def move(self, old, new):
        id = self.id_of(old)
        self.person.rest("PATCH", f"/files/{id}", file_name=basename(new))
        job = f"/jobs/{uuid4()}"
        self.person.rest("PUT", job, do="move", files=[id], to=self.id_of(dirname(new)))
        until(lambda: self.person.rest("GET", job)["state"] == "done", 60)

    def copy(self, old, new):
        job, into = f"/jobs/{uuid4()}", self.office.on_mount(dirname(new))
        before, files = set(into.iterdir()), [self.id_of(old)]
        to = self.id_of(dirname(new))
        self.person.rest("PUT", job, do="copy", files=files, to=to, on_conflict="keep_both")
        until(lambda: self.person.rest("GET", job)["state"] == "done", 60)
        (made,) = set(into.iterdir()) - before
        self.person.rest("PATCH", f"/files/{made.stat().st_ino}", file_name=basename(new))

    def delete(self, path):
        self.person.rest("DELETE", f"/content{quote(path)}")


class Dav(Way):
    saves = ("write", "rename_over", "back_up_first", "remove_first")
    takes_team_permissions = True

    def address(self, path):
        shared = path.replace(f"{dirname(TEAM)}/", "Shared with me/")
        return shared.removeprefix(f"/home/{self.person.name}/")

    def write(self, path, data):
        self.person.dav("PUT", self.address(path), data)

    def rename_over(self, path, data):
        self.write(f"{path}.tmp", data)
        self.move(f"{path}.tmp", path)

    def back_up_first(self, path, data):
        new, backup = f"{dirname(path)}/~WRD0001.tmp", f"{dirname(path)}/~WRL0002.tmp"
        self.write(new, data)
        self.move(path, backup)
        self.move(new, path)
        self.person.dav("DELETE", self.address(backup))

    def remove_first(self, path, data):
        self.write(f"{path}.tmp", data)
        self.person.dav("DELETE", self.address(path))
        self.move(f"{path}.tmp", path)

    def move(self, old, new):
        self.person.dav("MOVE", self.address(old), to=self.address(new))

    def copy(self, old, new):
        self.person.dav("COPY", self.address(old), to=self.address(new))


class S3(Way):
    reaches_homes = False

    def write(self, path, data):
        self.person.s3.put_object(Bucket=BUCKET, Key=path.removeprefix(f"{TEAM}/"), Body=data)

    def delete(self, path):
        self.person.s3.delete_object(Bucket=BUCKET, Key=path.removeprefix(f"{TEAM}/"))

    def copy(self, old, new):
        if self.office.on_mount(old).is_dir():
            for file in self.office.on_mount(old).iterdir():
                self.copy(f"{old}/{file.name}", f"{new}/{file.name}")
            return
        source = {"Bucket": BUCKET, "Key": old.removeprefix(f"{TEAM}/")}
        # Without an object of its own, the folder would go with its last file.
        self.write(f"{dirname(new)}/", b"")
        self.person.s3.copy_object(
            Bucket=BUCKET, Key=new.removeprefix(f"{TEAM}/"), CopySource=source
        )


class Editor(Way):
    saves = ("overtype",)

    def overtype(self, path, data):
        """Everybody else who may edit opens the text, too, and only looks."""
        file = self.office.on_mount(path)
        join = f"/files/{self.id_of(path)}/edit"
        joined = until(lambda: self._type(join, file.read_text(), data.decode()), 60)
        for onlooker in self.office.people:
            onlooker.try_rest("POST", join)
        until(lambda: file.read_bytes() == data, 60)
        until(lambda: self._knows_of_save(joined), 60)

    def _type(self, join, old, new):
        """Returns None if the log lacks the last change from elsewhere, or has just ended."""
        joined = self.person.rest("POST", join)
        if joined["text"] != old:
            return None
        answer = self.person.try_rest(
            "POST",
            f"/edits/{joined['edit_id']}",
            version=joined["version"],
            page=secrets.token_hex(8),
            serial=1,
            steps=[-len(old), new],
        )
        assert answer.status in (204, ENDED), answer.data
        return None if answer.status == ENDED else joined

    def _knows_of_save(self, joined):
        news = self.person.try_rest("GET", f"/edits/{joined['edit_id']}?after={joined['version']}")
        return news.status == ENDED or news.json()["is_saved"]


class Fsspec(Way):
    saves = ("write", "rename_over")

    def write(self, path, data):
        with self.person.fsspec.open(path, "wb") as file:
            file.write(data)

    def rename_over(self, path, data):
        """A rename keeps the new file's mode, so the program begins with a copy."""
        self.person.fsspec.cp(path, f"{path}.part")
        self.write(f"{path}.part", data)
        self.move(f"{path}.part", path)

    def move(self, old, new):
        self.person.fsspec.mv(old, new)

    def delete(self, path):
        self.person.fsspec.rm(path)

    def copy(self, old, new):
        self.person.fsspec.cp(old, new, recursive=True)


class Command(Way):
    def copy(self, old, new):
        self.person.dfs("cp", "-r", old, new)


class Device(Way):
    """All that is done in one use happens between two syncs."""

    saves = ("write", "rename_over")
    reaches_homes = False

    @contextmanager
    def in_use(self):
        self.sync()
        yield self
        self.sync()

    def sync(self):
        self.person.laptop.attempt("run", "--once")  # it reports the colleague's private files

    def local(self, path):
        return self.person.laptop.folder / path.removeprefix(f"{TEAM}/")

    def write(self, path, data):
        self.local(path).write_bytes(data)

    def rename_over(self, path, data):
        self.write(f"{path}.tmp", data)
        self.move(f"{path}.tmp", path)

    def move(self, old, new):
        self.local(old).rename(self.local(new))

    def delete(self, path):
        self.local(path).unlink()

    def copy(self, old, new):
        subprocess.run(["cp", "-r", self.local(old), self.local(new)], check=True)


WAYS = (Mount, Pages, Dav, S3, Editor, Fsspec, Device)
COPYING_WAYS = (Mount, Pages, Dav, S3, Fsspec, Command, Device)
