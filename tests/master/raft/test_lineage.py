"""Which group of masters a disk belongs to, as masters tell each other."""

import msgpack
import pytest

from dfs.errors import Failure
from master.raft import formats
from master.raft.membership import outdated

HELLO = {name: kind() for name, kind in formats.FIELDS["hello"].items() if name != "lineage"}
HELLO["type"] = "hello"


def test_a_hello_says_which_group_and_it_is_a_number() -> None:
    told = formats.decode_message(formats.encode_message({**HELLO, "lineage": 17}))
    assert told["lineage"] == 17
    for wrong in (HELLO, {**HELLO, "lineage": "17"}):
        with pytest.raises(Failure, match="lineage must be int"):
            formats.decode_message(msgpack.packb(wrong))


def test_only_a_lower_one_is_out_of_date() -> None:
    assert outdated(5, 5, 2) is None
    assert outdated(5, 6, 2) is None
    assert "dfs master add 2" in (outdated(5, 0, 2) or "")
