"""What gateways do after they were cut off from the masters until their session ended."""

from pathlib import Path

from tests.conftest import ExpectedLogs
from tests.gateway.s3.simulated import VERSIONED, Program, run


def test_a_gateway_serves_on_in_a_new_session(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("lost|has expired|is silent|ended")

    async def scenario(one: Program, _: Program) -> None:
        place, parts = await one.upload("parts", b"data")
        await one.good("PUT", "?versioning", VERSIONED)
        session = one.client.shared.sessions
        before = session.id
        session.lose(session.current)
        await one.env.clock.sleep(3)
        assert session.id != before
        for data in (b"1", b"2"):
            await one.good("PUT", "/a/k", data)
        await one.good("POST", place, parts)
        await one.good("DELETE", "/a/k")
        for version in await one.versions(""):
            for key in ("a/k", "parts"):
                await one.good("DELETE", f"/{key}?versionId={version[0]}")
        assert await one.versions("") == []
        await one.good("DELETE", "")
        await one.good("PUT", "")

    run(tmp_path, scenario)
