"""What web pages from elsewhere may read: all answers of a bucket that lets them, also refusals."""

from pathlib import Path

import pytest
import trio

from dfs.gateway.s3.http import STILL_S
from dfs.gateway.s3.server import Server
from dfs.net.http.connection import Request
from tests.gateway.s3.inside import BUCKET, Headers, Inside, play_inside
from tests.gateway.s3.requests import anonymous
from tests.gateway.s3.simulated import Program, delay_names, run
from tests.support.s3_wire import ADDRESS, exchange

PAGE = "https://page.example"
RULE = f"<AllowedOrigin>{PAGE}</AllowedOrigin><ExposeHeader>ETag</ExposeHeader>" + "".join(
    f"<AllowedMethod>{method}</AllowedMethod>" for method in ("GET", "PUT", "POST")
)
RULES = f"<CORSConfiguration><CORSRule>{RULE}</CORSRule></CORSConfiguration>".encode()
KEY, QUERY = f"{BUCKET}/k", "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-SignedHeaders=host"
EXPIRED = f"{QUERY}&X-Amz-Date=20200101T000000Z&X-Amz-Expires=60&X-Amz-Signature=0"
CREDENTIAL = "X-Amz-Credential=%s%%2F20200101%%2Fus-east-1%%2Fs3%%2Faws4_request"


@pytest.mark.parametrize(
    ("method", "target", "headers", "status"),
    [
        ("GET", f"{KEY}?{EXPIRED}&{CREDENTIAL % 'ALICE0000000000000000'}", {}, 403),
        ("GET", f"{KEY}?{EXPIRED}&{CREDENTIAL % 'NOBODYNOBODYNOBODY'}", {}, 403),
        ("GET", f"{KEY}?X-Amz-Signature=0", {}, 400),
        ("GET", KEY, {"authorization": "Basic x"}, 400),
        ("GET", KEY, {}, 403),
        ("GET", KEY, {"x-amz-expected-bucket-owner": "0"}, 403),
        ("PUT", f"{KEY}?renameObject", {}, 501),
        ("POST", KEY, {}, 405),
    ],
)
def test_a_page_may_read_why_it_was_refused(
    tmp_path: Path, method: str, target: str, headers: Headers, status: int
) -> None:
    async def scene(s: Inside) -> None:
        async def ask(origin: str) -> tuple[int, str | None]:
            request: Request = anonymous(method, target, b"", headers | {"origin": origin})
            response = await s.gateway.answer(request)
            return response.status, response.headers.get("Access-Control-Allow-Origin")

        await s.do("PUT", KEY, b"x")
        assert await ask(PAGE) == (status, None)
        await s.do("PUT", f"{BUCKET}?cors", RULES)
        assert await ask(PAGE) == (status, PAGE)
        assert await ask("https://other.example") == (status, None)

    play_inside(tmp_path, scene)


def test_a_page_may_read_an_answer_that_begins_early(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "?cors", RULES)
        delay_names(two, monkeypatch, 2.5 * STILL_S)
        place, parts = await one.upload("k", b"data")
        async with trio.open_nursery() as nursery:
            await nursery.start(Server(one.env, one.gateway).run, ADDRESS)
            nursery.start_soon(lambda: two.ask("POST", place, parts, if_none_match="*"))
            await one.env.clock.sleep(1)
            head, _ = await exchange(one, "POST", f"/bucket{place}", parts, origin=PAGE)
            nursery.cancel_scope.cancel()
        assert b"Content-Length" not in head
        assert f"Access-Control-Allow-Origin: {PAGE}".encode() in head

    run(tmp_path, scenario)
