"""Ids, tokens, loans and links give nothing beyond their purpose, in any call of the table.

Ann has secrets in her home, and lends one folder of it. The others send every request with her
ids. A call with a new kind of segment or body needs a line in `requests`.
"""

import re
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

from dfs.client.feed import Follower
from dfs.gateway.web.call import API, Route
from dfs.gateway.web.routes import ROUTES
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Answer, Site, User, on_site
from tests.support.web_shares import share

Ids = dict[str, str]
Asked = tuple[str, str, Any]

UUID = "00000000-0000-0000-0000-{:012}"
NOTHING = {
    "file": "999999991",
    "folder": "999999992",
    "path": "/ann/none/none",
    "kept_id": "999999992-1-eA",
    "upload_id": f"{ANN.uid}-{'0' * 32}",
    "share_id": "0" * 16,
    "uuid": UUID.format(1),
    "token_id": "0" * 16,
    "session_id": "0" * 16,
}
CLOSED = [route for route in ROUTES if not route.is_open]
# Calls that change only what is the caller's.
OWN = ("/tokens?", "/trash?", "/notices/seen?", "/favourite?")


async def fill(site: Site, ann: User, name: str) -> Ids:
    """Make a folder with one thing of each kind that has an id."""
    folder, path = await site.folder(ANN, f"/ann/{name}", 0o777), f"/ann/{name}/{name}.md"
    await site.put(ANN, path, f"{name} before".encode(), 0o666)
    file = (await ann.good("PUT", f"content{path}", f"{name} now".encode()))["file_id"]
    version = (await ann.good("GET", f"files/{file}/versions"))["versions"][0]
    new = {"file_name": f"{name}.new", "file_size": 1, "parent_folder_id": folder}
    uuid = UUID.format(folder)
    await ann.good("PUT", f"jobs/{uuid}", {"do": "zip", "files": [file]})
    await ann.gateway.parts.sessions.begin(ANN.uid, name, "", is_half=False)
    return {
        "token_id": (await ann.good("POST", "tokens", {"name": name}))["token_id"],
        "session_id": (await ann.good("GET", "sessions"))["sessions"][0]["session_id"],
        "file": file,
        "folder": folder,
        "path": path,
        "kept_id": version["kept_id"],
        "upload_id": (await ann.good("POST", "files/upload/initiate", new))["upload_id"],
        "share_id": (await share(ann, file, link=True))["share_id"],
        "uuid": uuid,
    }


def requests(route: Route, ids: Ids, own: Ids) -> Iterator[Asked]:
    """Requests of a route that name one of `ids`. `own` has a file and a folder of the asker."""
    file, folder = ids["file"], ids["folder"]
    bodies: dict[str, Any] = {
        "FileChange": {"file_name": "x", "modified_at": "2020-01-01T00:00:00Z"},
        "NewFolder": {"file_name": "x"},
        "NewShares": {"link": True},
        "NewUpload": {"file_name": "x", "file_size": 1, "parent_folder_id": folder},
        "NewToken": {"name": "x", "folder_id": folder},
        "Restore": {"to": own["folder"]},
        "bytes": b"x",
    }
    kind = getattr(route.body, "__name__", "")
    if kind == "Order":
        yield from orders(ids, own)
        return
    if kind == "FileChange":
        yield "PATCH", f"files/{own['file']}", {"parent_folder_id": folder}
        yield "PATCH", f"files/{file}", {"parent_folder_id": own["folder"]}
    for id in (file, folder):
        values = ids | {"file_id": id, "under": id, "ids": id, "parent_folder_id": id}
        values |= {"path*": ids["path"][1:], "index": "0", "file_name": "x"}
        names = re.findall(r"\{(.*?)\}", route.path)
        target = route.path.format_map({name: values.get(name, "0") for name in names})
        query = [f"{name}={values[name]}" for name in route.query if name in values]
        if query or kind in ("NewUpload", "NewToken") or values.keys() & names:
            yield route.method, f"{target}?{'&'.join(query)}", bodies.get(kind, b"")


def orders(ids: Ids, own: Ids) -> Iterator[Asked]:
    for do in ("copy", "move", "delete", "zip", "size", "restore"):
        files = [ids["kept_id"]] if do == "restore" else [ids["file"], ids["folder"]]
        yield "PUT", "jobs/NEW", {"do": do, "files": files, "to": own["folder"]}
    for do in ("copy", "move"):
        yield "PUT", "jobs/NEW", {"do": do, "files": [own["file"]], "to": ids["folder"]}


def all_requests(ids: Ids, own: Ids) -> list[Asked]:
    return [one for route in CLOSED for one in requests(route, ids, own)]


