"""Broken packs: what is packed, when it replaces the old form, how it is read and repaired."""

from collections.abc import Callable
from typing import Any

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.store import Store
from chunkserver.packs import reader, reuse, rewriting, sources, verifying
from chunkserver.packs.access import BodyAccess
from chunkserver.packs.packing import PackJob
from chunkserver.packs.reader import PackReader
from chunkserver.packs.service import PackService
from chunkserver.packs.sources import Sources
from dfs.client.chunks.writer import ChunkWriter
from dfs.rules.chunk import segments
from dfs.rules.chunk.bodies import Index
from dfs.rules.chunk.segments import Cipher
from master.chunks.overlay_recovery import WrittenOverlays
from master.packs import layouts, rebuilding
from master.packs.adoption import Adoptions
from master.packs.census import Rules
from master.packs.inventory import Inventory
from master.packs.jobs import Jobs
from master.packs.packer import Packer
from master.packs.placing import Placing
from master.packs.search import PackSearch
from master.packs.upkeep import Upkeep
from master.state import recovery
from master.state.chunks import chunk_tails, references
from master.state.packs import inode_classes, packing
from tests.simulation.mutants.kinds import Plant, directed, mutant
from tests.simulation.taps import Taps

HOLD, NO_ERROR = "packed files hold", "no error"
CODED, REPLICATED = {"codes": ((2, 1),), "tier": ()}, {"codes": ((0, 0),), "tier": ()}
KEYED = {**CODED, "key": True, "bucket": False}
OUTSIDE = {**CODED, "key": True, "bucket": True}


def of_packs(
    *found_by: str,
    fault: str = "kill_follower",
    packing: dict[str, Any] = CODED,
    chunkservers: int = 3,
    seeds: int = 4,
) -> Callable[[Plant], Plant]:
    """A short run of a small cluster, without a bucket unless `packing` has one."""
    shape = {"key": False, "bucket": False, "dump_at_s": None, **packing}
    about = {"seeds": seeds, "seconds": 15.0, "masters": 3, "chunkservers": chunkservers}
    return mutant("packs", *found_by, faults=(fault,), packing=shape, **about)


async def _nothing(*_: Any) -> None:
    pass


# -- what is packed


@of_packs("packs.source")
def pack_what_is_not_frozen(taps: Taps) -> None:
    """P1: a chunk is packed while a writer may change it."""
    taps.edit(Rules.goal, " or chunk.handle >= self.frontier", "")
    taps.edit(packing.commit_packed, " or chunk.handle >= frontier", "")


@directed("replicas_that_differ_are_not_packed")
def pack_replicas_that_differ(taps: Taps) -> None:
    """P1: a job takes the first replica, whatever the others have."""
    taps.edit(Sources._own_shape, "for one in shapes):", "for one in ()):")


@directed("a_chunk_is_not_packed_while_a_replica_is_away")
def pack_without_all_replicas(taps: Taps) -> None:
    """P1: a job does without a replica that does not answer."""
    taps.edit(Sources._own_shape, " or len(shapes) < len(answers)", "")


@directed("a_chunk_with_a_deferred_size_is_not_packed")
def pack_a_deferred_size(taps: Taps) -> None:
    """P1, P9: a chunk is packed although only its replicas know the file's size."""
    taps.replace(packing, "has_deferred_size", lambda *_: False)


@of_packs(HOLD)
def pack_no_borrowed_blocks(taps: Taps) -> None:
    """P2: an overlay is packed without what it borrows."""
    taps.edit(sources._layers, "for one in chunk.bases]", "for one in ()]")


@of_packs("packs.source")
def pack_a_bare_base(taps: Taps) -> None:
    """P2: a chunk without extents is packed."""
    taps.edit(packing.may_pack, " or not chunk.references", "")


# -- failed jobs


@directed("a_job_that_loses_its_leader_leaves_nothing_behind")
def plan_no_deletions(taps: Taps) -> None:
    """P3: what a job is about to write is not recorded for deletion."""
    taps.edit(packing.plan_replicas, "in command.replicas:", "in ():")


@directed("a_job_that_loses_its_leader_leaves_nothing_behind")
def plan_no_deletions_outside(taps: Taps) -> None:
    """P3: the same for a body in a bucket."""
    taps.edit(packing.plan_replicas, "in command.objects:", "in ():")


@of_packs("packs.durable", "chunks.deleted", fault="slow_jobs")
def hold_nothing_for_a_job(taps: Taps) -> None:
    """P3: what a running job has written may be deleted."""
    taps.edit(Jobs.hold, "self._chunkservers.notes.begin_copy(server, handle)", "pass")


