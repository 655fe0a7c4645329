"""When a right ends, so does all that it has allowed: transfers, locks, uploads and notices."""

import json
from contextlib import aclosing

import pytest

from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.net.http.connection import Request
from tests.files.access_methods import KEY, S3
from tests.gateway.web.site import ANN, BOB, Body, on_site
from tests.support.web_shares import share

LOCK = b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope></lockinfo>'
LARGE = bytes(3 << 20)


async def broken_off_by(site, response, end):
    async with aclosing(response.pieces):
        await anext(response.pieces)
        await end()
        await site.scene.clock.sleep(0.1)
        with pytest.raises(ConnectionAbortedError):
            await anext(response.pieces)


def test_downloads_stop_with_their_share_link_or_key(tmp_path):
    async def work(site):
        ann, bob, s3 = await site.user(ANN), await site.user(BOB, 1), await S3.at(site)
        file = await site.put(ANN, "/ann/a", LARGE)
        given, link = await share(ann, file, users=["bob"]), await share(ann, file, link=True)

        async def begin(target):
            return await bob.gateway.answer(Request("GET", target, bob.headers, Body(b"")))

        download = await begin(f"/api/v1/files/{file}/download")
        await broken_off_by(
            site, download, lambda: ann.good("DELETE", f"shares/{given['share_id']}")
        )
        download = await begin(link["url"].removeprefix("http://localhost") + "?download")
        change = "PATCH", f"shares/{link['share_id']}", {"password": "new"}
        await broken_off_by(site, download, lambda: ann.good(*change))
        await s3.good("PUT", "/box/a", LARGE)
        denial = {
            "Effect": "Deny",
            "Principal": "*",
            "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::box/*",
        }
        policy = json.dumps({"Version": "2012-10-17", "Statement": [denial]}).encode()
        download = await s3.begin("GET", "/box/a")
        await broken_off_by(site, download, lambda: s3.good("PUT", "/box?policy", policy))
        await s3.good("DELETE", "/box?policy")
        keys = s3.gateway.parts.keys.documents
        await broken_off_by(site, await s3.begin("GET", "/box/a"), lambda: keys.remove(KEY[0]))

    on_site(tmp_path, work, masters=1)


def test_uploads_end_with_the_right_to_edit(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        folder = await site.folder(ANN, "/ann/d")
        given = await share(ann, folder, users=["bob"], permission="edit")
        in_pieces = {"file_name": "b", "file_size": 5, "parent_folder_id": folder}
        await bob.good("POST", "files/upload/initiate", in_pieces)

        class Slow(Body):
            async def read(self, most_bytes=1):
                if not len(piece := await super().read(1)):
                    await ann.good("PATCH", f"shares/{given['share_id']}", {"permission": "view"})
                    await site.scene.clock.sleep(0.1)
                return piece

        request = Request("PUT", f"/api/v1/files/{folder}/children/a", bob.headers, Slow(b"xy"))
        assert (await bob.gateway.answer(request)).status == 403
        assert not (await site.mount.entries_after(int(folder), b"", 10, b""))[0]

    on_site(tmp_path, work, masters=1)


def test_a_lock_ends_with_its_token_share_or_account(tmp_path):
    async def work(site):
        ann, parts = await site.user(ANN), site.gateways[0].parts
        folder = await site.folder(ANN, "/ann/d")

        async def remove_token():
            for name in await parts.tokens.of(BOB.uid):
                await parts.tokens.documents.remove(name)

        for end in (
            remove_token,
            lambda: parts.shares.end_all(BOB.uid),
            lambda: parts.accounts.set(BOB.uid, enabled=False),
        ):
            await share(ann, folder, users=["bob"], permission="edit")
            bob = await site.user(BOB, 1)
            assert (await bob.ask("LOCK", "/dav/Shared%20with%20me/d/a", LOCK)).status < 300
            assert (await ann.ask("PUT", "content/ann/d/a")).status == 423
            await end()
            await ann.good("PUT", "content/ann/d/a")
            assert b"activelock" not in (await ann.ask("PROPFIND", "/dav/d/a", depth="0")).data
            token = (await ann.ask("LOCK", "/dav/d/a", LOCK)).headers["Lock-Token"]
            await ann.good("UNLOCK", "/dav/d/a", lock_token=token)

    on_site(tmp_path, work, masters=1)


def test_notices_follow_their_file_and_end_with_the_share(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        file = await site.put(ANN, "/ann/a")
        given = await share(ann, file, users=["bob"], permission="comment")
        for user in (bob, ann):
            await user.good("POST", f"files/{file}/comments", {"text": "confidential"})
        await ann.good("PATCH", f"files/{file}", {"file_name": "b"})
        saved = (await ann.good("PUT", "content/ann/b"))["file_id"]
        notices = (await bob.good("GET", "notices"))["notices"]
        assert [one["file_id"] for one in notices] == [saved, saved]
        hers = (await ann.good("GET", f"files/{saved}/comments"))["comments"][-1]
        await ann.good("DELETE", f"files/{saved}/comments/{hers['comment_id']}")
        assert [one["kind"] for one in (await bob.good("GET", "notices"))["notices"]] == ["share"]
        await ann.good("DELETE", f"shares/{given['share_id']}")
        assert (await bob.good("GET", "notices"))["notices"] == []

    on_site(tmp_path, work, masters=1)


def test_versions_close_with_their_file(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        await site.folder(ANN, "/open")
        await site.put(ANN, "/open/a", b"old")
        file = (await ann.good("PUT", "content/open/a", b"new"))["file_id"]
        (version,) = (await bob.good("GET", f"files/{file}/versions"))["versions"]
        download = "GET", f"kept/{version['kept_id']}/download"
        assert (await bob.ask(*download)).data == b"old"
        await site.mount.perform(SetAttributes(int(file), ROOT, mode=0o600))
        assert (await bob.ask(*download)).status == 403
        await ann.good("POST", "posix/rename?path=/open/a&to=/ann/a")
        assert [(await one.ask(*download)).status for one in (ann, bob)] == [200, 403]

    on_site(tmp_path, work, masters=1)


def test_keys_end_with_the_role_and_invitations_with_a_new_password(tmp_path):
    async def work(site):
        s3, parts = await S3.at(site), site.gateways[0].parts
        await parts.invitations.make(ANN.uid)
        await parts.people.change(ANN, {"role": "guest", "password": "a hash"})
        assert (await s3.begin("PUT", "/box/a", b"x")).status == 403
        assert not (await parts.accounts.find(ANN.uid)).invitation

    on_site(tmp_path, work, masters=1)