def gist(answer: Answer) -> object:
    """An answer without the ids that it repeats."""
    if b'"failed":' not in answer.data:
        return answer.status, answer.data
    job = answer.json
    return [(one["code"], one["file_name"]) for one in job["failed"]], job["results"], job["bytes"]


async def tree(site: Site, top: bytes) -> dict[bytes, object]:
    found = [one async for one in Follower(site.mount).begin() if one.path.startswith(top)]
    return {one.path: (one.inode, one.attributes and one.attributes.ctime_ns) for one in found}


def test_the_ids_of_others_are_answered_like_those_of_nothing(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, numbers = await site.user(ANN), count(10**9)
        secret, lent = await fill(site, ann, "secret"), await fill(site, ann, "lent")
        await share(ann, lent["folder"], users=["bob"])
        await share(ann, lent["folder"], users=["guest"], permission="edit")
        bob, eve, guest = [await site.user(one, 1) for one in (BOB, EVE, GUEST)]
        narrow = await site.user(ANN, 1, directory=int(lent["folder"]))
        bobs = {"folder": await site.folder(BOB, "/bob/d"), "file": await site.put(BOB, "/bob/f")}
        eves = {"folder": await site.folder(EVE, "/eve/d"), "file": await site.put(EVE, "/eve/f")}

        async def send(user: User, asked: Asked) -> Answer:
            target = asked[1].replace("NEW", UUID.format(next(numbers)))
            return await user.ask(asked[0], target, asked[2])

        before = await tree(site, b"/ann")
        for user, own in ((eve, eves), (bob, bobs), (guest, lent), (narrow, lent)):
            pairs = zip(all_requests(secret, own), all_requests(NOTHING, own), strict=True)
            for real, unreal in pairs:
                answer = await send(user, real)
                assert gist(answer) == gist(await send(user, unreal)), real
                assert answer.status < 500, real
            above = f"files/{own['file']}/ancestors"
            for target in (
                "recent",
                "favourites",
                "teams",
                "me",
                "shares",
                "trash",
                "tokens",
                "sessions",
                "search?q=e",
                above,
            ):
                assert b"secret" not in (await user.ask("GET", target)).data, target

        reader = await site.user(ANN, 1, scope="read")
        for user, own in ((bob, bobs), (reader, secret)):  # they may look, and no more
            for asked in all_requests(lent, own):
                answer = await send(user, asked)
                assert answer.status < 500, asked
                is_own = "jobs/" in asked[1] or (user is bob and asked[1].endswith(OWN))
                assert asked[0] == "GET" or is_own or answer.status >= 400, asked
                assert user is reader or b"lent before" not in answer.data, asked
        assert await tree(site, b"/ann") == before
        assert len((await ann.good("GET", "shares"))["given"]) == 4

        for asked in all_requests(secret, lent):  # the requests are right: Ann's find something
            if asked[0] == "GET" and "/jobs/" not in asked[1]:
                assert (await send(ann, asked)).status != 404, asked

    on_site(tmp_path, work)


def test_every_closed_call_needs_a_login_that_counts(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, parts = await site.user(ANN), site.gateways[0].parts
        link = (await share(ann, await site.folder(ANN, "/ann/d"), link=True))["url"][-32:]
        half = await parts.sessions.begin(ANN.uid, "", "", is_half=True)
        whole = await parts.sessions.begin(ANN.uid, "", "", is_half=False)
        ended, disabled = await site.user(ANN, expires_ns=1), await site.user(EVE)
        await parts.accounts.set(EVE.uid, enabled=False)
        for route in CLOSED:
            target = re.sub(r"\{.*?\}", "1", route.path)
            for headers in (
                {},
                ended.headers,
                disabled.headers,
                {"authorization": f"Bearer {link}"},
                {"authorization": f"Bearer {whole}"},
                {"cookie": f"__Host-dfs={ann.headers['authorization'].split()[1]}"},
                {"cookie": f"__Host-dfs={half}", "sec-fetch-site": "same-origin"},
                {"cookie": f"__Host-dfs={whole}", "sec-fetch-site": "cross-site"},
            ):
                answer = await User(site.gateways[1], headers).ask(route.method, target)
                assert answer.status in (401, 403), (route.path, headers)
        assert await site.stranger().good("GET", "me", cookie=f"__Host-dfs={whole}")
        for route in ROUTES:  # the account's pages are for browsers, and take no token
            if route.path.startswith("/account"):
                answer = await ann.ask(route.method, route.path, sec_fetch_site="same-origin")
                assert answer.headers["Location"].startswith("/login"), route.path
        open_calls = [one.path for one in ROUTES if one.is_open and one.path.startswith(API)]
        assert open_calls in ([], [f"{API}/openapi.json"])

    on_site(tmp_path, work)
