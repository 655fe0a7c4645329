"""The declarations of the gateways' routes, each with its probe."""

import io
import re
import uuid
import zipfile
from dataclasses import replace
from typing import Any
from urllib.parse import urlencode

from tests.reach.commands import (
    give_to_new_account,
    is_bobs,
    new_class,
    quota_use,
    remove_files_audited,
)
from tests.reach.declarations import (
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
from tests.reach.site import HOME, PASSWORD, PATIENCE_S, Answer, Part, Tree
from tests.waiting import until

TABLE = Table()
declare, shallow = TABLE.declare, TABLE.shallow


def shallow_route(
    route: str,
    status: int,
    query: str = "",
    body: Any = None,
    *,
    only_reads: bool = True,
    **headers: str,
) -> None:
    """Declare a route whose `{file_id}` or `{path*}` is the top. The query may use `t`."""
    method, pattern = route.split()

    def call(t: Tree) -> Answer:
        path = t.name if pattern.startswith("/dav") else t.top.lstrip("/")
        target = pattern.replace("{path*}", path).format(file_id=t.id, file_name="below", id=1)
        return t.http(method, f"{target}?{query.format(t=t)}", body, **headers)

    shallow(route, status, call, only_reads=only_reads)


# -- REST: about the folder itself, or its entries

AT_TOP = "path={t.top}"
shallow_route("GET files", 200, AT_TOP)
shallow_route("GET files/{file_id}", 200)
shallow_route("GET files/{file_id}/ancestors", 200)
shallow_route("GET files/{file_id}/children", 200)
shallow_route("GET files/{file_id}/keep", 200)
shallow_route("GET files/{file_id}/versions", 200)
shallow_route("GET files/{file_id}/comments", 200)
shallow_route("POST files/{file_id}/comments", 201, body={"text": "a comment"})
shallow_route("DELETE files/{file_id}/comments/{id}", 404)
shallow_route("PUT files/{file_id}/favourite", 204)
shallow_route("DELETE files/{file_id}/favourite", 204)
shallow_route("GET marks", 200, "ids={t.id}")
shallow_route("GET shares", 200, "file_id={t.id}")
shallow_route("GET /metadata", 200, AT_TOP)
shallow_route("GET posix/stat", 200, AT_TOP)
shallow_route("GET posix/list", 200, AT_TOP)
shallow_route("GET posix/versions", 200, AT_TOP)
shallow_route("GET posix/xattrs", 200, AT_TOP)
shallow_route("PUT posix/xattr", 204, AT_TOP + "&name=user.note", b"a note")
shallow_route("GET posix/xattr", 404, AT_TOP + "&name=user.missing")
shallow_route("DELETE posix/xattr", 404, AT_TOP + "&name=user.missing")

# -- REST: these need a file, a free name or an empty folder

shallow_route("POST files/{file_id}/children", 409, body={"file_name": "below"})
shallow_route("PUT files/{file_id}/children/{file_name}", 409, "on_conflict=replace", b"new")
shallow_route("PUT files/{file_id}/content", 409, body=b"new")
shallow_route("PUT content/{path*}", 409, body=b"new")
shallow_route(
    "POST /upload", 409, "parent_folder_id={t.id}&file_name=below&on_conflict=replace", b"new"
)
shallow_route("GET files/{file_id}/thumbnail", 415)
shallow_route("GET files/{file_id}/markdown", 415)
shallow_route("GET files/{file_id}/document", 415)
shallow_route("POST files/{file_id}/edit", 409)
shallow_route("GET posix/writable", 409, AT_TOP)
shallow_route("POST posix/mkdir", 409, AT_TOP)
shallow_route("POST posix/unlink", 409, AT_TOP)
shallow_route("POST posix/rmdir", 409, AT_TOP)
shallow(
    "POST files/upload/initiate",
    409,
    lambda t: t.http(
        "POST",
        "files/upload/initiate",
        {"file_name": "below", "file_size": 1, "parent_folder_id": t.id},
    ),
)


# -- REST: whole trees


def zipped(t: Tree, target: str) -> Reached:
    """The archive's note counts as a part of the answer."""
    archive = zipfile.ZipFile(io.BytesIO(t.http("GET", target).good().data))
    files = {name: archive.read(name) for name in archive.namelist()}
    t.answer = replace(t.answer, text=files.get("left out.txt", b"").decode())
    return lambda part: files.get(f"{t.name}/{part.key}") == part.data


def job(t: Tree, do: str, *files: str, **order: Any) -> Any:
    """Return the job's last state. A failed file makes the answer a failure."""
    at = f"jobs/{uuid.uuid4()}"
    t.http("PUT", at, {"do": do, "files": files or [t.id], **order}).good()
    until(lambda: t.http("GET", at).json["state"] != "running", PATIENCE_S)
    t.answer = replace(t.answer, has_failed=bool(t.answer.json["failed"]))
    return t.answer.json


@declare("GET files/{file_id}/download", only_reads=True)
def _(t: Tree) -> Reached:
    return zipped(t, f"files/{t.id}/download")


@declare("GET content/{path*}", only_reads=True)
def _(t: Tree) -> Reached:
    return zipped(t, f"content{t.top}")


@declare("GET /download", only_reads=True)
def _(t: Tree) -> Reached:
    return zipped(t, f"/download?path={t.top}")


@declare("PUT jobs/{uuid}: zip", only_reads=True, also=("GET jobs/{uuid}/download",))
def _(t: Tree) -> Reached:
    return zipped(t, job(t, "zip")["download_url"])


@declare("GET files/{file_id}/size", only_reads=True)
def _(t: Tree) -> Reached:
    return counted(t.http("GET", f"files/{t.id}/size").json["bytes"])


@declare("PUT jobs/{uuid}: size", only_reads=True)
def _(t: Tree) -> Reached:
    return counted(job(t, "size")["bytes"])


@declare("GET search", encrypted=SKIPS, only_reads=True)
def _(t: Tree) -> Reached:
    until_indexed(t)
    return listed(t.http("GET", f"search?q=file&under={t.id}"))


@declare("GET find", encrypted=SKIPS, only_reads=True)
def _(t: Tree) -> Reached:
    until_indexed(t)
    return listed(t.http("GET", f"find?min_size=1&under={t.id}"))


@declare("GET posix/find", encrypted=SKIPS, only_reads=True)
def _(t: Tree) -> Reached:
    until_indexed(t)
    return listed(t.http("GET", f"posix/find?min_size=1&path={t.top}"))


@declare("GET sync/delta")
def _(t: Tree) -> Reached:
    cursor = t.http("GET", f"sync/delta?under={t.id}").good().json["next_cursor"]
    overwrite_files(t)
    page, names = {"next_cursor": cursor, "has_more": True}, []
    while page["has_more"]:
        query = urlencode({"under": t.id, "cursor": page["next_cursor"]})
        page = t.http("GET", f"sync/delta?{query}").json
        names += [change["file_name"] for change in page["changes"]]
    return lambda part: part.file_name in names


@declare("PATCH files/{file_id}")
def _(t: Tree) -> Reached:
    t.http("PATCH", f"files/{t.id}", {"parent_folder_id": t.id_beside})
    return moved(t)


@declare("POST posix/rename")
def _(t: Tree) -> Reached:
    t.http("POST", f"posix/rename?path={t.top}&to={t.beside}/{t.name}")
    return moved(t)


@declare("PUT jobs/{uuid}: move")
def _(t: Tree) -> Reached:
    job(t, "move", to=t.id_beside)
    return moved(t)


@declare("PUT jobs/{uuid}: move into a volume", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.site.dfs("volume", "create", t.beside).good()
    job(t, "move", to=t.id_beside)
    return moved(t)


@declare("POST posix/copy")
def _(t: Tree) -> Reached:
    t.http("POST", f"posix/copy?path={t.top}&to={t.beside}/{t.name}")
    return copied(t)


@declare("PUT jobs/{uuid}: copy")
def _(t: Tree) -> Reached:
    job(t, "copy", to=t.id_beside)
    return copied(t)


@declare("DELETE files/{file_id}", usual=True, junction=REFUSES)
def _(t: Tree) -> Reached:
    t.http("DELETE", f"files/{t.id}")
    return removed


@declare("DELETE content/{path*}", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.http("DELETE", f"content{t.top}")
    return removed


@declare("PUT jobs/{uuid}: delete", junction=REFUSES)
def _(t: Tree) -> Reached:
    job(t, "delete")
    return removed


@declare("PUT jobs/{uuid}: rewind")
def _(t: Tree) -> Reached:
    snapshot = take_snapshot(t)
    overwrite_files(t)
    job(t, "rewind", rewind={"snapshot": snapshot})
    return is_back


@declare("GET files/{file_id}/activity")
def _(t: Tree) -> Reached:
    take_snapshot(t)
    overwrite_files(t)
    return listed(t.http("GET", f"files/{t.id}/activity"))


@declare("GET trash")
def _(t: Tree) -> Reached:
    remove_files(t)
    return listed(t.http("GET", f"trash?under={t.id}"))


@declare("DELETE trash")
def _(t: Tree) -> Reached:
    remove_files(t)
    t.http("DELETE", f"trash?under={t.id}")
    return lambda part: not is_in_trash(part)


@declare("POST kept/{kept_id}/restore", junction=REFUSES)
def _(t: Tree) -> Reached:
    deleted = t.http("DELETE", f"files/{t.id}")
    if deleted.has_failed:
        return removed
    t.http("POST", f"kept/{deleted.json['kept_id']}/restore")
    return is_back


@declare("DELETE kept/{kept_id}", junction=REFUSES)
def _(t: Tree) -> Reached:
    deleted = t.http("DELETE", f"files/{t.id}")
    if deleted.has_failed:
        return removed
    assert all(map(is_kept, t.parts))
    t.http("DELETE", f"kept/{deleted.json['kept_id']}")
    return lambda part: not is_kept(part)


def is_kept(part: Part) -> bool:
    return listed(part.tree.site.dfs("trash", "list", part.folder))(part)


# -- shares, tokens and links


def readable_with(t: Tree, **headers: str) -> Reached:
    def is_readable(part: Part) -> bool:
        target = f"files/{part.file.stat().st_ino}/download"
        return t.site.http("GET", target, **headers).data == part.data

    return is_readable


@declare("POST files/{file_id}/share")
def _(t: Tree) -> Reached:
    bob_reads = readable_with(t, **t.site.bobs_browser)
    assert not any(map(bob_reads, t.parts))
    t.http("POST", f"files/{t.id}/share", {"users": ["bob"]})
    return bob_reads


@declare("DELETE shares/{share_id}")
def _(t: Tree) -> Reached:
    made = t.site.http("POST", f"files/{t.id}/share", {"users": ["bob"]}).good()
    bob_reads = readable_with(t, **t.site.bobs_browser)
    assert all(map(bob_reads, t.parts))
    t.http("DELETE", f"shares/{made.json['shares'][0]['share_id']}")
    return lambda part: not bob_reads(part)


@declare("POST /account/tokens", only_reads=True)
def _(t: Tree) -> Reached:
    form = {"name": "limited", "scope": "read", "folder": t.top, "proof": PASSWORD}
    (token,) = re.findall(r"dfs_[\w-]+", t.http("POST", "/account/tokens", urlencode(form)).text)[
        :1
    ]
    return readable_with(t, Authorization=f"Bearer {token}", Cookie="")


@declare("POST tokens", only_reads=True)
def _(t: Tree) -> Reached:
    token = t.http("POST", "tokens", {"name": "limited", "folder_id": t.id}).good().json["token"]
    return readable_with(t, Authorization=f"Bearer {token}", Cookie="")


def new_link(t: Tree, **terms: str) -> str:
    made = t.site.http("POST", f"files/{t.id}/share", {"link": True, **terms}).good()
    return "/s/" + made.text.partition("/s/")[2].partition('"')[0]


@declare("GET /s/{token}", encrypted=NAMES, only_reads=True)
def _(t: Tree) -> Reached:
    return zipped(t, f"{new_link(t)}?download")


@declare("GET /s/{token}/{path*}", encrypted=NAMES, only_reads=True)
def _(t: Tree) -> Reached:
    link = new_link(t)
    t.http("GET", f"{link}/below")
    return lambda part: t.site.http("GET", f"{link}/{part.key}?download").data == part.data


shallow(
    "PUT /s/{token}/{path*}",
    201,
    lambda t: t.http("PUT", f"{new_link(t, permission='upload')}/below", b"new"),
    only_reads=False,
)

# -- WebDAV

shallow_route("OPTIONS /dav/{path*}", 200)
shallow_route("PROPFIND /dav/{path*}", 207, Depth="1")
shallow_route("PUT /dav/{path*}", 405, body=b"new")
shallow_route("MKCOL /dav/{path*}", 405)
shallow_route("GET /dav/{path*}", 200)
shallow_route(
    "PROPPATCH /dav/{path*}",
    207,
    body='<propertyupdate xmlns="DAV:"><set><prop><a xmlns="x:"/></prop></set></propertyupdate>',
)


def dav(t: Tree, method: str) -> None:
    to = f"/dav{t.beside.removeprefix(HOME)}/{t.name}"
    t.http(method, f"/dav/{t.name}", Destination=to)


@declare("COPY /dav/{path*}")
def _(t: Tree) -> Reached:
    dav(t, "COPY")
    return copied(t)


@declare("MOVE /dav/{path*}")
def _(t: Tree) -> Reached:
    dav(t, "MOVE")
    return moved(t)


@declare("DELETE /dav/{path*}", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.http("DELETE", f"/dav/{t.name}")
    return removed


LOCK = '<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope></lockinfo>'


def is_locked(part: Part) -> bool:
    return part.tree.site.http("PUT", f"/dav/{part.tree.name}/{part.key}", b"new").code == 423


@declare("LOCK /dav/{path*}")
def _(t: Tree) -> Reached:
    t.http("LOCK", f"/dav/{t.name}", LOCK)
    return is_locked


@declare("UNLOCK /dav/{path*}")
def _(t: Tree) -> Reached:
    lock = t.site.http("LOCK", f"/dav/{t.name}", LOCK).good()
    token = lock.text.partition("locktoken><D:href>")[2].partition("<")[0]
    t.http("UNLOCK", f"/dav/{t.name}", **{"Lock-Token": f"<{token}>"})
    return lambda part: not is_locked(part)


# -- the administrators' pages


def post(t: Tree, page: str, do: str, **fields: str) -> Answer:
    return t.http("POST", page, urlencode({"do": do, "proof": PASSWORD, "sure": "1", **fields}))


shallow_route("GET /admin/access", 200, "who=bob&action=read&" + AT_TOP)
shallow(
    "POST /admin/classes give",
    303,
    lambda t: post(
        t, "/admin/classes", "give", path=t.top, **{"class": new_class(t, "--after", "1d")}
    ),
    only_reads=False,
)


@declare("GET /admin/audit")
def _(t: Tree) -> Reached:
    remove_files_audited(t)
    return listed(t.http("GET", f"/admin/audit?action=delete&path={t.top}"))


@declare("GET /admin/audit.csv")
def _(t: Tree) -> Reached:
    remove_files_audited(t)
    return listed(t.http("GET", f"/admin/audit.csv?action=delete&path={t.top}"))


@declare("POST /admin/people/{name} quota", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.site.dfs("user", "create", f"user-{t.name}", "--home", t.top).good()
    post(t, f"/admin/people/user-{t.name}", "quota", quota="1G")
    return counted(quota_use(t, t.top))


@declare("POST /admin/teams quota", junction=REFUSES)
def _(t: Tree) -> Reached:
    t.site.dfs("user", "folder", t.top, "--group", "team").good()
    post(t, "/admin/teams", "quota", inode=t.id, quota="1G")
    return counted(quota_use(t, t.top))


@declare("POST /admin/people/{name} hand-over")
def _(t: Tree) -> Reached:
    post(t, f"/admin/people/{give_to_new_account(t)}", "hand-over", to="bob")
    t.top = f"{HOME}/Files of owner-of-{t.name}"
    return is_bobs


# -- S3, where the top is a bucket


def as_bucket(t: Tree) -> dict[str, str]:
    t.site.dfs("s3", "bucket", "add", t.top).good()
    return {"Bucket": t.name}


@declare("S3 ListObjects")
def _(t: Tree) -> Reached:
    return listed(t.s3("list_objects", **as_bucket(t)))


@declare("S3 ListObjects: V2")
def _(t: Tree) -> Reached:
    return listed(t.s3("list_objects_v2", Prefix="below/", **as_bucket(t)))


@declare("S3 ListObjectVersions")
def _(t: Tree) -> Reached:
    bucket = as_bucket(t)
    t.site.s3(
        "put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"}, **bucket
    ).good()
    for part in t.parts:
        t.site.s3("delete_object", Key=part.key, **bucket).good()
    keys = [one["Key"] for one in t.s3("list_object_versions", **bucket).json["Versions"]]
    return lambda part: part.key in keys


@declare("S3 ListMultipartUploads")
def _(t: Tree) -> Reached:
    bucket = as_bucket(t)
    for part in t.parts:
        t.site.s3("create_multipart_upload", Key=part.key, **bucket).good()
    return listed(t.s3("list_multipart_uploads", **bucket))


shallow("S3 DeleteBucket", 204, lambda t: t.s3("delete_bucket", **as_bucket(t)), only_reads=False)
shallow(
    "S3 DeleteObjects",
    200,
    lambda t: t.s3("delete_objects", Delete={"Objects": [{"Key": "below/"}]}, **as_bucket(t)),
    only_reads=False,
)
shallow(
    "S3 DeleteObject",
    204,
    lambda t: t.s3("delete_object", Key="below/", **as_bucket(t)),
    only_reads=False,
)
