"""Broken frames in packs: which are sent, and what small reads rely on."""

from chunkserver.packs import reader
from chunkserver.packs.stored_ranges import _Range
from dfs.client.chunks import batched_reads
from dfs.rules.chunk import segments
from tests.simulation.mutants.kinds import directed
from tests.simulation.taps import Taps


@directed("frames_are_shared_and_rewritten_with_their_pack")
def send_frames_before_the_range(taps: Taps) -> None:
    """An answer begins with frames that nobody needs."""
    taps.edit(_Range.stored, "offset + frame.length_bytes <= self._start", "False")


@directed("a_wrong_table_is_not_committed")
def read_no_digest_back(taps: Taps) -> None:
    """P15: nobody compares a new frame with its digest."""
    taps.edit(segments.decompress, "piece = verified(", "piece = (lambda f, _: decompress(f))(")


@directed("a_wrong_table_is_not_committed")
def read_no_frame_length_back(taps: Taps) -> None:
    """P15: nobody compares a new frame with its length."""
    taps.edit(segments.decompress, "len(piece) != frame.length_bytes", "False")


@directed("a_recipe_that_adds_up_is_still_compared_with_each_segment")
def read_no_segment_length_back(taps: Taps) -> None:
    """P15: a new recipe may have a wrong length of a segment."""
    taps.edit(reader._check_parts, "len(data) != part.length_bytes", "False")


@directed("a_recipe_that_adds_up_is_still_compared_with_each_segment")
def read_no_fingerprint_back(taps: Taps) -> None:
    """P15: a new recipe may have a wrong fingerprint of a segment."""
    taps.edit(reader._check_parts, "sha256(data).digest() != part.fingerprint", "False")


@directed("a_wrong_length_in_a_recipe_shifts_no_small_read")
def send_digests_for_any_recipe(taps: Taps) -> None:
    """P15: small reads believe an old recipe whose lengths do not add up."""
    taps.edit(_Range.__init__, " and recipe.adds_up", "")


@directed("a_server_with_bad_memory_gives_no_wrong_small_read")
def ignore_digests(taps: Taps) -> None:
    """P7: a client does not compare frames with their digests."""
    checked = "verified(payload[:item_bytes], digest)"
    taps.edit(batched_reads._by_digests, checked, "decompress(payload[:item_bytes])")
