"""A key of root's may do what root may do on a mount: everything. Whoever uses one is told."""

from __future__ import annotations

import logging
import os
from pathlib import Path

import pytest

from tests.gateway.s3.conftest import Site
from tests.gateway.s3.inside import BUCKET, Inside, play_inside


def test_a_deny_does_not_hold_for_root_and_the_log_says_so(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "dfs.gateway.s3.auth.policy_warnings")

    async def scene(s: Inside) -> None:
        await s.set_policy({"Action": "s3:*"})
        assert await s.refusal("PUT", f"{BUCKET}/k", b"x") == "AccessDenied"
        assert not caplog.text
        for _ in range(2):
            await s.do("PUT", f"{BUCKET}/k", b"x", {"x-amz-acl": "private"}, "root")
        assert caplog.text.count("no policy holds for root") == 1
        assert "s3:PutObject on bucket/k" in caplog.text

    play_inside(tmp_path, scene)


@pytest.mark.mount
def test_who_gets_a_key_of_roots_hears_what_it_may_do(site: Site) -> None:
    told = site.local("up")
    assert told.returncode == 0
    assert ("no policy holds for root" in told.stderr) == (os.getuid() == 0)
    assert "no policy" not in told.stdout  # which shells evaluate
