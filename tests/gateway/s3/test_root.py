"""A key of root may do all that no policy denies."""

from pathlib import Path

from tests.gateway.s3.inside import BUCKET, Inside, play_inside


def test_a_deny_binds_root_until_root_changes_the_policy(tmp_path: Path) -> None:
    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/k", b"x", {}, "root")
        await s.set_policy({"Action": "s3:*"})
        assert await s.refusal("DELETE", f"{BUCKET}/k", b"", {}, "root") == "AccessDenied"
        await s.do("GET", f"{BUCKET}?policy", b"", {}, "root")
        await s.do("DELETE", f"{BUCKET}?policy", b"", {}, "root")
        await s.do("DELETE", f"{BUCKET}/k", b"", {}, "root")

    play_inside(tmp_path, scene)
