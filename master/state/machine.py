"""The state machine: it applies one log entry and returns the answers.

Applying is a pure function of the tables and the entry's bytes (C7): no clock, no randomness, and
no I/O except on the tables. `apply` has an answer for any bytes. It raises only errors of the
tables (a failing disk, a record of an unknown format), and then the node must end.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from dfs.errors import Code, Failure
from dfs.messages import operations as ops
from dfs.messages.alerts import Alert, DismissAlert
from dfs.messages.audit import AuditMoved, AuditSettings, RecordEvents
from dfs.messages.cluster import NoteTime, ResetTime
from dfs.messages.common import Credentials, Done, Refused
from dfs.messages.credentials import (
    CreateCredential,
    FollowCredential,
    FollowRetained,
    LimitCredential,
    ResumeCredential,
    RevokeCredential,
)
from dfs.messages.identities import AssignIdentity, ExpectCopyMove, PassIdentity
from dfs.messages.metadata import Answer, ChunkMap, Numbered, Submitted
from dfs.messages.mirror import PinVersion, StageExtent, StageRows
from dfs.messages.remains import DropRemains
from dfs.messages.search import ExpectSearch
from dfs.messages.shards import BindVolume, HoldVolume, PutShard
from dfs.messages.snapshots import SetAccess, SetSchedule
from dfs.messages.usage import SpaceSample
from dfs.messages.volumes import FollowVolume, SetVolume
from dfs.net.rpc.codec import decode, decode_as
from dfs.rules.levels import PLAIN_NAMES
from dfs.rules.namespace.cloning import is_from_snapshot
from dfs.rules.namespace.operations import RULES
from dfs.rules.namespace.records import TIME_MAX_NS
from dfs.rules.namespace.refusals import as_answer
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import Tables
from master.state import (
    clock_jumps,
    founding,
    level,
    recovery,
    remains,
    repair,
    search,
    sessions,
    snapshots,
    trash,
)
from master.state.activity import alerts, audit, feed
from master.state.chunks import chunk_tails, file_chunks, registry, replicas, space_samples
from master.state.commands import (
    AdjustCounts,
    AdjustInode,
    AdoptReplicas,
    ApplyOperations,
    AttachInode,
    BeginSession,
    ChangeReplicas,
    CloseEnd,
    CommandBatch,
    DropSnapshot,
    EndRecovery,
    EndSession,
    EvictLost,
    ForgetDeletions,
    ForgetLost,
    IndexNames,
    KeepLost,
    MendRecords,
    NoteAccesses,
    NoteEpochs,
    NoteSilence,
    OddNamesFlagged,
    ProtectSnapshot,
    PruneFeed,
    RaiseCopies,
    RaiseLevel,
    ReapOrphans,
    RestoreName,
    SetFeed,
    SetMode,
    SetServer,
    ShowSnapshot,
    SkipSnapshot,
    StrikeServer,
    SweepPast,
    TakeNumbers,
    TakeSnapshot,
    WakeKept,
)
from master.state.erasure import commands as erasing
from master.state.erasure import history as erased_history
from master.state.erasure import present as erased_present
from master.state.erasure.webdav_notes import DropVacated, drop_vacated
from master.state.files import (
    access_times,
    copy_moves,
    deferred_sizes,
    effects,
    name_index,
    numbers,
    odd_names,
    orphans,
)
from master.state.identities.commands import assign_identity, pass_identity
from master.state.mirror import commands as mirror_commands
from master.state.mirror import landing, pins, staging
from master.state.mirror import records as mirror
from master.state.mirror.volumes import follow_volume
from master.state.old_levels import (
    AT_REST,
    HARDWARE,
    KEPT_TRUNCATIONS,
    READ_ONLY_TRASH,
    REWIND,
    SPEED,
)
from master.state.packs import (
    idleness,
    inode_classes,
    pack_commands,
    pack_recovery,
    packing,
    storage_classes,
    unreadable_packs,
)
from master.state.packs.tiering_records import PutUses, ReturnFile
from master.state.quotas import quota_moves, quota_rules, quota_use
from master.state.snapshots import occasions, view
from master.state.transaction import Observer, Transaction
from master.state.trash import detached_files, read_only, restoring
from master.state.volumes import (
    credential_commands,
    credentials,
    junctions,
    reservations,
    shards,
    volume_borders,
    volume_holds,
)
from master.state.volumes.confinement import Confinement

# Operations that also change records outside the namespace.
_BEYOND_ROWS: dict[type, Callable[[Transaction, Rows, Any], Answer]] = {
    ops.AllocateChunks: file_chunks.allocate_chunks,
    ops.CommitWrite: file_chunks.commit_write,
    ops.ReplaceChunk: file_chunks.replace_chunk,
    ops.SetClass: inode_classes.set_class,
    ops.SetQuota: quota_rules.set_quota,
    ops.InheritQuota: quota_rules.inherit_quota,
    ops.MakeJunction: junctions.make_junction,
    ops.RemoveJunction: junctions.remove_junction,
}


def _perform(
    transaction: Transaction, command: ApplyOperations, is_mirror: bool, numbered: Numbered
) -> Answer:
    operation = numbered.operation
    transaction.sender, transaction.is_answered = command.session, numbered.at_ns > 0
    transaction.operation, transaction.called_ns = operation, numbered.at_ns
    caller: Credentials | None = getattr(operation, "caller", None)
    if type(operation) is ops.ReplaceChunk and not file_chunks.commits_write(
        transaction, operation
    ):
        caller = None
    transaction.uid = 0 if caller is None else trash.who(transaction.tables, caller)
    transaction.empties, transaction.keep = 0, getattr(operation, "keep", 0)
    if type(operation) is not ops.Unlink:
        transaction.days.clear()
    if isinstance(operation, ops.SetAttributes) and operation.size_bytes == 0:
        transaction.empties = operation.inode
    if isinstance(operation, ops.SetAttributes) and transaction.level < KEPT_TRUNCATIONS:
        transaction.keep = 0
    if transaction.quota_growth and not quota_use.is_deferring(transaction):
        quota_use.settle(transaction)
    try:
        if is_mirror:
            raise mirror.read_only()
        if isinstance(operation, ops.DropReplicas):
            return replicas.drop_replicas(transaction, operation, command.least_replicas)
        if isinstance(operation, ops.TakeRoom):
            return quota_rules.reserve_quota(transaction, operation)
        if not transaction.is_answered:
            volume_holds.check(transaction.tables, operation)
            if transaction.level >= READ_ONLY_TRASH:
                read_only.check(transaction.tables, operation)
        rows = numbers.rows_for(transaction, numbered)
        rows.flags_odd_names = transaction.level >= PLAIN_NAMES
        # A client that has answered has applied this rule itself, unless it is older.
        rows.refuses_plain_names = rows.flags_odd_names and not transaction.is_answered
        if type(operation) is ops.CloneChunks:
            volume_borders.check_clone(transaction.tables, operation)
        if is_from_snapshot(operation):
            rows = Rows(view.View(transaction.tables), rows.now_ns)
        if type(operation) in _BEYOND_ROWS:
            return _BEYOND_ROWS[type(operation)](transaction, rows, operation)
        answer = RULES[type(operation)](rows, operation)
        if transaction.check_rows is not None:
            transaction.check_rows(rows)
        if ops.reassigns(operation):
            quota_moves.check(transaction.tables, rows, operation, transaction.sender)
        elif not transaction.is_answered and type(operation) is not ops.ChargeDirectory:
            quota_rules.check(transaction, rows)
    except Failure as failure:
        return _refused(failure)
    effects.carry_out(transaction, rows)
    return answer


def _recorded(
    recorder: audit.Recorder, perform: Callable[[Numbered], Answer], numbered: Numbered
) -> Answer:
    operation: Any = numbered.operation
    what, answer = recorder.describe(operation), perform(numbered)
    if what is not None and _took_effect(operation, answer):
        recorder.add(what, operation.caller)
    return answer


def _took_effect(operation: object, answer: Answer) -> bool:
    if isinstance(operation, ops.ReplaceChunk) and isinstance(answer, ChunkMap):
        # With the handle 0 the masters choose one, so the answer does not tell.
        return any(operation.handle in (0, chunk.handle) for chunk in answer.chunks)
    return type(answer) is not Refused


def _restore_name(transaction: Transaction, command: RestoreName) -> object:
    volume_holds.must_be_writable(transaction.tables, command.to_directory)
    answer = restoring.restore_name(transaction, command)
    audit.note_restore(transaction, command)
    return answer


def _apply_operations(transaction: Transaction, command: ApplyOperations) -> Submitted:
    recorder = audit.Recorder.of(transaction, command.session)
    credential = credentials.of_session(transaction.tables, command.session)
    confinement = Confinement(transaction, command.session, credential) if credential else None
    try:
        perform = partial(_perform, transaction, command, mirror.is_mirror(transaction.tables))
        if confinement is not None:
            perform = partial(confinement.perform, perform)
            transaction.check_rows = confinement.check_rows
        if recorder is not None:
            perform = partial(_recorded, recorder, perform)
        if transaction.observer is not None and transaction.level >= REWIND:
            perform = partial(transaction.observer, transaction, perform)
        return sessions.apply_operations(transaction, command, perform)
    finally:
        quota_use.settle(transaction)
        if confinement is not None:
            confinement.close()
            transaction.check_rows = None
        if recorder is not None:
            recorder.close()
        transaction.sender, transaction.is_answered, transaction.empties = 0, False, 0
        transaction.keep, transaction.operation, transaction.called_ns = 0, None, 0
        transaction.days.clear()


def _raise_level(transaction: Transaction, command: RaiseLevel) -> Done:
    before = transaction.level
    answer = level.raise_level(transaction, command)
    if before < snapshots.LEVEL <= command.level:
        snapshots.begin(transaction)
    if before < AT_REST <= command.level:
        storage_classes.begin(transaction.tables, is_new=command.is_new)
        recovery.freeze_late(transaction)
    if before < SPEED <= command.level:
        founding.begin(transaction.tables, command.founding)
    if command.is_new and before < HARDWARE and command.level >= REWIND:  # no node was older
        snapshots.begin_hourly(transaction)
    if before < PLAIN_NAMES <= command.level:
        odd_names.begin(transaction.tables)
    return answer


_COMMANDS: dict[type, Callable[[Transaction, Any], object]] = {
    ApplyOperations: _apply_operations,
    BeginSession: sessions.begin_session,
    EndSession: remains.end_session,
    remains.ExpectRemains: remains.expect_remains,
    remains.LeaveRemains: remains.leave_remains,
    remains.NoteLocks: remains.note_locks,
    remains.PassRemains: remains.pass_remains,
    DropRemains: remains.drop_remains,
    NoteSilence: sessions.note_silence,
    TakeNumbers: numbers.take_numbers,
    reservations.ReserveInodes: reservations.reserve_inodes,
    reservations.ReserveChunks: reservations.reserve_chunks,
    detached_files.DetachFile: detached_files.detach_file,
    SetVolume: volume_borders.set_volume,
    BindVolume: volume_borders.bind_volume,
    HoldVolume: volume_holds.hold_volume,
    PutShard: shards.put_shard,
    SpaceSample: space_samples.add_sample,
    ReapOrphans: orphans.reap_orphans,
    SetServer: registry.set_server,
    NoteEpochs: registry.note_epochs,
    NoteAccesses: access_times.note_accesses,
    ForgetDeletions: registry.forget_deletions,
    ChangeReplicas: replicas.change_replicas,
    RaiseCopies: replicas.raise_copies,
    SetMode: registry.set_mode,
    StrikeServer: registry.strike_server,
    AdoptReplicas: recovery.adopt_replicas,
    EndRecovery: recovery.end_recovery,
    MendRecords: repair.repair_records,
    AdjustInode: repair.adjust_inode,
    AttachInode: repair.attach_inode,
    AdjustCounts: repair.adjust_counts,
    RaiseLevel: _raise_level,
    CloseEnd: deferred_sizes.close_end,
    RestoreName: _restore_name,
    WakeKept: trash.wake_kept,
    ForgetLost: trash.forget_lost,
    EvictLost: trash.evict_lost,
    KeepLost: trash.keep_lost,
    OddNamesFlagged: odd_names.end,
    IndexNames: name_index.index_names,
    AssignIdentity: assign_identity,
    PassIdentity: pass_identity,
    ExpectCopyMove: copy_moves.expect_copy_move,
    SetFeed: feed.set_feed,
    PruneFeed: feed.prune_feed,
    AuditSettings: audit.set_audit,
    RecordEvents: audit.record_events,
    AuditMoved: audit.audit_moved,
    ExpectSearch: search.expect_search,
    TakeSnapshot: snapshots.take_snapshot,
    ShowSnapshot: snapshots.show_snapshot,
    DropSnapshot: snapshots.drop_snapshot,
    ProtectSnapshot: snapshots.protect_snapshot,
    SkipSnapshot: snapshots.skip_snapshot,
    Alert: alerts.put_alert,
    DismissAlert: alerts.dismiss_alert,
    SweepPast: effects.sweep_past,
    SetSchedule: snapshots.set_schedule,
    SetAccess: snapshots.set_access,
    NoteTime: clock_jumps.note_time,
    ResetTime: clock_jumps.reset_time,
    pack_commands.NoteLeftovers: pack_recovery.note_leftovers,
    pack_commands.AdoptBody: pack_recovery.adopt_body,
    pack_commands.AdoptPacked: pack_recovery.adopt_packed,
    pack_commands.AdoptUnpacked: pack_recovery.adopt_unpacked,
    pack_commands.EndSearch: pack_recovery.end_search,
    pack_commands.PutClass: storage_classes.put_class,
    pack_commands.PlanReplicas: packing.plan_replicas,
    pack_commands.CommitPacked: packing.commit_packed,
    pack_commands.ReplaceBody: packing.replace_body,
    pack_commands.ReplacePiece: packing.replace_piece,
    pack_commands.CountDead: packing.count_dead,
    pack_commands.BeginUnpacking: packing.begin_unpacking,
    pack_commands.CommitUnpacked: packing.commit_unpacked,
    pack_commands.FollowClasses: inode_classes.follow_classes,
    pack_commands.NoteReadCheck: unreadable_packs.note_read_check,
    pack_commands.SetChunkClasses: inode_classes.set_chunk_classes,
    pack_commands.CutTail: chunk_tails.cut_tail,
    pack_commands.NoteBusy: packing.note_busy,
    pack_commands.ForgetObjects: packing.forget_objects,
    pack_commands.PassOnIdle: idleness.pass_on,
    PutUses: idleness.put_uses,
    ReturnFile: idleness.return_file,
    mirror_commands.PutSite: staging.put_site,
    mirror_commands.PutMark: staging.put_mark,
    mirror_commands.PutReceived: staging.put_received,
    StageRows: staging.stage_rows,
    StageExtent: staging.stage_extent,
    mirror_commands.SweepStaged: staging.sweep_staged,
    mirror_commands.BeginLanding: landing.begin_landing,
    mirror_commands.LandRows: landing.land_rows,
    CreateCredential: credentials.create_credential,
    RevokeCredential: credential_commands.revoke_credential,
    ResumeCredential: credential_commands.resume_credential,
    LimitCredential: credential_commands.limit_credential,
    FollowCredential: credential_commands.follow_credential,
    FollowRetained: credential_commands.follow_retained,
    FollowVolume: follow_volume,
    PinVersion: pins.pin_version,
    erasing.PutErasure: erasing.put_erasure,
    erasing.MarkInodes: erasing.mark_inodes,
    erasing.MarkSnapshots: erasing.mark_snapshots,
    erasing.PutCleaning: erasing.put_cleaning,
    erasing.RemoveNames: erased_present.remove_names,
    erasing.DropTraces: erased_present.drop_traces,
    erasing.EraseOldNames: erased_history.erase_old_names,
    erasing.EraseOldRows: erased_history.erase_old_rows,
    erasing.BlankOldLists: erased_history.blank_old_lists,
    DropVacated: drop_vacated,
}
# What has to be true before some commands. A mirror refuses operations one by one.
_GUARDS: dict[type, Callable[[Tables], None]] = {
    **dict.fromkeys((RestoreName, AttachInode, pack_commands.PassOnIdle), mirror.must_be_writable),
    **dict.fromkeys((AssignIdentity, PassIdentity, ExpectCopyMove), mirror.must_be_writable),
    **dict.fromkeys((TakeSnapshot, ReapOrphans), mirror.must_be_whole),
    **dict.fromkeys((MendRecords, AdjustInode), mirror.before_repair),
    **dict.fromkeys((ProtectSnapshot, SkipSnapshot), occasions.must_have_level),
    **dict.fromkeys((Alert, DismissAlert), occasions.must_have_level),
    **dict.fromkeys((erasing.RemoveNames, DropVacated, ReturnFile), mirror.must_be_writable),
    **dict.fromkeys((erasing.EraseOldNames, erasing.EraseOldRows), mirror.must_be_whole),
}


def _refused(failure: Failure) -> Refused:
    """Turn the failure into an answer.

    Failures that mean that this node is broken are raised again.
    """
    if failure.code is Code.DISK:
        raise failure
    return as_answer(failure)


class StateMachine:
    """The replicated state. Only this object changes its tables."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self.observer: Observer | None = None  # while this master leads

    def apply(self, command: bytes) -> list[Any]:
        """Apply an encoded `CommandBatch`: one answer per command, in order.

        Answers are `Submitted`, `Done` or `Refused`. A batch that cannot be decoded changes nothing
        and gets a single answer, `Refused` with BAD_MESSAGE. A bad command in a good batch gets
        that answer, too.
        """
        try:
            batch = decode_as(CommandBatch, command)
            if not 0 <= batch.now_ns <= TIME_MAX_NS:
                raise Failure(Code.BAD_MESSAGE, f"{batch.now_ns} cannot be a time")
        except Failure as failure:
            return [as_answer(failure)]
        transaction = Transaction(self._tables, batch.now_ns)
        transaction.observer = self.observer
        has_jumped = clock_jumps.follow(transaction)
        answers = [_apply(transaction, encoded) for encoded in batch.commands]
        if has_jumped or any(type(answer) is not Refused for answer in answers):
            transaction.commit()
        return answers


def _apply(transaction: Transaction, encoded: bytes) -> object:
    try:
        command = decode(encoded)
        handler = _COMMANDS.get(type(command))
        if handler is None:
            text = f"{type(command).__name__} is no command of the log"
            raise Failure(Code.BAD_MESSAGE, text)
        if guard := _GUARDS.get(type(command)):
            guard(transaction.tables)
        return handler(transaction, command)
    except Failure as failure:
        return _refused(failure)
