"""`up` combines the user's options with the stored state, and refuses contradictions."""

from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

from dfs.errors import Failure
from dfs.local import state
from dfs.local.layout import Root
from dfs.local.state import State
from dfs.local.up import UpOptions, up, wanted_state
from dfs.runtime.real import RealEnv
from tests.local.ports import base_port

KNOWN = State("local", 20_000, 3, 3, {1: "/mnt"})


def state_for(root: Root, wish: UpOptions) -> State:
    with ExitStack() as held:
        return trio.run(wanted_state, RealEnv("test"), root, wish, held)


@pytest.fixture
def known(tmp_path: Path) -> Root:
    root = Root(str(tmp_path))
    state.save(root, KNOWN)
    return root


def test_the_first_time_three_of_each_on_free_ports(tmp_path: Path) -> None:
    made = state_for(Root(str(tmp_path)), UpOptions())
    assert (made.masters, made.chunkservers) == (3, 3)
    assert made.base_port >= 20_000


def test_two_clusters_that_begin_at_the_same_moment_have_other_ports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Between a look at the ports and the first server that has them there is a second or two."""
    first = base_port()
    monkeypatch.setattr("dfs.local.up._PORTS_FROM", first)
    monkeypatch.setattr("dfs.local.up._PORTS_TO", first + 1)
    with ExitStack() as held:
        made = trio.run(wanted_state, RealEnv("test"), Root(str(tmp_path / "a")), UpOptions(), held)
        assert made.base_port == first
        with pytest.raises(Failure, match="no free ports"):
            state_for(Root(str(tmp_path / "b")), UpOptions())
    assert state_for(Root(str(tmp_path / "b")), UpOptions()).base_port == first


def test_a_wish_for_a_port_is_followed(tmp_path: Path) -> None:
    assert state_for(Root(str(tmp_path)), UpOptions(base_port=12_345)).base_port == 12_345


def test_without_a_wish_everything_stays(known: Root) -> None:
    assert state_for(known, UpOptions()) == KNOWN
    assert state_for(known, UpOptions(masters=3, chunkservers=3, base_port=20_000)) == KNOWN


def test_chunkservers_can_be_added(known: Root) -> None:
    assert state_for(known, UpOptions(chunkservers=5)).chunkservers == 5


@pytest.mark.parametrize(
    "wish", [UpOptions(masters=5), UpOptions(chunkservers=2), UpOptions(base_port=1)]
)
def test_what_cannot_be_changed_is_refused(known: Root, wish: UpOptions) -> None:
    with pytest.raises(Failure, match=r"the cluster in .* has"):
        state_for(known, wish)


def test_an_unfit_mount_point_is_refused_before_anything_is_written(tmp_path: Path) -> None:
    """What stayed of a cluster of three masters would be taken for that of the next `up`."""
    (tmp_path / "mnt").mkdir()
    (tmp_path / "mnt" / "file").touch()
    root, wish = Root(str(tmp_path / "root")), UpOptions(mount=str(tmp_path / "mnt"))
    with pytest.raises(Failure, match="it is not empty"):
        trio.run(up, RealEnv("test"), root, wish, lambda _: None)
    assert [path.name for path in (tmp_path / "root").iterdir()] == ["lock"]
