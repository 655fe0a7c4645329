"""Hypothesis strategies for the fields of commands, with their edge cases."""

from hypothesis import strategies as st

NUMBERS = st.one_of(
    st.sampled_from((0, 1, 2, 3, 4, 7, -1, 2**31, 2**32 - 1, 2**32, 2**63 - 1, 2**63, 2**64 - 1)),
    st.integers(-(2**63), 2**64 - 1),
)
BYTES = st.one_of(
    st.sampled_from((b"", b".", b"..", b"file", b"directory", b"user.a", b"x" * 300)),
    st.binary(max_size=20),
)
