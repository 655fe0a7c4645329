"""The steady work of `ageing.py`, through the mount and both gateways, and the model of its files.

The live data keeps its size. Each kind of work also leaves things behind, as people do: sessions,
tokens, links, locks and uploads that nobody ends. The cluster has to remove those by itself.
"""

import io
import json
import os
import shutil
import sqlite3
import uuid
from contextlib import closing
from datetime import UTC, datetime
from http.client import HTTPConnection, HTTPResponse
from random import Random
from typing import Any
from urllib.parse import urlencode

import boto3
import botocore.crt.auth
from ageing_cluster import DAY_S, KIB, MIB, Cluster, Failed, wait_until
from botocore.config import Config
from PIL import Image

Model = dict[str, bytes]  # the contents of each file, by its path below the root
SHIFTS_KEPT = 4  # for so long the files with a shift's number stay
VOCABULARY = 2000
COLLEAGUE = "bob"


class Work:
    """`top` is the directory of its files."""

    top: str

    def __init__(self, cluster: Cluster, model: Model) -> None:
        self._cluster, self._model = cluster, model
        self._random = Random(self.top)
        self._words = [self._random.randbytes(4).hex() for _ in range(VOCABULARY)]

    def shift(self, number: int) -> None:
        raise NotImplementedError

    def remove_all(self) -> None:
        raise NotImplementedError

    def _text(self, size_bytes: int) -> bytes:
        words = self._random.choices(self._words, k=size_bytes // 9 + 1)
        return " ".join(words).encode()[:size_bytes]

    def _forget(self, name: str = "") -> None:
        """Take a file or a directory out of the model."""
        gone = f"{self.top}/{name}".rstrip("/")
        for path in [one for one in self._model if f"{one}/".startswith(f"{gone}/")]:
            del self._model[path]


class Programs(Work):
    """A disk image, a database, a rotated log, a queue, builds, and an editor's saves."""

    top = "work"
    IMAGE_BYTES, ROWS, LOG_SHIFTS = 4 * MIB, 100, 8

    def __init__(self, cluster: Cluster, model: Model) -> None:
        super().__init__(cluster, model)
        self._directory = cluster.mount / self.top
        self._write("disk.raw", self._random.randbytes(self.IMAGE_BYTES))
        self._write("app.log", b"")
        self._rows: dict[int, bytes] = {}

    def shift(self, number: int) -> None:
        self._change_image()
        self._change_database()
        self._log(number)
        self._write("report.new", self._text(20 * KIB))
        self._rename("report.new", "report.txt")
        self._write(f"queue/{number}.bin", self._random.randbytes(128 * KIB))
        for part in range(3):
            self._write(f"builds/{number}/objects/{part}.txt", self._text(2 * KIB))
        if (old := number - SHIFTS_KEPT) >= 0:
            (self._directory / f"queue/{old}.bin").unlink()
            shutil.rmtree(self._directory / f"builds/{old}")
            self._forget(f"queue/{old}.bin")
            self._forget(f"builds/{old}")

    def _change_image(self) -> None:
        image = bytearray(self._model[f"{self.top}/disk.raw"])
        with open(self._directory / "disk.raw", "r+b", buffering=0) as file:
            for _ in range(2):
                at = self._random.randrange(0, self.IMAGE_BYTES, 4 * KIB)
                image[at : at + 4 * KIB] = block = self._random.randbytes(4 * KIB)
                os.pwrite(file.fileno(), block, at)
            os.fsync(file.fileno())
        self._model[f"{self.top}/disk.raw"] = bytes(image)

    def _change_database(self) -> None:
        """The model of a database is its rows. The file's bytes count once these are right."""
        path = self._directory / "app.db"
        keys = self._random.sample(range(self.ROWS), 5) if self._rows else range(self.ROWS)
        changed = {key: self._random.randbytes(KIB) for key in keys}
        self._rows |= changed
        with closing(sqlite3.connect(path)) as database:
            with database:
                database.execute("create table if not exists t (k integer primary key, v)")
                database.executemany("replace into t values (?, ?)", changed.items())
            if dict(database.execute("select k, v from t")) != self._rows:
                raise Failed("the database has wrong rows")
        self._model[f"{self.top}/app.db"] = path.read_bytes()

    def _log(self, number: int) -> None:
        if number % self.LOG_SHIFTS == 0:
            self._rename("app.log", "app.log.1")
            self._write("app.log", b"")
        lines = self._text(4 * KIB) + b"\n"
        with open(self._directory / "app.log", "ab") as file:
            file.write(lines)
        self._model[f"{self.top}/app.log"] += lines

    def _write(self, name: str, data: bytes) -> None:
        path = self._directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        self._model[f"{self.top}/{name}"] = data

    def _rename(self, old: str, new: str) -> None:
        (self._directory / old).rename(self._directory / new)
        self._model[f"{self.top}/{new}"] = self._model.pop(f"{self.top}/{old}")

    def remove_all(self) -> None:
        shutil.rmtree(self._directory)
        self._forget()


class Objects(Work):
    """A bucket with an object that is replaced, dated keys, and multipart uploads."""

    BUCKET = "ageing"
    top = f"s3/{BUCKET}"

    def __init__(self, cluster: Cluster, model: Model) -> None:
        super().__init__(cluster, model)
        key = json.loads((cluster.root / "s3-key.json").read_text())
        botocore.crt.auth.get_current_datetime = self._now  # signatures have the cluster's time
        self._s3 = boto3.client(
            "s3",
            endpoint_url=f"http://{cluster.of_role('s3')[0]['address']}",
            region_name="us-east-1",
            aws_access_key_id=key["access_key"],
            aws_secret_access_key=key["secret_key"],
            config=Config(proxies={}),
        )
        self._s3.create_bucket(Bucket=self.BUCKET)
        abort = {"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 3}}
        rules = {"Rules": [{"Status": "Enabled", "Filter": {}, **abort}]}
        self._s3.put_bucket_lifecycle_configuration(
            Bucket=self.BUCKET, LifecycleConfiguration=rules
        )

    def _now(self, **_: object) -> datetime:
        return datetime.fromtimestamp(self._cluster.clock.now_s(), UTC)

    def shift(self, number: int) -> None:
        self._put("latest.txt", self._text(64 * KIB))
        self._put(f"events/{number}/part.txt", self._text(4 * KIB))
        if (old := number - SHIFTS_KEPT) >= 0:
            self._delete(f"events/{old}/part.txt")
        self._upload_in_parts("backup.bin", completes=number % 2 == 0)
        for key in ("latest.txt", "backup.bin"):
            got = self._s3.get_object(Bucket=self.BUCKET, Key=key)["Body"].read()
            if got != self._model[f"{self.top}/{key}"]:
                raise Failed(f"S3 has sent wrong bytes for {key}")

    def _put(self, key: str, data: bytes) -> None:
        self._s3.put_object(Bucket=self.BUCKET, Key=key, Body=data)
        self._model[f"{self.top}/{key}"] = data

    def _delete(self, key: str) -> None:
        self._s3.delete_object(Bucket=self.BUCKET, Key=key)
        self._forget(key)

    def _upload_in_parts(self, key: str, *, completes: bool) -> None:
        data, target = self._random.randbytes(64 * KIB), {"Bucket": self.BUCKET, "Key": key}
        target["UploadId"] = self._s3.create_multipart_upload(**target)["UploadId"]
        tag = self._s3.upload_part(**target, PartNumber=1, Body=data)["ETag"]
        if completes:
            parts = {"Parts": [{"PartNumber": 1, "ETag": tag}]}
            self._s3.complete_multipart_upload(**target, MultipartUpload=parts)
            self._model[f"{self.top}/{key}"] = data

    def remove_all(self) -> None:
        for one in self._s3.list_objects_v2(Bucket=self.BUCKET)["Contents"]:
            self._delete(one["Key"])
        self._s3.delete_bucket(Bucket=self.BUCKET)


class People(Work):
    """Somebody logs in, saves, shares, comments, copies, locks and searches."""

    top = "home/admin/papers"
    LOGIN_EVERY = 4  # shifts; checking a password is slow on purpose

    def __init__(self, cluster: Cluster, model: Model) -> None:
        super().__init__(cluster, model)
        self._login = json.loads((cluster.root / "web-login.json").read_text())
        self._address = cluster.of_role("web")[0]["address"]
        cluster.dfs("user", "create", COLLEAGUE, "--url", f"http://{self._address}")
        self._top_id = self._make_folder(self._api("GET", "/me")["home_folder_id"], "papers")

    def shift(self, number: int) -> None:
        if number % self.LOGIN_EVERY == 0:
            self._log_in()
        self._save("plan.txt", self._text(8 * KIB))
        folder = self._make_folder(self._top_id, str(number))
        letter = self._save(f"{number}/letter.txt", f"shift{number} ".encode() + self._text(KIB))
        self._share(letter)
        self._copy(letter, folder, f"{number}/letter")
        self._look_at_picture(f"{number}/picture.png")
        self._abandon_upload(number)
        self._lock(f"{number}/letter.txt")
        self._api("POST", "/tokens", {"name": f"script {number}", "expires_at": self._in_days(2)})
        if number:
            self._find(f"shift{number - 1}", count=2)
        if (old := number - SHIFTS_KEPT) >= 0:
            self._api("DELETE", f"/content/{self.top}/{old}")
            self._forget(str(old))

    def _log_in(self) -> None:
        form = urlencode({key: self._login[key] for key in ("name", "password")}).encode()
        answer, _ = self._ask("POST", "/login", form, {"Sec-Fetch-Site": "same-origin"})
        if not answer.getheader("Set-Cookie"):
            raise Failed("the login has begun no session")

    def _make_folder(self, parent: str, name: str) -> str:
        return str(self._api("POST", f"/files/{parent}/children", {"file_name": name})["file_id"])

    def _save(self, name: str, data: bytes) -> str:
        self._model[f"{self.top}/{name}"] = data
        return str(self._api("PUT", f"/content/{self.top}/{name}", data)["file_id"])

    def _share(self, file: str) -> None:
        self._api("POST", f"/files/{file}/share", {"link": True, "expires_at": self._in_days(2)})
        self._api("POST", f"/files/{file}/share", {"users": [COLLEAGUE], "permission": "edit"})
        self._api("POST", f"/files/{file}/comments", {"text": f"@{COLLEAGUE}, please read this."})
        self._api("PUT", f"/files/{file}/favourite")

    def _copy(self, file: str, folder: str, stem: str) -> None:
        job = f"/jobs/{uuid.UUID(bytes=self._random.randbytes(16), version=4)}"
        order = {"do": "copy", "files": [file], "to": folder, "on_conflict": "keep_both"}
        self._api("PUT", job, order)
        wait_until("a copy", lambda: self._api("GET", job)["state"] == "done")
        self._model[f"{self.top}/{stem} (2).txt"] = self._model[f"{self.top}/{stem}.txt"]

    def _look_at_picture(self, name: str) -> None:
        picture = io.BytesIO()
        Image.frombytes("L", (32, 32), self._random.randbytes(32 * 32)).save(picture, "PNG")
        file = self._save(name, picture.getvalue())
        self._ask("GET", f"/api/v1/files/{file}/thumbnail", None, self._token())

    def _abandon_upload(self, number: int) -> None:
        data = self._random.randbytes(32 * KIB)
        file = {"file_name": f"{number}.bin", "file_size": len(data)}
        upload = self._api(
            "POST", "/files/upload/initiate", file | {"parent_folder_id": self._top_id}
        )
        self._api("PUT", f"/files/upload/{upload['upload_id']}/0", data)

    def _lock(self, name: str) -> None:
        exclusive = "<lockscope><exclusive/></lockscope><locktype><write/></locktype>"
        body = f'<lockinfo xmlns="DAV:">{exclusive}</lockinfo>'.encode()
        self._ask("LOCK", f"/dav/papers/{name}", body, self._token())

    def _find(self, word: str, count: int) -> None:
        def is_found() -> bool:
            return len(self._api("GET", f"/search?q=%22{word}%22")["files"]) == count

        wait_until(f"a search for {word}", is_found)

    def _in_days(self, days: int) -> str:
        time = datetime.fromtimestamp(self._cluster.clock.now_s() + days * DAY_S, UTC)
        return time.strftime("%Y-%m-%dT%H:%M:%SZ")

    def _token(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self._login['token']}"}

    def _api(self, method: str, path: str, body: dict[str, Any] | bytes | None = None) -> Any:
        sent = json.dumps(body).encode() if isinstance(body, dict) else body
        _, received = self._ask(method, f"/api/v1{path}", sent, self._token())
        return json.loads(received) if received else None

    def _ask(
        self, method: str, target: str, body: bytes | None, headers: dict[str, str]
    ) -> tuple[HTTPResponse, bytes]:
        with closing(HTTPConnection(self._address, timeout=120)) as connection:
            connection.request(method, target, body, headers)
            answer = connection.getresponse()
            received = answer.read()
        if answer.status >= 400:
            raise Failed(f"{method} {target}: {answer.status} {received[:300]!r}")
        return answer, received

    def remove_all(self) -> None:
        self._api("DELETE", f"/content/{self.top}")
        self._forget()


KINDS = Programs, Objects, People
