"""Where a chunkserver says that others find it."""

import pytest
import trio

from chunkserver.control.advertised_address import own_address
from dfs.config import Chunkserver
from dfs.errors import Code, Failure
from dfs.runtime.real import RealEnv

MASTERS = ("127.0.0.1:7001",)


def found(listen: str, advertise: str = "", masters: tuple[str, ...] = MASTERS) -> str:
    config = Chunkserver("c", 1, listen, ("/d",), "key", masters, advertise)
    return trio.run(own_address, RealEnv("chunkserver-1"), config)


def test_a_wildcard_becomes_the_address_from_which_the_masters_are_reached() -> None:
    assert found("0.0.0.0:7002") == "127.0.0.1:7002"
    assert found("[::]:7002") == "127.0.0.1:7002"
    assert found("127.0.0.1:7002", "0.0.0.0:7002") == "127.0.0.1:7002"


def test_an_address_that_was_configured_stays() -> None:
    assert found("10.1.2.3:7002") == "10.1.2.3:7002"
    assert found("0.0.0.0:7002", "disks.example:7002") == "disks.example:7002"


def test_without_a_way_to_any_master_the_remedy_is_named() -> None:
    with pytest.raises(Failure, match="set `advertise`") as caught:
        found("0.0.0.0:7002", masters=("nowhere",))
    assert caught.value.code is Code.UNAVAILABLE
