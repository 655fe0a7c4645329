"""A source and its mirror that an earlier release has stored keep their roles, and go on."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.local.ports import base_port
from tests.shards.real import Sharded
from tests.stored.cluster import FACTS, SERVERS, facts, unpack
from tests.stored.mirror import LATER, linked
from tests.support.upgrades import has_risen

pytestmark = [pytest.mark.mount, pytest.mark.timeout(400)]


@pytest.fixture(params=["3c32ec70", "251c461a"])
def sites(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[Sharded]]:
    unpack(f"{request.param}-mirror", tmp_path)
    with ExitStack() as stack:
        made = []
        for name in "ab":
            made.append(site := Sharded(tmp_path))
            site.root, site.mount = tmp_path / name, tmp_path / f"mount-{name}"
            stack.callback(site, "down", "--force", "--purge", "--yes")
            site.ok("up", *SERVERS, "--mount", site.mount)
        yield made


@pytest.mark.long(covered_by=("test_versions.py", "mirror/test_commands.py"))
def test_the_mirror_has_its_copy_catches_up_and_takes_over(
    sites: list[Sharded], tmp_path: Path
) -> None:
    a, b = sites
    a.until(lambda: has_risen(a) and has_risen(b))
    stored = json.loads((tmp_path / FACTS).read_text())
    for top in (a.mount, b.mount, b.mount / ".snapshots/first"):
        assert facts(top / "copied") == stored
    assert "read-only" in b.refusal("mkdir", "/refused").lower()
    assert not (b.mount / "later").exists()

    with linked(a, b, base_port()):
        b.until((b.mount / "later").exists)
        assert (b.mount / "later").read_bytes() == LATER
        a.until(lambda: a.attempt("mirror", "demote").returncode == 0)
        b.run("mirror", "promote")
        b.run("mkdir", "/new")
        a.until((a.mount / "new").exists)
    for site in sites:
        assert facts(site.mount / "copied") == stored
        site.run("fsck", "--deep")