@directed("a_slow_job_keeps_its_body_in_the_bucket")
def hold_nothing_outside(taps: Taps) -> None:
    """P3: the same for a body in a bucket."""
    taps.replace(Jobs, "writes_object", lambda *_: False)


# -- the read-back


@of_packs(NO_ERROR, "packs.liveness", fault="bad_memory_in_job", packing=REPLICATED, seeds=6)
def read_no_chunk_back(taps: Taps) -> None:
    """P4: a recipe replaces the replicas although nobody has read through it."""
    taps.replace(verifying, "_check_chunk", _nothing)


@directed("segments_that_are_taken_over_in_a_wrong_order_replace_nothing")
def take_over_segments_anywhere(taps: Taps) -> None:
    """P16: the read-back passes over every segment of a base, wherever the recipe has it."""
    taps.edit(reuse.taken_by, "offers.get(at) == part", "part in offers.values()")


@directed("a_rewrite_with_bad_memory_replaces_nothing")
def read_no_rewritten_body_back(taps: Taps) -> None:
    """P4: nobody compares the items of a rewritten body with the old ones."""
    taps.replace(verifying, "_check_items", _nothing)


@directed("another_server_reads_a_body_back")
def read_back_on_the_writer(taps: Taps) -> None:
    """P4: the server that has written a body also checks it."""
    taps.edit(Jobs.verify, "self.order(reader, order)", "self.order(writer, order)")


@of_packs("packs.durable")
def write_no_labels(taps: Taps) -> None:
    """P4: a body is committed without its labels."""
    taps.replace(BodyAccess, "seal", _nothing)


# -- the commit


@directed("a_chunk_is_not_committed_if_a_rewrite_has_dropped_its_segments")
def use_items_that_are_gone(taps: Taps) -> None:
    """P5: a chunk's commit does not check that its items still exist."""
    taps.edit(packing._has_items, "if item_sets.decode(items) &", "if 0 &")


@directed("a_rewrite_is_not_committed_if_its_pack_has_got_new_uses")
def drop_items_that_came_into_use(taps: Taps) -> None:
    """P5: a rewrite is committed although a chunk has begun to use what it left out."""
    taps.edit(packing.replace_body, "command.old, command.changes)", "command.old, pack.changes)")


@directed("a_chunk_is_not_committed_if_its_version_has_changed")
def commit_an_old_version(taps: Taps) -> None:
    """P5: a chunk's commit does not check its version."""
    taps.edit(packing.commit_packed, " or chunk.version != packed.version", "")


@of_packs("packs.durable")
def commit_before_the_sync(taps: Taps) -> None:
    """P6: a body replaces the replicas before it is durable."""
    taps.edit(BodyAccess.append, "offset), sync)", "offset), False)")


@directed("an_unpacked_chunk_survives_a_power_cut")
def unpack_without_a_sync(taps: Taps) -> None:
    """P6: a recipe is dropped while a power cut could leave the new replicas unfinished."""
    taps.edit(PackService._unpack, "r.sync_header()", "None")


@of_packs("packs.redundant", fault="kill_chunkserver", packing=REPLICATED)
def pack_with_fewer_copies(taps: Taps) -> None:
    """P6: while a server is away, a pack gets as many copies as there are servers."""
    taps.edit(Placing._form, "self.copies()", "min(self.copies(), max(1, len(zones)))")
    taps.edit(Placing.members, "if one.tier or is_enough else takers", "or takers")


@of_packs("packs.redundant", chunkservers=4)
def put_two_pieces_on_a_server(taps: Taps) -> None:
    """P6: one server gets several pieces of a body."""
    spread = layouts.spread

    def crowded(*arguments: Any) -> tuple[int, ...]:
        chosen = spread(*arguments)
        return (*chosen[:-1], *chosen[:1])

    taps.replace(layouts, "spread", crowded)


@directed("nothing_is_deduplicated_against_a_degraded_pack")
def share_with_a_degraded_pack(taps: Taps) -> None:
    """P6: new chunks use the segments of a pack that lacks a piece."""
    taps.edit(Placing.is_whole, "for handle in pack.body.handles:", "for handle in ():")


@directed("a_job_is_not_committed_if_a_server_has_lost_its_disks")
def commit_after_a_restart(taps: Taps) -> None:
    """P6: a job is committed although one of its servers has restarted meanwhile."""
    taps.replace(Jobs, "_has_changed", lambda *_: False)


@of_packs("packs.replicas")
def pack_under_the_same_version(taps: Taps) -> None:
    """A chunk keeps its version when it is packed."""
    old = "next_version(transaction.tables, max(chunk.version, packed.version))"
    taps.edit(packing.take_recipe, old, "packed.version")


