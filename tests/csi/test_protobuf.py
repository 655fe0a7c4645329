"""The wire format, against bytes that are written out by its specification."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fuse.csi import messages as m
from fuse.csi.protobuf import decode, encode


def test_known_bytes() -> None:
    request = m.CreateVolume(
        "a", m.CapacityRange(300, -1), (m.VolumeCapability(m.Empty()),), {"k": "v"}
    )
    data = bytes.fromhex("0a0161 120e 08ac02 10ffffffffffffffffff01 1a02 0a00 2206 0a016b 120176")
    unknown = bytes.fromhex("2a0100 7801 7d00000000 790000000000000000")
    assert (encode(request), decode(m.CreateVolume, data + unknown)) == (data, request)


@pytest.mark.parametrize("text", ["0a05", "08", "0a01ff", "0b", "80" * 11])
def test_nonsense_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        decode(m.CreateVolume, bytes.fromhex(text))


@given(
    st.text(), st.integers(-(2**63), 2**63 - 1), st.dictionaries(st.text(), st.text(), max_size=3)
)
def test_messages_come_back(name: str, size: int, parameters: dict[str, str]) -> None:
    request = m.CreateVolume(name, m.CapacityRange(size), (), parameters)
    assert decode(m.CreateVolume, encode(request)) == request
