"""The old names of what has moved or was renamed, so that older programs keep working.

An old module is the same object as its new one. Nothing in this project uses an old name.
Whoever moves or renames a public name adds it here; `tests/test_aliases.py` names what
lacks.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Sequence
from functools import partial
from importlib.machinery import ModuleSpec, PathFinder
from operator import attrgetter
from types import ModuleType
from typing import Any

# Old module or package -> new one. The longest prefix counts.
MODULES = {
    "chunkserver.disk.arrivals": "chunkserver.disk.incoming",
    "chunkserver.disk.lane": "chunkserver.disk.io_threads",
    "chunkserver.disk.streams": "chunkserver.disk.background_sync",
    "chunkserver.disk.told_end": "chunkserver.disk.deferred_size",
    "chunkserver.disk.turns": "chunkserver.disk.chunk_queues",
    "chunkserver.frozen": "chunkserver.snapshot_sync",
    "chunkserver.neighbours": "chunkserver.local_reads",
    "chunkserver.own_address": "chunkserver.advertised_address",
    "chunkserver.scrub.pace": "chunkserver.scrub.throttle",
    "chunkserver.scrub.survey": "chunkserver.scrub.precheck",
    "chunkserver.settling": "chunkserver.resync",
    "chunkserver.waiting": "chunkserver.chain_waits",
    "dfs.checksums": "dfs.chunk.checksums",
    "dfs.cli.files.access": "dfs.library.access",
    "dfs.cli.files.cluster_side": "dfs.library.cluster_side",
    "dfs.cli.files.holes": "dfs.library.holes",
    "dfs.cli.files.manner": "dfs.cli.files.copy_options",
    "dfs.cli.files.sides": "dfs.library.sides",
    "dfs.cli.operators.asking": "dfs.cli.operators.chunkserver_queries",
    "dfs.cli.operators.checks": "dfs.cli.operators.fsck_client",
    "dfs.cli.operators.chunkservers": "dfs.admin.chunkservers",
    "dfs.cli.operators.health": "dfs.admin.health",
    "dfs.cli.operators.leases": "dfs.cli.operators.lease_tables",
    "dfs.cli.operators.locks": "dfs.cli.operators.lock_tables",
    "dfs.cli.operators.screen": "dfs.cli.operators.status_screen",
    "dfs.client.chunks.copying": "dfs.client.chunks.copy_on_write",
    "dfs.client.chunks.neighbours": "dfs.client.chunks.local_reads",
    "dfs.client.chunks.places": "dfs.client.chunks.preallocation",
    "dfs.client.file.changing": "dfs.client.file.modification",
    "dfs.client.file.history": "dfs.client.file.data_versions",
    "dfs.client.file.known": "dfs.client.file.data_cache",
    "dfs.client.file.open_end": "dfs.client.file.deferred_size",
    "dfs.client.file.small": "dfs.client.file.inline_data",
    "dfs.client.masters.asking": "dfs.client.masters.direct_queries",
    "dfs.client.pause": "dfs.client.snapshot_pause",
    "dfs.client.rows.caches": "dfs.client.rows.dependent_caches",
    "dfs.client.rows.held": "dfs.client.rows.cache",
    "dfs.client.rows.local": "dfs.client.rows.local_changes",
    "dfs.client.rows.numbers": "dfs.client.rows.inode_numbers",
    "dfs.config_file": "dfs.config.loader",
    "dfs.config_keys": "dfs.config.unknown_keys",
    "dfs.files.acting": "dfs.files.user_files",
    "dfs.files.history": "dfs.gateway.common.history",
    "dfs.files.names": "dfs.gateway.common.ancestors",
    "dfs.files.rights": "dfs.gateway.common.rights",
    "dfs.hangups": "dfs.daemon.hangups",
    "dfs.http.meter": "dfs.gateway.common.metrics",
    "dfs.http.process": "dfs.gateway.common.process",
    "dfs.instruments": "dfs.metrics.instruments",
    "dfs.keys": "dfs.config.key_file",
    "dfs.known_masters": "dfs.rpc.master_addresses",
    "dfs.levels": "dfs.upgrade.levels",
    "dfs.logs": "dfs.daemon.logs",
    "dfs.mountinfo": "dfs.daemon.mountinfo",
    "dfs.namespace.history": "dfs.namespace.snapshot_inodes",
    "dfs.other_cluster": "dfs.rpc.wrong_cluster",
    "dfs.people": "dfs.gateway.accounts",
    "dfs.people.factors": "dfs.gateway.accounts.second_factor",
    "dfs.people.guesses": "dfs.gateway.accounts.login_throttle",
    "dfs.people.machine": "dfs.gateway.accounts.system_users",
    "dfs.people.visitor": "dfs.gateway.accounts.principal",
    "dfs.process": "dfs.daemon.process",
    "dfs.reloading": "dfs.daemon.reloading",
    "dfs.rpc.encryption": "dfs.rpc.tls_contexts",
    "dfs.rpc.keys": "dfs.rpc.key_report",
    "dfs.rpc.peer": "dfs.rpc.endpoint",
    "dfs.runtime.ahead": "dfs.runtime.write_ahead_log",
    "dfs.runtime.news": "dfs.runtime.broadcast",
    "dfs.runtime.programs": "dfs.runtime.subprocesses",
    "dfs.runtime.real.manager": "dfs.runtime.real.sd_notify",
    "dfs.runtime.through": "dfs.runtime.shielding",
    "dfs.s3": "dfs.gateway.s3",
    "dfs.s3.access": "dfs.gateway.s3.auth.authorization",
    "dfs.s3.access_log": "dfs.http.access_log",
    "dfs.s3.accounts": "dfs.gateway.s3.auth.accounts",
    "dfs.s3.admission": "dfs.gateway.s3.auth.mount_access",
    "dfs.s3.buckets": "dfs.gateway.s3.store.buckets",
    "dfs.s3.call": "dfs.gateway.s3.api.call",
    "dfs.s3.calls": "dfs.gateway.s3.api.routing",
    "dfs.s3.conditions": "dfs.gateway.s3.auth.policy_conditions",
    "dfs.s3.content": "dfs.files.content",
    "dfs.s3.context": "dfs.gateway.s3.auth.policy_context",
    "dfs.s3.cors": "dfs.gateway.s3.api.cors",
    "dfs.s3.directories": "dfs.gateway.s3.store.directories",
    "dfs.s3.documents": "dfs.gateway.s3.store.documents",
    "dfs.s3.encryption": "dfs.gateway.s3.store.encryption",
    "dfs.s3.events": "dfs.gateway.s3.store.events",
    "dfs.s3.expiry": "dfs.gateway.s3.store.expiry",
    "dfs.s3.files": "dfs.gateway.s3.store.files",
    "dfs.s3.foreign_names": "dfs.gateway.s3.store.non_utf8_keys",
    "dfs.s3.form_calls": "dfs.gateway.s3.api.form_calls",
    "dfs.s3.forms": "dfs.gateway.s3.api.forms",
    "dfs.s3.grants": "dfs.gateway.s3.auth.acls",
    "dfs.s3.headers": "dfs.gateway.s3.api.headers",
    "dfs.s3.inheritance": "dfs.files.inheritance",
    "dfs.s3.keys": "dfs.gateway.s3.auth.keys",
    "dfs.s3.lifecycle": "dfs.gateway.s3.store.lifecycle",
    "dfs.s3.listings": "dfs.gateway.s3.api.listings",
    "dfs.s3.lock_calls": "dfs.gateway.s3.api.lock_calls",
    "dfs.s3.locks": "dfs.gateway.s3.store.locks",
    "dfs.s3.notices": "dfs.gateway.s3.store.notifications",
    "dfs.s3.object_calls": "dfs.gateway.s3.api.object_calls",
    "dfs.s3.objects": "dfs.gateway.s3.store.objects",
    "dfs.s3.paths": "dfs.gateway.s3.store.paths",
    "dfs.s3.payload": "dfs.gateway.s3.api.payload",
    "dfs.s3.proxies": "dfs.http.proxies",
    "dfs.s3.ready_answers": "dfs.retired",
    "dfs.s3.record": "dfs.gateway.s3.store.record",
    "dfs.s3.remarks": "dfs.gateway.s3.auth.policy_warnings",
    "dfs.s3.removal_calls": "dfs.gateway.s3.api.removal_calls",
    "dfs.s3.restored": "dfs.gateway.s3.store.restored",
    "dfs.s3.sealing": "dfs.gateway.s3.store.cipher",
    "dfs.s3.settings_calls": "dfs.gateway.s3.api.settings_calls",
    "dfs.s3.signing": "dfs.gateway.s3.auth.sigv4",
    "dfs.s3.signing_v2": "dfs.gateway.s3.auth.sigv2",
    "dfs.s3.tls": "dfs.http.tls",
    "dfs.s3.turns": "dfs.gateway.common.election",
    "dfs.s3.upload_calls": "dfs.gateway.s3.api.upload_calls",
    "dfs.s3.uploads": "dfs.gateway.s3.store.uploads",
    "dfs.s3.versions": "dfs.gateway.s3.store.versions",
    "dfs.s3.walk": "dfs.gateway.s3.store.walk",
    "dfs.toml_text": "dfs.config.toml_text",
    "dfs.units": "dfs.config.units",
    "dfs.unknown_format": "dfs.errors",
    "dfs.web": "dfs.gateway.web",
    "dfs.web.admission": "dfs.gateway.web.authentication",
    "dfs.web.api.access": "dfs.gateway.web.api.credentials",
    "dfs.web.api.shapes": "dfs.gateway.web.api.schemas",
    "dfs.web.api.short": "dfs.gateway.web.api.shortcuts",
    "dfs.web.heirs": "dfs.gateway.web.shared_file_replacement",
    "dfs.web.kept": "dfs.gateway.web.earlier_files",
    "dfs.web.leftovers": "dfs.files.leftovers",
    "dfs.web.loans": "dfs.gateway.web.share_rights",
    "dfs.web.moving": "dfs.gateway.web.move_by_copy",
    "dfs.web.news": "dfs.gateway.web.feed_reader",
    "dfs.web.proofs": "dfs.gateway.web.login_checks",
    "dfs.web.running": "dfs.gateway.web.job_runner",
    "dfs.web.shrinker": "dfs.gateway.web.thumbnail_worker",
    "dfs.web.work": "dfs.gateway.web.job_steps",
    "fuse.changers": "fuse.set_id_credentials",
    "fuse.keeping": "fuse.supervisor",
    "fuse.killed": "fuse.killed_callers",
    "fuse.restarts": "fuse.syscall_restarts",
    "fuse.tasks": "fuse.task_dump",
    "master.backup.work": "master.backup.actions",
    "master.check.asking": "master.check.replica_queries",
    "master.check.driving": "master.check.runner",
    "master.check.ledger": "master.check.collector",
    "master.check.mending": "master.check.repair",
    "master.check.rows": "master.check.table_reader",
    "master.chunks.absences": "master.chunks.missing_replicas",
    "master.chunks.census": "master.chunks.replica_audit",
    "master.chunks.pace": "master.chunks.repair_throttle",
    "master.chunks.reach": "master.chunks.reachability",
    "master.chunks.recovery": "master.chunks.disaster_recovery",
    "master.chunks.redundancy": "dfs.chunk.redundancy",
    "master.chunks.settle_plan": "master.chunks.resync_plan",
    "master.chunks.settling": "master.chunks.resync",
    "master.clients.feed": "master.history.feed",
    "master.clients.room": "master.clients.disk_space",
    "master.clients.trash": "master.history.trash",
    "master.clients.trash_limits": "master.history.trash_limits",
    "master.leases.accesses": "master.leases.access_times",
    "master.leases.attendance": "master.leases.lease_clock",
    "master.leases.book": "master.leases.table",
    "master.leases.forecast": "master.leases.speculative_state",
    "master.leases.giver": "master.leases.grants",
    "master.leases.keeper": "master.leases.size_recovery",
    "master.leases.numbers": "master.leases.inode_numbers",
    "master.leases.put_off": "master.leases.postponed",
    "master.leases.rehearsal": "master.leases.dry_run",
    "master.leases.telling": "master.leases.row_replies",
    "master.locks.book": "master.locks.table",
    "master.raft.changes": "master.raft.membership_changes",
    "master.raft.founding": "master.raft.bootstrap",
    "master.raft.greeting": "master.raft.hello",
    "master.raft.guests": "master.raft.learners",
    "master.raft.library": "master.raft.pysyncobj_adapter",
    "master.raft.reach": "master.raft.reachability",
    "master.raft.turns": "master.raft.follower_batching",
    "master.snapshots": "master.history.snapshots",
    "master.snapshots.surplus": "master.history.snapshots.retention",
    "master.state.accesses": "master.state.access_times",
    "master.state.mending": "master.state.repair",
    "master.state.open_ends": "master.state.deferred_sizes",
    "master.state.trash_shares": "master.state.trash_usage",
}

# Present module -> "old=new ...". `Class.old=new` is a method; `old=module:new` is in another
# module, and `old=module:` has the same name there. `Class.old=.new` is an attribute of instances.
NAMES = {
    "chunkserver.data_path": "TOLD_PER_TIMEOUT=REPORTS_PER_TIMEOUT",
    "chunkserver.disk.blocks": "Blocks.forget=drop_cache Blocks.cut=truncate",
    "chunkserver.disk.chunk_queues": "Turns=ChunkQueues",
    "chunkserver.disk.damage": "Damage.told=reported",
    "chunkserver.disk.datadir": (
        "DataDir.make_room_for_name=free_space_for_name DataDir.has_room_for=has_space_for"
    ),
    "chunkserver.disk.deferred_size": "ToldEnd=DeferredSize DeferredSize.tell=advance",
    "chunkserver.disk.format": "runs_in=dfs.layout:",
    "chunkserver.disk.incoming": "Arrivals=IncomingReplicas",
    "chunkserver.disk.moving": "Moving=ReplicaMover",
    "chunkserver.disk.quarantine": "Kept=QuarantineEntry",
    "chunkserver.disk.replica": (
        "Replica.told_end=deferred_size Replica.tell_end=store_deferred_size Replica.cut=truncate"
    ),
    "chunkserver.disk.store": (
        "Entry=ReplicaEntry Store.cut=truncate Store.take_news=take_unreported "
        "Store.unsettle=fence_until_resync Store.news=.has_unreported"
    ),
    "chunkserver.leader": "TOLD_AFTER_S=LOG_AFTER_S",
    "chunkserver.local_reads": "Neighbours=LocalReads",
    "chunkserver.resync.compare": "Cure=BlockRepair cures=block_repairs",
    "chunkserver.resync.member": "SettlingMember=ResyncMember",
    "chunkserver.resync.source": "SettlingSource=ResyncSource",
    "chunkserver.scrub.precheck": "Survey=Precheck",
    "chunkserver.scrub.throttle": "Pace=Throttle",
    "dfs.cli.files.changes": "tell=print_changes",
    "dfs.cli.files.copy_options": "Manner=CopyOptions",
    "dfs.cli.files.trash": "HOW=dfs.library.cluster_history:",
    "dfs.cli.files.versions": (
        "Version=dfs.library.cluster_history:Earlier all_versions=dfs.library.cluster_history:"
    ),
    "dfs.cli.measurements": "ROOM_BYTES=SPACE_BYTES forget_pages=drop_cached_pages",
    "dfs.cli.operators.chunkserver_queries": "Told=ServerReply",
    "dfs.cli.operators.drain": "Pace=DrainRate",
    "dfs.cli.operators.fsck": "told=finding_line Repair.told=lines Repair.mended=.repaired",
    "dfs.cli.operators.fsck_client": "Checked.mendable=repairable Checks.mend=repair",
    "dfs.cli.operators.key": "Told=ServerKeys",
    "dfs.cli.operators.lease_tables": "WORTH_TELLING_S=SHOWN_FROM_S",
    "dfs.cli.operators.notices": "Steady=Debouncer Debouncer.told=.reported",
    "dfs.cli.operators.watch": "Memory=StateFile StateFile.told=load",
    "dfs.cli.target": "Session=CommandSession",
    "dfs.client.chunks.holes": "told_data_map=reported_data_map",
    "dfs.client.chunks.local_reads": "Neighbours=LocalChunks LocalChunks.forget=invalidate",
    "dfs.client.chunks.locations": (
        "ChunkLocations.forget=invalidate ChunkLocations.cut_done=truncation_done "
        "ChunkLocations.cuts_done=truncations_done "
        "ChunkLocations.cuts_reported=truncations_reported"
    ),
    "dfs.client.chunks.preallocation": (
        "Places=ChunkPreallocator ChunkPreallocator.forget=invalidate"
    ),
    "dfs.client.chunks.reader": "ChunkReader.is_at_hand=.is_cached",
    "dfs.client.chunks.stalls": "TOLD_AFTER_S=LOG_AFTER_S TOLD_EVERY_S=LOG_EVERY_S",
    "dfs.client.chunks.writer": "MEND_AGAIN_S=REPAIR_AGAIN_S",
    "dfs.client.file.data_cache": "KnownFile.forget_chunks=invalidate_chunks",
    "dfs.client.file.deferred_size": (
        "OpenEnd=DeferredSize DeferredSize.may_tell=may_send_end DeferredSize.tell=attach_end"
    ),
    "dfs.client.file.dirty": "UNTOLD=UNKNOWN_WRITE Uncommitted.cut=truncate",
    "dfs.client.file.inline_data": "SmallFile.forget=invalidate",
    "dfs.client.file.modification": "ROOM_BEHIND_BYTES=ALLOCATED_END_BYTES",
    "dfs.client.file.read_cache": "ReadCache.cut_out=evict",
    "dfs.client.file.reader": "MOST_CUT_OUT=MOST_EVICTED FileReader.forget=invalidate",
    "dfs.client.file.write_back": "WriteBack.carry_out_cuts=finish_truncations",
    "dfs.client.file.write_errors": (
        "WriteErrors.tell_who_relies_on_it=raise_unreported WriteErrors.told=reported"
    ),
    "dfs.client.files": (
        "Files.forget_chunks=invalidate_chunks Files.log_untold=log_unreported_errors"
    ),
    "dfs.client.masters.commit_queue": "Loss.untold=unreported CommitQueue.room=wait_for_space",
    "dfs.client.masters.leader": (
        "TOLD_AFTER_S=LOG_AFTER_S Leader.forget_introduction=reset_introduction"
    ),
    "dfs.client.masters.session": (
        "Place=PreallocatedChunk Room=QuotaReservation Session=ClientSession Opens.tell=report "
        "Opens.tell_all=report_all ClientSession.rooms=reservations"
    ),
    "dfs.client.rows.cache": (
        "Names.forget=invalidate HeldRows.forget=invalidate HeldRows.forget_contents=evict_contents"
    ),
    "dfs.client.rows.dependent_caches": (
        "Attempt.is_in_the_way=conflicts Caches.forget=invalidate "
        "Caches.forget_all=invalidate_all NoCaches.forget=invalidate "
        "NoCaches.forget_all=invalidate_all"
    ),
    "dfs.client.rows.inode_state": "InodeState.cuts=truncations InodeState.forgetting=invalidating",
    "dfs.client.rows.quotas": "QuotaRoom=QuotaReservations QuotaReservations.settle=release",
    "dfs.client.shared": "OpenFiles.forget_chunks=invalidate_chunks",
    "dfs.client.snapshot_pause": "Pause.told=answered",
    "dfs.errors": "refusal=unknown_format",
    "dfs.files.copying": "S3_RECORD=dfs.files.encrypted:RECORD",
    "dfs.files.trees": "item_of=dfs.gateway.web.job_steps: PAGE=dfs.files.user_files:",
    "dfs.gateway.accounts.failed_logins": "FORGOTTEN_S=EXPIRY_S",
    "dfs.gateway.accounts.login_throttle": "FORGOTTEN_S=EXPIRY_S FIRST_FORGOTTEN_S=FIRST_EXPIRY_S",
    "dfs.gateway.accounts.principal": "Visitor=Principal",
    "dfs.gateway.accounts.sessions": "Session=LoginSession",
    "dfs.gateway.common.ancestors": "Way=Ancestry Ways=AncestryFinder",
    "dfs.gateway.common.rights": "Node.way=ancestry Right.loan=share_id Right.lent=shared_inode",
    "dfs.gateway.s3.api.call": "Parts.remarks=warnings",
    "dfs.gateway.s3.api.forms": "HEAD_MAX_BYTES=dfs.http.forms:",
    "dfs.gateway.s3.auth.keys": (
        "Keys.known=dfs.retired:not_cached Keys.known_identity=dfs.retired:not_cached"
    ),
    "dfs.gateway.s3.auth.policy_context": "said_of_object=object_headers",
    "dfs.gateway.s3.auth.policy_warnings": "Remarks=PolicyWarnings",
    "dfs.gateway.s3.gateway": (
        "Again=dfs.retired:CacheEntry Gateway.answer_again=dfs.retired:not_cached"
    ),
    "dfs.gateway.s3.http": (
        "DRAINED_BYTES=dfs.http.connection: FIRST_BYTES=dfs.http.connection: "
        "HEAD_BYTES=dfs.http.connection: HEAD_MAX_BYTES=dfs.http.connection: "
        "LINGER_S=dfs.http.connection: RECEIVE_BYTES=dfs.http.connection: "
        "about_of=dfs.http.connection:"
    ),
    "dfs.gateway.s3.server": "HANDSHAKE_S=dfs.http.server:",
    "dfs.gateway.s3.store.buckets": "MEND_S=REPAIR_S Buckets.mend=repair",
    "dfs.gateway.s3.store.directories": "entries=dfs.gateway.s3.store.files:Files.entries",
    "dfs.gateway.s3.store.files": (
        "CHANGE=dfs.files.user_files: DISCARD_S=dfs.files.user_files: "
        "TOKEN_BYTES=dfs.files.user_files:"
    ),
    "dfs.gateway.s3.store.objects": (
        "Keeper=VersionArchive Objects.at_hand=cached New=NewFile Rules.keeper=archive"
    ),
    "dfs.gateway.s3.store.uploads": "Uploads.forget=purge",
    "dfs.gateway.web.api.content": "wish_of=save_options_of Options.wish=for_saving",
    "dfs.gateway.web.authentication": "visitor_of=principal_of",
    "dfs.gateway.web.call": "Call.visitor=principal",
    "dfs.gateway.web.conditions": "Wish=SaveOptions",
    "dfs.gateway.web.job_steps": "Place=JobTarget",
    "dfs.gateway.web.jobs": "Jobs.make_room=free_up_space",
    "dfs.gateway.web.login_checks": "Proofs=LoginChecks",
    "dfs.gateway.web.parts": (
        "Parts.ways=.ancestries Parts.proofs=.login_checks Parts.loans=.share_rights"
    ),
    "dfs.gateway.web.saving": (
        "ATTEMPTS=dfs.files.replacing: UMASK=dfs.retired: Destination.wish=.options"
    ),
    "dfs.gateway.web.share_rights": "Loans=ShareRights ShareRights.heirs=.replacements",
    "dfs.gateway.web.shared_file_replacement": (
        "Heirs=Replacements Replacements.lent_at_name=shared_at_name SETTLE_S=RECORD_S "
        "Replacements.settle=record"
    ),
    "dfs.gateway.web.thumbnail_worker": "NOBODY=dfs.gateway.web.confinement:",
    "dfs.gateway.web.uploads": "Uploads.forget=purge",
    "dfs.gateway.web.zip_format": "Entry=ZipEntry",
    "dfs.http.connection": "Connection.answer_at_once=dfs.retired:",
    "dfs.http.proxies": "Proxies.shown=dfs.retired:client_in_head",
    "dfs.library.cluster_side": (
        "TOKEN_BYTES=dfs.files.user_files: CAPABILITY=dfs.retired: "
        "S3_RECORD=dfs.files.encrypted:RECORD inherit=dfs.retired:"
    ),
    "dfs.local.down": "Tell=Report",
    "dfs.local.gateway": "Tell=Report",
    "dfs.local.up": "Wish=UpOptions Tell=Report",
    "dfs.namespace.acls": "Entry=AclEntry",
    "dfs.namespace.directories": "Entry=DirectoryEntry",
    "dfs.namespace.extents": "finish_cuts=finish_truncations",
    "dfs.namespace.locks": "first_in_the_way=first_conflict",
    "dfs.namespace.quotas": "is_untold=is_unassigned",
    "dfs.namespace.rows": "Rows.forget_inode=delete_inode",
    "dfs.retired": (
        "Form=CacheEntry Program=CacheEntry Known=CacheEntry form_of=not_cached "
        "stamps=dfs.gateway.s3.gateway:"
    ),
    "dfs.rpc.endpoint": "Endpoint.guests=.inbound",
    "dfs.rpc.outbox": "Outbox.room=wait_for_space",
    "dfs.runtime.broadcast": "News=Broadcast Broadcast.tell=notify_all",
    "dfs.runtime.real.sd_notify": "tell=notify",
    "dfs.runtime.shielding": "see_through=run_shielded",
    "dfs.upgrade.chunkservers": "Tell=Progress",
    "dfs.upgrade.directories": "check_way_back=check_can_undo",
    "dfs.upgrade.levels": "UNTOLD=UNREPORTED",
    "dfs.upgrade.masters": "Place=LogPosition Tell=Progress",
    "fuse.command": "FORCED_TIMES=fuse.unmounting: SILENT_S=fuse.unmounting:",
    "fuse.invalidation": (
        "ForgetInode=InvalidateInode ForgetName=InvalidateName ForgetPages=InvalidatePages"
    ),
    "fuse.kernel_cache": (
        "PAGES_S=dfs.retired: KernelCache.forget=invalidate KernelCache.forget_all=invalidate_all "
        "ON_WAY_S=IN_FLIGHT_S KernelCache.names_told=cached_names"
    ),
    "fuse.memory": "give_back_at_rest=trim_when_idle RESTING_REQUESTS=IDLE_REQUESTS",
    "fuse.mounting": "TOLD_AFTER_S=LOG_AFTER_S Place=MountOptions make_way=prepare_mountpoint",
    "fuse.mountpoints": "USERS_TOLD=USERS_MAX",
    "fuse.pages": "Pages.are_out_of_the_way=may_be_ignored",
    "fuse.processes": "Identity.as_told=as_dict",
    "fuse.root": "SETTLED_AFTER_S=CHECKS_END_AFTER_S Root.settle=end_checks",
    "fuse.set_id_credentials": "Changers=SetIdCredentials",
    "fuse.syscall_restarts": (
        "Attempt.is_in_the_way=conflicts Words=Signature "
        "Restarts.until_forgotten=until_invalidated Attempt.words=.signature"
    ),
    "fuse.xattrs": "Xattrs.forget_capability=invalidate_capability",
    "master.backup.actions": "Fetch.tell=.progress",
    "master.backup.opening": "mending=remedy",
    "master.check.audit": "Audit.tell=notify Audit.ledger=.collector Audit.news=.progress",
    "master.check.collector": "FindingCollector.mend_of=remedy_of Ledger=FindingCollector",
    "master.check.findings": "Settle=ResyncChunk Mend=Remedy Found.mend=.remedy",
    "master.check.repair": "Mending=FindingRepair Tell=Dispatch",
    "master.check.replica_queries": "Asking=ReplicaQueries",
    "master.check.runner": "Driver=CheckRunner",
    "master.check.service": "Checking=CheckService",
    "master.check.snapshot_paths": "SnapshotPaths.told=locate",
    "master.chunks.disaster_recovery": "Recovery.under_way=in_progress",
    "master.chunks.missing_replicas": "Absences=MissingReplicas",
    "master.chunks.placement": "room=capacity",
    "master.chunks.reachability": "ServerReach=ServerReachability",
    "master.chunks.repair": (
        "Repair.has_room_elsewhere=has_space_elsewhere Repair.let_stay=cancel_moves "
        "Repair.pace=.throttle"
    ),
    "master.chunks.repair_queue": (
        "Backoff.until_settled=until_resynced Rest=BackoffEntry Resting=Backoff "
        "Departure=PendingMove Departures=PendingMoves PendingMoves.let_stay=cancel_moves "
        "PendingMoves.is_hurried=is_urgent BackoffEntry.unsettled=.awaits_resync"
    ),
    "master.chunks.repair_throttle": "Pace=RepairThrottle",
    "master.chunks.replica_audit": "Census=ReplicaAudit",
    "master.chunks.resync": (
        "Entry=PendingResync Settling=Resync Resync.is_settled=is_resynced "
        "Resync.until_settled=until_resynced PendingResync.settled=.resynced "
        "Resync.on_settled=.on_resynced"
    ),
    "master.chunks.servers": (
        "AWAY_EPOCHS=dfs.retired: Chunkservers.absences=.missing_replicas "
        "Chunkservers.makes_room=.frees_space"
    ),
    "master.clients.disk_space": "Room=DiskSpace",
    "master.clients.names": "NAMES_TOLD=NAMES_LISTED",
    "master.clients.operations": "Operations.makes_room=.frees_space",
    "master.clients.reaper": "MENDED_S=UNREADABLE_RETRY_S RIPENING=WATCHED_BATCHES",
    "master.history.feed": "KEPT_WITHOUT_ROOM_NS=KEPT_WHEN_FULL_NS",
    "master.history.snapshots.retention": "Surplus=Retention",
    "master.history.trash": "Trash.lacks_room=.lacks_space",
    "master.history.trash_limits": (
        "TrashLimits.lacks_room=lacks_space TrashLimits.makes_room=frees_space "
        "TrashLimits.makes_room_for_names=frees_space_for_names "
        "TrashLimits.snapshots_give_way=.snapshots_can_free_space"
    ),
    "master.leadership": (
        "Leadership.lock_book=.lock_table Leadership.settling=.resync "
        "Leadership.upkeep=.maintenance"
    ),
    "master.leases.access_times": "Accesses=AccessTimes",
    "master.leases.claims": "overstepped=first_violation",
    "master.leases.dry_run": "rehearse=dry_run",
    "master.leases.grants": (
        "LeaseSource.has_room=has_space Giver=LeaseGranter Giving=LeaseSource "
        "LeaseSource.may_give=may_grant LeaseGranter.give=grant "
        "LeaseGranter.give_along=grant_along LeaseGranter.in_the_way=.conflicts"
    ),
    "master.leases.holders": "LeaseHolders.all_told=all_reported",
    "master.leases.inode_numbers": "Numbers=InodeNumbers",
    "master.leases.lease_clock": "Attendance=LeaseClock",
    "master.leases.leases": (
        "Leases.has_room=has_space Leases.may_give=may_grant Leases.until_told=until_reported "
        "Leases.until_more_told=until_next_report Leases.until_obeyed=until_confirmed "
        "Leases.attendance=.lease_clock Leases.book=.table Leases.keeper=.size_recovery"
    ),
    "master.leases.overdue": "OverdueRecalls.settle=resolve",
    "master.leases.overview": "HOLDERS_TOLD=HOLDERS_LISTED",
    "master.leases.postponed": "PutOff=Postponed Asking=RequestRecalls",
    "master.leases.row_replies": (
        "Giver=Granter tell=reply_with_rows Granter.give=grant Granter.give_along=grant_along"
    ),
    "master.leases.size_recovery": (
        "KEEPER=RECOVERY_SESSION Keeper=SizeRecovery Settler=Resyncer "
        "Resyncer.until_settled=until_resynced SizeRecovery.settled=note_resynced"
    ),
    "master.leases.speculative_state": "Forecast=SpeculativeState",
    "master.leases.table": "LeaseBook=LeaseTable LeaseTable.give=grant",
    "master.locks.service": "LockService.ask_keepers=ask_delegates",
    "master.locks.table": (
        "LockBook=LockTable LockedFile.in_the_way=first_conflict LockedFile.tell=update "
        "LockedFile.keeper=.delegate"
    ),
    "master.operators": "Upkeep=Maintenance",
    "master.raft.bootstrap": "Founding=Bootstrap",
    "master.raft.core": (
        "Core.teach=add_learner Core.begin_anew=reset_learner Core.dismiss=remove_learner "
        "Core.turns=.batching"
    ),
    "master.raft.follower_batching": "Turns=FollowerBatching",
    "master.raft.formats": "Entry=LogEntry",
    "master.raft.learners": (
        "GUEST_S=LEARNER_S Guests=Learners Learners.invite=add Learners.see_off=remove"
    ),
    "master.raft.membership_changes": (
        "MembershipChanges.give_way=transfer_if_unreachable Changes=MembershipChanges"
    ),
    "master.raft.node": "RaftNode.rehearse=.dry_run",
    "master.raft.proposals": "Proposals.under_way=in_flight",
    "master.raft.reachability": (
        "Reachability.news=alive_message Reachability.told=reported Reach=Reachability"
    ),
    "master.raft.snapshots": "check_room=check_free_space",
    "master.raft.transport": "PeerTransport.has_room=has_space",
    "master.state.quota_use": (
        "room_of=reservation_of decode_room=decode_reservation put_room=put_reservation"
    ),
    "master.state.quotas": "take_room=reserve_quota",
    "master.state.records": "Session=SessionRecord",
    "master.state.repair": "mend_records=repair_records",
    "master.state.snapshots": "GOING=DELETING Record.told=to_message going=deleting",
}


def present_name(module: str) -> str:
    """Return the name that a module has now."""
    prefix = module
    while prefix and prefix not in MODULES:
        prefix = prefix.rpartition(".")[0]
    return MODULES[prefix] + module.removeprefix(prefix) if prefix else module


class _Importer:
    """Imports old modules as new ones, and adds the old names to modules as they are loaded."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        importer: Any = self
        if present_name(name) != name:
            return ModuleSpec(name, importer)
        spec: Any = PathFinder.find_spec(name, path) if name in NAMES else None
        if spec is None:
            return None
        spec.loader.exec_module = partial(_load_with_old_names, spec.loader.exec_module)
        found: ModuleSpec = spec
        return found

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = importlib.import_module(present_name(module.__name__))


def _load_with_old_names(execute: Callable[[ModuleType], None], module: ModuleType) -> None:
    execute(module)
    names = dict(pair.split("=") for pair in NAMES[module.__name__].split())

    def find(name: str) -> Any:
        if name not in names:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        place, _, new = names[name].rpartition(":")
        source = importlib.import_module(place) if place else module
        return attrgetter(new or name.split(".")[-1])(source)

    def forward(name: str) -> Callable[..., object]:
        return lambda *arguments, **keywords: find(name)(*arguments, **keywords)

    for old, new in names.items():
        owner, _, method = old.partition(".")
        if method:
            cls = vars(module)[owner]
            if new.startswith("."):
                setattr(cls, method, property(attrgetter(new[1:]), partial(_set, new[1:])))
            else:
                setattr(cls, method, forward(old) if ":" in new else vars(cls)[new])
    vars(module)["__getattr__"] = find


def _set(name: str, instance: object, value: object) -> None:
    setattr(instance, name, value)


def install() -> None:
    """Make the old names importable. `import dfs` does that."""
    sys.meta_path.insert(0, _Importer())