@of_packs("packs.replicas")
def want_replicas_of_a_packed_chunk(taps: Taps) -> None:
    """P9: a packed chunk counts as lacking its replicas."""
    taps.edit(packing.take_recipe, "= NO_COPIES,", "= chunk.redundancy,")


@directed("a_late_fsync_needs_no_replicas_and_reports_a_loss")
def sync_a_packed_chunk(taps: Taps) -> None:
    """P9: fsync asks for the replicas of a packed chunk."""
    taps.edit(ChunkWriter._try, " or location.recipe is not None", "")


@directed("a_late_fsync_needs_no_replicas_and_reports_a_loss")
def forget_losses_when_packing(taps: Taps) -> None:
    """P9: packing resets a chunk's count of losses."""
    taps.edit(packing.take_recipe, "_put(", "chunk.losses = 0\n    _put(")


# -- reading and repair


@directed("a_read_with_bad_memory_gives_no_wrong_bytes")
def read_without_checksums(taps: Taps) -> None:
    """P7: what comes out of the decompression is not compared with the writer's checksums."""
    taps.edit(reader._assemble, "verify(data, start,", "(data, start,")


@directed("a_piece_with_wrong_bytes_and_valid_checksums_is_passed_over")
def try_no_other_pieces(taps: Taps) -> None:
    """P7: a read gives up when a piece has wrong bytes."""
    taps.edit(BodyAccess.checked, "range(len(place.replicas))", "()")


@directed("an_item_that_is_gone_is_a_stale_version")
def read_the_next_item_for_a_missing_one(taps: Taps) -> None:
    """P7: a reader does not notice that a rewrite has dropped its item."""
    taps.edit(Index.position, " or self.numbers[at] != number", "")


@of_packs(NO_ERROR, "packs.liveness")
def believe_the_old_place(taps: Taps) -> None:
    """A server does not ask again where a pack is that has been rewritten."""
    taps.edit(PackReader.read_items, "again=True", "again=False")
    taps.replace(reader, "PLACE_S", 3600.0)


@directed("a_server_that_cannot_learn_the_new_place_of_a_pack_does_not_call_it_lost")
def call_a_moved_pack_lost(taps: Taps) -> None:
    """Without a leader, a server takes a pack for lost that is no longer at its known place."""
    taps.edit(PackReader._place, "if known is None or again:", "if known is None:")


@directed("a_rebuild_with_bad_memory_replaces_nothing")
def rebuild_without_the_digest(taps: Taps) -> None:
    """P8: a rebuilt piece is not compared with its digest."""
    taps.replace(rewriting, "_with_digest", lambda order, data: memoryview(data))


@directed("wrong_parity_is_not_committed")
def decode_no_new_parity(taps: Taps) -> None:
    """P8: new parity is never tried."""
    taps.replace(verifying, "_check_parity", lambda *_: None)


@directed("scattered_damage_in_all_pieces_is_decoded")
def decode_whole_ranges_only(taps: Taps) -> None:
    """P8: a range is not decoded block by block."""
    taps.edit(BodyAccess.piece, "if len(blocks) > 1 and", "if False and")


@of_packs("repair converges", fault="replace_chunkserver_disk")
def rebuild_no_pieces(taps: Taps) -> None:
    """A lost piece is not replaced."""
    judge = rebuilding.judge
    taps.replace(rebuilding, "judge", lambda *arguments: judge(*arguments)._replace(work=()))


# -- space


@directed("a_full_cluster_compacts_and_keeps_its_snapshots")
def reserve_nothing_for_packs(taps: Taps) -> None:
    """P10: compaction gets no more space than files do."""
    taps.edit(DataDir.free_for, "if not is_of_pack(handle):", "if True:")


@directed("a_full_cluster_compacts_and_keeps_its_snapshots")
def count_dead_items_as_used(taps: Taps) -> None:
    """P10: snapshots are removed for space that compaction is about to free."""
    taps.replace(Upkeep, "freeable_bytes", lambda self: 0)


@directed("a_full_cluster_compacts_and_keeps_its_snapshots")
def compact_later_when_full(taps: Taps) -> None:
    """P10: a lack of space does not begin a compaction."""
    taps.edit(Upkeep._has_trouble, " or self.lacks_space()", "")


@of_packs("packs.leak", "masters are sound")
def release_no_packs(taps: Taps) -> None:
    """A chunk that is removed keeps its packs."""
    taps.edit(references.remove_chunk, "release_packs(transaction, chunk)", "pass")


