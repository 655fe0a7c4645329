"""Two-way tiers in a cluster that 0.13.0 has made."""

import pytest

from tests.stored.cluster import SERVERS
from tests.support.sim_packs import text
from tests.support.upgrades import stop_and_upgrade
from tests.whole.earlier import source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(
        covered_by=("master/packs/test_returning.py", "master/packs/test_tiering_policy.py")
    ),
    pytest.mark.timeout(600),
]
RELEASE = "d2be394d"
DATA = text(1, 200_000)


def test_files_return_that_became_cold_before_and_after_the_upgrade(cluster, tmp_path):
    def place_of(name: str) -> tuple[str, str | None]:
        [found] = cluster.json("class", "list", f"/tiers/{name}")
        return found["class"], found.get("moved_from")

    cluster.source, folder = source_of(RELEASE, tmp_path / "earlier"), cluster.mount / "tiers"
    cluster.ok("up", *SERVERS, "--mount", cluster.mount)
    cluster.run("class", "create", "slow")
    cluster.run("class", "create", "fast", "--then", "slow", "--idle", "2s")
    folder.mkdir()
    cluster.run("class", "set", "fast", "/tiers")
    (folder / "before").write_bytes(DATA)
    cluster.until(lambda: place_of("before") == ("slow", None))

    stop_and_upgrade(cluster)
    (folder / "f").write_bytes(DATA)
    cluster.until(lambda: place_of("f") == ("slow", "fast"))
    cluster.sh("printf more >>f && chmod 600 f && mv f g && sync g", folder)
    assert place_of("g") == ("slow", "fast")

    cluster.run("class", "change", "fast", "--idle", "60s", "--return")

    def is_back_after_reading(name: str) -> bool:
        assert [(folder / one).read_bytes() for one in ("before", "g")] == [DATA, DATA + b"more"]
        return place_of(name) == ("fast", None)

    cluster.until(lambda: is_back_after_reading("g"))
    assert place_of("before") == ("slow", None)
    cluster.run("class", "set", "slow", "--return-to", "fast", "/tiers/before")
    cluster.until(lambda: is_back_after_reading("before"))
    cluster.run("fsck", "--deep")
