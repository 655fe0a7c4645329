"""Changing shares, comments, links that take uploads, notices, mail, and emptying the trash."""

import re
from collections.abc import Iterator
from email import message_from_bytes, policy
from pathlib import Path

import pytest
from aiosmtpd.controller import Controller

from dfs.gateway.accounts.mail import MailSender
from dfs.gateway.accounts.outbox import MailServer
from dfs.gateway.web.gateway import Gateway
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support.endpoints import free_port
from tests.support.short_waits import advance_wall_time

OURS = {"sec_fetch_site": "same-origin"}


async def share(user: User, id: str, **how: object) -> dict:
    return (await user.good("POST", f"files/{id}/share", how))["shares"][0]


def path_of(link: dict) -> str:
    return link["url"].removeprefix("http://localhost")


def test_a_share_is_changed_and_its_link_copied_again(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, anybody = await site.user(ANN), await site.user(BOB, 1), site.stranger(1)
        folder = await site.folder(ANN, "/ann/d")
        link, given = await share(ann, folder, link=True), await share(ann, folder, users=["bob"])
        assert (await ann.good("GET", "shares"))["given"][0]["url"] == link["url"]
        other_token = await site.user(ANN)
        assert (await other_token.good("GET", "shares"))["given"][0]["url"] is None
        assert path_of(link)[3:] not in repr(await site.gateways[0].parts.shares.all())
        at = f"shares/{given['share_id']}"
        assert (await bob.ask("PATCH", at, {"permission": "edit"})).status == 404
        assert (await other_token.ask("PATCH", at, {"permission": "edit"})).status == 403
        assert (await bob.ask("PUT", f"files/{folder}/children/a")).status == 403
        await ann.good("PATCH", at, {"permission": "edit"})
        await bob.good("PUT", f"files/{folder}/children/a")

        at = f"shares/{link['share_id']}"
        assert (await ann.ask("PATCH", at, {"permission": "edit"})).status == 400
        await ann.good("PATCH", at, {"password": "sesame", "expires_at": "2200-01-01T00:00:00Z"})
        assert b"has a password" in (await anybody.ask("GET", path_of(link))).data
        changed = await ann.good("PATCH", at, {"password": None})
        assert (changed["url"], changed["expires_at"]) == (link["url"], "2200-01-01T00:00:00Z")
        assert b"Download as zip" in (await anybody.ask("GET", path_of(link))).data

    on_site(tmp_path, work)


def test_comments_need_their_permission_and_follow_the_file(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, eve = await site.user(ANN), await site.user(BOB, 1), await site.user(EVE, 1)
        home = (await site.mount.lookup(site.mount.root_inode, b"ann")).inode
        file = await site.put(ANN, "/ann/a.txt", b"one")
        await share(ann, file, users=["bob"], permission="comment")
        await share(ann, file, users=["eve"])
        at = f"files/{file}/comments"
        assert [
            (await eve.ask(method, at, {"text": "x"})).status for method in ("GET", "POST")
        ] == [403] * 2
        assert (await bob.ask("PUT", f"files/{file}/content", b"two")).status == 403
        await bob.good("POST", at, {"text": "<b>Why</b>?"})
        answer = await ann.good("POST", at, {"text": "Because."})
        assert (await bob.ask("DELETE", f"{at}/{answer['comment_id']}")).status == 403
        titles = [one["title"] for one in (await bob.good("POST", "notices/seen"))["notices"]]
        assert titles == ["ann commented on “a.txt”", "ann shared “a.txt” with you"]
        assert not any(one["is_new"] for one in (await bob.good("GET", "notices"))["notices"])
        assert len((await eve.good("GET", "notices"))["notices"]) == 1

        async def texts(path: str) -> list[str]:
            id = (await ann.good("GET", f"files?path={path}"))["file_id"]
            return [
                one["text"] for one in (await ann.good("GET", f"files/{id}/comments"))["comments"]
            ]

        await site.put(ANN, "/ann/a.tmp", b"two")  # as an editor on a mount saves
        await site.mount.perform(Rename(home, b"a.tmp", home, b"a.txt", 0, ROOT))
        assert await texts("/ann/a.txt") == ["<b>Why</b>?", "Because."]
        await site.mount.perform(Rename(home, b"a.txt", home, b"b.txt", 0, ROOT))
        assert len(await texts("/ann/b.txt")) == 2
        await site.put(ANN, "/ann/a.txt", b"another file")
        assert await texts("/ann/a.txt") == []

        await ann.good("DELETE", "content/ann/b.txt")
        comments = site.gateways[0].parts.comments
        await comments.tidy()
        assert len(await comments.threads.names()) == 1  # it may come back
        await ann.good("DELETE", "trash")
        await site.scene.clock.sleep(30)
        await comments.tidy()
        await advance_wall_time(site.scene.clock, 61)  # it might have been the middle of a save
        await comments.tidy()
        assert await comments.threads.names() == []

    on_site(tmp_path, work)


def test_a_link_takes_uploads_within_its_limits_and_shows_nothing(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, strangers = await site.user(ANN), [site.stranger(0), site.stranger(1)]
        folder = await site.folder(ANN, "/ann/inbox")
        await site.put(ANN, "/ann/inbox/offer.txt", b"the other offer")
        limits = {"max_files": 3, "max_bytes": 100}
        link = await share(ann, folder, permission="upload", link=limits)
        url = path_of(link)
        for more in ("", "?download", "?inline", "/offer.txt?download", "/offer.txt?size=9"):
            assert b"offer" not in (await strangers[0].ask("GET", url + more)).data
        taken = await strangers[0].ask("PUT", f"{url}/offer.txt", b"mine", if_none_match="*")
        free = await strangers[1].ask("PUT", f"{url}/new.txt", b"mine")
        assert taken == free
        for name, data, status in (
            (".profile", b"", 400),
            ("a/b", b"", 400),
            ("big", b"x" * 93, 413),
            ("c", b"", 201),
            ("d", b"", 413),
        ):
            assert (await strangers[1].ask("PUT", f"{url}/{name}", data)).status == status, name
        files = (await ann.good("GET", f"files/{folder}/children"))["files"]
        assert {one["file_name"]: one["size"] for one in files} == {
            "c": 0,
            "new.txt": 4,
            "offer (2).txt": 4,
            "offer.txt": 15,
        }
        [notice] = (await ann.good("GET", "notices"))["notices"]
        assert notice["title"] == "3 files were uploaded to “inbox” through your link"
        await ann.good(
            "PATCH", f"shares/{link['share_id']}", {"max_files": 4, "password": "sesame"}
        )
        assert (await strangers[0].ask("PUT", f"{url}/d")).status == 403
        viewing = await share(ann, folder, link=True)
        assert (await strangers[0].ask("PUT", f"{path_of(viewing)}/e")).status == 405

    on_site(tmp_path, work)


def test_the_trash_is_emptied_by_its_owner_and_not_through_a_share(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, guest = await site.user(ANN), await site.user(GUEST, 1)
        folder = await site.folder(ANN, "/ann/d")
        await share(ann, folder, users=["guest"], permission="edit")
        await site.folder(ANN, "/ann/d/tree")
        for path in ("a", "a", "b", "stays", "stays", "tree/c"):
            await ann.good("PUT", f"content/ann/d/{path}", path.encode())
        kept = [
            (await ann.good("DELETE", f"content/ann/d/{name}"))["kept_id"]
            for name in ("a", "b", "tree")
        ]
        assert (await guest.ask("DELETE", f"kept/{kept[0]}")).status == 403
        assert (await guest.ask("DELETE", f"trash?under={folder}")).status == 403
        await ann.good("DELETE", f"kept/{kept[0]}")
        again = await ann.good("PUT", "content/ann/d/a")
        assert await ann.good("GET", f"files/{again['file_id']}/versions") == {"versions": []}
        assert len((await ann.good("GET", "trash"))["kept"]) == 2
        assert await ann.good("DELETE", "trash") == {"purged": 2, "refused": 0, "complete": True}
        assert (await ann.good("GET", "trash"))["kept"] == []
        stays = await ann.good("GET", "files?path=/ann/d/stays")
        assert len((await ann.good("GET", f"files/{stays['file_id']}/versions"))["versions"]) == 1
        assert await ann.good("GET", f"files/{folder}/size") == {
            "files": 2,
            "bytes": 5,
            "complete": True,
        }

    on_site(tmp_path, work)


def test_a_gateway_runs_below_a_path_and_answers_browsers_with_pages(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        client = site.gateways[0].parts.client
        gateway = Gateway(client.shared.env, client, url="https://example.org/files")
        ann, anybody = User(gateway, (await site.user(ANN)).headers), User(gateway, {})
        assert (await anybody.ask("GET", "/files")).headers["Location"] == "/files/login"
        link = await ann.good(
            "POST", f"/files/api/v1/files/{await site.folder(ANN, '/ann/d')}/share", {"link": True}
        )
        url = link["shares"][0]["url"].removeprefix("https://example.org")
        for user, path, status in (
            (ann, "/files/", 200),
            (anybody, "/files/login", 200),
            (anybody, url, 200),
            (anybody, "/files/nothing", 404),
        ):
            page = await user.ask("GET", path, accept="text/html")
            addresses = re.findall(rb'(?:href|src|action)="(/[^"]*)', page.data)
            assert page.status == status
            assert addresses
            assert all(one.startswith(b"/files/") for one in addresses), addresses
        assert (await anybody.ask("GET", "/files/nothing")).json["code"] == "not_found"
        assert (
            b"<D:href>/files/dav/d/<" in (await ann.ask("PROPFIND", "/files/dav", depth="1")).data
        )

    on_site(tmp_path, work)


class Mailbox(list):
    async def handle_DATA(self, _server, _session, envelope) -> str:
        self.append(message_from_bytes(envelope.content, policy=policy.default))
        return "250 OK"


@pytest.fixture
def smtp() -> Iterator[tuple[Mailbox, int]]:
    server = Controller(mailbox := Mailbox(), "127.0.0.1", free_port())
    server.start()
    yield mailbox, server.port
    server.stop()


def test_notices_and_new_passwords_come_by_mail(tmp_path: Path, smtp, expected_logs) -> None:
    mailbox, port = smtp
    expected_logs("mail to bob waits")

    async def work(site: Site) -> None:
        parts, ann, clock = site.gateways[1].parts, await site.user(ANN), site.scene.clock
        sender, settings = (
            MailSender(parts.env, parts.client, parts.accounts, parts.notices),
            parts.notices.outbox.settings,
        )

        async def use(scheme: str) -> None:
            server = MailServer(
                f"{scheme}://127.0.0.1:{port}", "dfs@example.org", "https://files.example.org"
            )
            await settings.put("mail", lambda _: server)

        await parts.accounts.set(BOB.uid, email="bob@example.org", password="a hash")
        await use("smtp")  # the server has no STARTTLS
        file = await site.put(ANN, "/ann/a\r\nBcc: eve@example.org")
        await share(ann, file, users=["bob"], message="Please\nread")
        await sender.send_due()
        assert not mailbox
        await use("smtp+plain")
        await advance_wall_time(clock, 61)
        await sender.send_due()
        [mail] = mailbox
        assert (mail["To"], mail["Bcc"]) == ("bob@example.org", None)
        assert f"https://files.example.org/#/file/{file}" in mail.get_content()

        answers = []
        for name in ("Bob@example.org", "nobody", "bob"):
            body = f"name={name}".encode()
            answers.append(
                await site.stranger().ask(
                    "POST", "/login/forgot", body, host="evil.example", **OURS
                )
            )
            await sender.send_due()
        assert answers[0] == answers[1] == answers[2]
        [_, mail] = mailbox
        [path] = re.findall(r"https://files\.example\.org(/invite/\S+)", mail.get_content())
        assert b"Welcome, bob" in (await site.stranger().ask("GET", path)).data

    on_site(tmp_path, work)