@of_packs("packs.leak", "masters are sound")
def keep_rewritten_bodies(taps: Taps) -> None:
    """A pack's old body stays after a rewrite."""
    taps.edit(packing.replace_body, "references.drop_body(transaction, pack.body)", "pass")


@of_packs("packs.whole", "packs.leak", packing=OUTSIDE)
def delete_no_labels_outside(taps: Taps) -> None:
    """The label of a deleted body stays in the bucket."""
    taps.edit(PackService._delete, " + LABEL", "")


@of_packs("packs.liveness")
def compact_nothing(taps: Taps) -> None:
    """A pack with dead items is never rewritten."""
    taps.replace(Upkeep, "_turn", lambda *_: None)


# -- handles, keys and classes


@of_packs("liveness", NO_ERROR, fault="kill_chunkserver")
def report_marked_handles(taps: Taps) -> None:
    """P11: a server reports its highest handle with the marks of packs."""
    taps.edit(Store.top_handle, "map(number_of, self.index)", "self.index")


@of_packs("packs.secret", packing=KEYED)
def encrypt_nothing(taps: Taps) -> None:
    """P12: the items of a class with a key are stored as they are."""
    taps.edit(Cipher.__init__, "if key else None", "if False else None")


@of_packs("packs.secret", packing=KEYED)
def use_one_salt(taps: Taps) -> None:
    """P12: all packs derive the same key, and so repeat their nonces."""
    taps.edit(PackJob._begin_body, "self._env.random.token(", "bytes(")


@directed("a_key_is_used_once_all_servers_have_it_and_hides_the_hooks")
def use_a_key_that_a_server_lacks(taps: Taps) -> None:
    """P12: chunks are packed with a key that a server could not read them with."""
    taps.edit(Packer._turn_to_pack, "self._jobs.placing.lacking_key(storage_class)", "[]")


@directed("a_key_is_used_once_all_servers_have_it_and_hides_the_hooks")
def leave_hooks_plain(taps: Taps) -> None:
    """P12: the masters see fingerprints of encrypted data."""
    taps.edit(segments.probes, "if key else one", "if False else one")


@directed("a_clone_does_not_change_the_class_of_its_source")
def set_the_class_of_shared_chunks(taps: Taps) -> None:
    """P13: whoever clones a file can give its chunks another class."""
    taps.edit(inode_classes.may_follow, "chunk.inode == inode or", "True or")


@directed("a_tail_stays_as_far_as_a_copy_or_a_snapshot_has_it")
def cut_a_tail_that_others_need(taps: Taps) -> None:
    """P14: a chunk loses its end although not all its extents are truncated."""
    taps.edit(chunk_tails.cut_tail, " or len(cuts) != chunk.references", "")


# -- old dumps


@of_packs(NO_ERROR, packing={**CODED, "dump_at_s": 0.0})
def look_for_no_recipes(taps: Taps) -> None:
    """R1: a recovery does not find the chunks that were packed after the dump."""
    taps.replace(Adoptions, "take_recipes", _nothing)


@of_packs(NO_ERROR, packing={**CODED, "dump_at_s": 5.0})
def look_for_no_new_bodies(taps: Taps) -> None:
    """R1: a recovery does not find the packs that were rewritten after the dump."""
    taps.replace(Adoptions, "take_body", _nothing)


@of_packs(NO_ERROR, "packs.", packing={**OUTSIDE, "dump_at_s": 0.0})
def list_no_buckets(taps: Taps) -> None:
    """R1: a recovery does not look into outside buckets."""

    async def none(_: Inventory) -> list[str]:
        return []

    taps.replace(Inventory, "unlisted", none)


@directed("an_overlay_keeps_what_was_written_after_the_dump")
def keep_the_maps_of_a_dump(taps: Taps) -> None:
    """R2: an overlay still borrows the blocks that were written after the dump."""
    taps.replace(WrittenOverlays, "note", lambda *_: None)


@directed("no_handle_gets_other_bytes_when_a_dump_is_loaded_twice")
def freeze_nothing_in_a_recovery(taps: Taps) -> None:
    """R3: the chunks of a dump are written in place."""
    taps.replace(recovery, "_freeze", lambda *_: None)


@directed("no_handle_gets_other_bytes_when_a_dump_is_loaded_twice")
def repeat_handles_after_a_dump(taps: Taps) -> None:
    """R3: each load of a dump goes on with the same handles."""
    taps.replace(recovery, "HANDLES_PER_S", 0)


@directed("an_unknown_piece_waits_for_a_late_server")
def wait_for_no_late_server(taps: Taps) -> None:
    """R4: unknown pieces are deleted before all servers have reported."""
    taps.replace(PackSearch, "awaited", lambda self: [])
