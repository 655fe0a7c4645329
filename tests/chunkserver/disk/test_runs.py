"""Bitmaps of blocks as ranges."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from chunkserver.disk.format import blocks_in
from dfs.layout import runs_in


@given(st.integers(0, 2**70))
def test_runs_cover_exactly_the_blocks_of_a_bitmap(bitmap: int) -> None:
    runs = list(runs_in(bitmap))
    assert [block for first, stop in runs for block in range(first, stop)] == blocks_in(bitmap)
    assert all(stop < first for (_, stop), (first, _) in pairwise(runs))
