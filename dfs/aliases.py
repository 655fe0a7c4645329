"""The old names of what has moved or was renamed, so that older programs keep working.

An old module is the same object as its new one. Nothing in this project uses an old name.
Add no further renames: each is patched in at import. `tests/test_aliases.py` checks the old names.
In both tables an indented line continues its row.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Callable, Sequence
from functools import cached_property, partial, wraps
from importlib.machinery import ModuleSpec, PathFinder
from operator import attrgetter
from types import ModuleType
from typing import Any

# A package, or `old>new` packages, and then modules or packages in it: `old=new`, or `unchanged`.
_MODULES = """
chunkserver control=leader frozen=snapshot_sync neighbours=local_reads
    own_address=advertised_address settling=resync waiting=chain_waits
chunkserver.disk arrivals=incoming lane=io_threads streams=background_sync told_end=deferred_size
    turns=chunk_queues
chunkserver.packs>dfs.http http_client=client
chunkserver.scrub pace=throttle survey=precheck
chunkserver>chunkserver.disk block_table damage datadir format headers lane=io_threads quarantine
    replica sectors store
chunkserver>chunkserver.resync comparison=compare
chunkserver>chunkserver.scrub pace=throttle scrub_service=service scrub_state=state verify=precheck
dfs unknown_format=errors
dfs.cli cluster=target
dfs.cli.files manner=copy_options
dfs.cli.files>dfs.library access cluster_side holes sides
dfs.cli.operators asking=chunkserver_queries checks=fsck_client leases=lease_tables
    locks=lock_tables screen=status_screen
dfs.cli.operators>dfs.admin chunkservers health overview quota_trees
dfs.cli>dfs.admin chunkservers health overview
dfs.cli>dfs.cli.files cat cp du find get local_side ls mkdir mv put rm standard=streams stat
    transfer walk
dfs.cli>dfs.cli.operators asking=chunkserver_queries checks=fsck_client disk drain fsck info node
    screen=status_screen scrub status
dfs.cli>dfs.client tree
dfs.cli>dfs.client.masters masters=direct_queries one_master=direct_queries
dfs.cli>dfs.library access cluster_side sides
dfs.client pause=snapshot_pause
dfs.client.chunks copying=copy_on_write data_map=holes neighbours=local_reads places=preallocation
dfs.client.file changing=modification history=data_versions known=data_cache open_end=deferred_size
    read_ahead=reader small=inline_data uncommitted=dirty unsynced=data_versions
dfs.client.file>dfs.client shared
dfs.client.file>dfs.client.chunks grid=packet holes
dfs.client.masters asking=direct_queries opens=session
dfs.client.rows caches=dependent_caches held=cache local=local_changes numbers=inode_numbers
dfs.client>dfs.client.chunks chunk_map=locations chunk_read=reader chunk_write=writer grid=packet
    servers
dfs.client>dfs.client.file budget dirty file_reader=reader file_state=state open_file
    read_ahead=reader read_cache uncommitted=dirty unsynced=data_versions write_back write_errors
dfs.client>dfs.client.masters leader session
dfs.files acting=user_files
dfs.files>dfs.gateway.common history names=ancestors rights
dfs.http>dfs.gateway.common meter=metrics process
dfs.namespace history=snapshot_inodes
dfs.people>dfs.gateway.accounts factors=second_factor guesses=login_throttle machine=system_users
    visitor=principal
dfs.rpc encryption=tls_contexts exchange=service keys=key_report peer=endpoint
dfs.runtime ahead=write_ahead_log news=broadcast programs=subprocesses through=shielding
dfs.runtime.real manager=sd_notify
dfs.s3>dfs ready_answers=retired standing=retired
dfs.s3>dfs.files content inheritance
dfs.s3>dfs.gateway.common turns=election
dfs.s3>dfs.gateway.s3.api call calls=routing cors form_calls forms headers listings lock_calls
    object_calls payload removal_calls settings_calls upload_calls
dfs.s3>dfs.gateway.s3.auth access=authorization accounts admission=mount_access
    conditions=policy_conditions context=policy_context grants=acls keys remarks=policy_warnings
    signing=sigv4 signing_v2=sigv2
dfs.s3>dfs.gateway.s3.store buckets directories documents encryption events expiry files
    foreign_names=non_utf8_keys lifecycle locks notices=notifications objects paths record restored
    sealing=cipher uploads versions walk
dfs.s3>dfs.http access_log proxies tls
dfs.web.api>dfs.gateway.web.api access=credentials shapes=schemas short=shortcuts
dfs.web>dfs.files leftovers
dfs.gateway.web>dfs.gateway.workers confinement
dfs.web>dfs.gateway.web admission=authentication heirs=shared_file_replacement kept=earlier_files
    loans=share_rights moving=move_by_copy news=feed_reader proofs=login_checks running=job_runner
    shrinker=thumbnail_worker work=job_steps
dfs>dfs.chunk checksums
dfs>dfs.config config_file=loader config_keys=unknown_keys keys=key_file toml_text units
dfs>dfs.daemon hangups logs mountinfo process reloading
dfs>dfs.gateway people=accounts s3 web
dfs>dfs.metrics instruments
dfs>dfs.namespace permissions
dfs>dfs.rpc known_masters=master_addresses other_cluster=wrong_cluster
dfs>dfs.upgrade levels
fuse changers=set_id_credentials keeping=supervisor killed=killed_callers restarts=syscall_restarts
    tasks=task_dump told=kernel_cache
master upkeep=operators
master.backup work=actions
master.check asking=replica_queries driving=runner ledger=collector mending=repair rows=table_reader
master.chunks absences=missing_replicas census=replica_audit pace=repair_throttle reach=reachability
    recovery=disaster_recovery settle_plan=resync_plan settling=resync
master.chunks>dfs.chunk redundancy
master.clients room=disk_space
master.clients>master.history feed trash trash_limits
master.leases accesses=access_times attendance=lease_clock book=table fights=contention
    forecast=speculative_state giver=grants keeper=size_recovery numbers=inode_numbers
    put_off=postponed rehearsal=dry_run telling=row_replies
master.locks book=table
master.raft changes=membership_changes founding=bootstrap greeting=hello guests=learners
    library=pysyncobj_adapter reach=reachability turns=follower_batching
master.snapshots>master.history.snapshots surplus=retention
master.state accesses=access_times mending=repair open_ends=deferred_sizes trash_shares=trash_usage
master.state>dfs.namespace attributes creation directories refusals removal renaming xattrs
master>master.backup dump=format dumps meta_command=command meta_work=actions opening refounding
    survivor
master>master.check checking=service
master>master.chunks census=replica_audit chunkservers=servers deletions disk_drain=drain fleet
    outflows=fleet placement recovery=disaster_recovery repair repair_pace=repair_throttle
    repair_plan repair_queue repair_steps replica_notes reports settle_plan=resync_plan
    settling=resync
master>master.clients sessions
master>master.history snapshots
master>master.state commands
"""

# A present module, and then its old names. Several may share one target: `a,b=module:`.
#   old=new              `module:new` is in another module, and `module:` has the same name there
#   Class.old=new        a method
#   Class.old=.new       an attribute of instances; `.module:function` computes it
#   function(old)=new    a parameter of a function, method or class. A wrapper takes both names
#   Class[old]=new       the same for hot paths: no wrapper, and only the old name is a keyword
#   Class()=function     a function of `dfs.retired` that converts the constructor's old arguments
_NAMES = """
chunkserver.chain Turn,Turns=chunkserver.disk.chunk_queues: check_range=dfs.retired:
chunkserver.chain_waits WaitingRequests.around=dfs.retired:
chunkserver.data_path TOLD_PER_TIMEOUT=REPORTS_PER_TIMEOUT
chunkserver.disk.blocks Blocks.forget=drop_cache Blocks.cut=truncate
chunkserver.disk.chunk_queues Turns=ChunkQueues
chunkserver.disk.damage Damage.told=reported
chunkserver.disk.datadir DataDir.make_room_for_name=free_space_for_name
    DataDir.has_room_for=has_space_for
chunkserver.disk.deferred_size ToldEnd=DeferredSize DeferredSize.tell=advance
chunkserver.disk.format runs_in=dfs.layout:
chunkserver.disk.headers ANNOUNCED_BLOCKS=dfs.retired:
chunkserver.disk.incoming Arrivals=IncomingReplicas
chunkserver.disk.moving Moving=ReplicaMover
chunkserver.disk.quarantine Kept=QuarantineEntry
chunkserver.disk.replica Replica.told_end=deferred_size Replica.tell_end=store_deferred_size
    Replica.cut=truncate
chunkserver.disk.store Entry=ReplicaEntry Store.cut=truncate Store.take_news=take_unreported
    Store.unsettle=fence_until_resync Store.news=.has_unreported
chunkserver.leader TOLD_AFTER_S=LOG_AFTER_S
chunkserver.local_reads Neighbours=LocalReads
chunkserver.resync.compare Cure=BlockRepair cures=block_repairs
chunkserver.resync.member SettlingMember=ResyncMember
chunkserver.resync.source SettlingSource=ResyncSource
chunkserver.scrub Walk,verify=chunkserver.scrub.walk:
chunkserver.scrub.precheck Survey=Precheck
chunkserver.scrub.throttle Pace=Throttle
dfs.cli.files.changes tell=print_changes
dfs.cli.files.copy_options Manner=CopyOptions
dfs.cli.files.cp copy(manner)=options
dfs.cli.files.get get(manner)=options
dfs.cli.files.local_side LocalSide.entries(tell)=report
dfs.cli.files.put put(manner)=options
dfs.cli.files.transfer Manner=dfs.cli.files.copy_options: Transfer(manner)=options
dfs.cli.files.trash HOW=dfs.library.cluster_history:
dfs.cli.files.versions all_versions=dfs.library.cluster_history:
    Version=dfs.library.cluster_history:Earlier
dfs.cli.measurements ROOM_BYTES=SPACE_BYTES forget_pages=drop_cached_pages
dfs.cli.operators.chunkserver_queries Told=ServerReply
dfs.cli.operators.drain Pace=DrainRate
dfs.cli.operators.fsck told=finding_line Repair.told=lines Repair.mended=.repaired
    Repair(mended)=repaired
dfs.cli.operators.fsck_client Checked.mendable=repairable Checks.mend=repair
dfs.cli.operators.gateways networks(told)=values
dfs.cli.operators.key Told=ServerKeys report(told)=replies
dfs.cli.operators.lease_tables WORTH_TELLING_S=SHOWN_FROM_S lease_report(told)=overview
    leases_as_dict(told)=overview
dfs.cli.operators.lock_tables lock_report(told)=overview locks_as_dict(told)=overview
dfs.cli.operators.notices Steady=Debouncer Debouncer.told=.reported Debouncer(told)=reported
dfs.cli.operators.scrub status_report(told)=replies quarantine_report(told)=replies
dfs.cli.operators.watch Memory=StateFile StateFile.told=load
dfs.cli.output quoted=dfs.errors:
dfs.cli.sizes SIZE_END=dfs.config.units:
dfs.cli.target Session=CommandSession
dfs.client.chunks.holes told_data_map=reported_data_map
dfs.client.chunks.local_reads Neighbours=LocalChunks LocalChunks.forget=invalidate
dfs.client.chunks.locations ChunkLocations.forget=invalidate ChunkLocations.cut_done=truncation_done
    ChunkLocations.cuts_done=truncations_done ChunkLocations.cuts_reported=truncations_reported
    ChunkLocations.cuts_reported(cuts)=truncations
dfs.client.chunks.preallocation Place=dfs.client.masters.session: Places=ChunkPreallocator
    ChunkPreallocator.forget=invalidate
dfs.client.chunks.reader ChunkReader.is_at_hand=.is_cached
dfs.client.chunks.stalls TOLD_AFTER_S=LOG_AFTER_S TOLD_EVERY_S=LOG_EVERY_S
dfs.client.chunks.writer MEND_AGAIN_S=REPAIR_AGAIN_S
dfs.client.client AT_REST_NS=dfs.client.files:
dfs.client.file.data_cache KnownFile.forget_chunks=invalidate_chunks
dfs.client.file.deferred_size OpenEnd=DeferredSize DeferredSize.may_tell=may_send_end
    DeferredSize.tell=attach_end
dfs.client.file.dirty UNTOLD=UNKNOWN_WRITE
    Uncommitted.cut=truncate
dfs.client.file.inline_data SmallFile.forget=invalidate
dfs.client.file.modification ROOM_BEHIND_BYTES=ALLOCATED_END_BYTES
dfs.client.file.read_cache ReadCache.cut_out=evict
dfs.client.file.reader MOST_CUT_OUT=MOST_EVICTED FileReader.forget=invalidate
dfs.client.file.state SET_ID_BITS,ROOM_BEHIND_BYTES=dfs.client.file.modification:
    FileState.is_removed=.dfs.retired:
dfs.client.file.write_back WriteBack.discard=dfs.retired:
    WriteBack.carry_out_cuts=finish_truncations
dfs.client.file.write_errors WriteErrors.tell_who_relies_on_it=raise_unreported
    WriteErrors.told=reported
dfs.client.files Files.forget_chunks=invalidate_chunks Files.log_untold=log_unreported_errors
dfs.client.masters.commit_queue Loss.untold=unreported CommitQueue.room=wait_for_space
    Loss[untold]=unreported
dfs.client.masters.leader TOLD_AFTER_S=LOG_AFTER_S Leader.forget_introduction=reset_introduction
dfs.client.masters.session LEARN_MASTERS_EVERY,OF_DATA,AGAIN_S=dfs.client.masters.sessions:
    Opens.leave,Opens.is_used,Opens.let_go=dfs.retired: Place=PreallocatedChunk
    Room=QuotaReservation Session=ClientSession Opens.tell=report Opens.tell_all=report_all
    ClientSession.rooms=reservations ClientSession(rooms)=reservations
dfs.client.masters.sessions Sessions.leave_inode=dfs.retired:
dfs.client.rows.cache Names.forget=invalidate HeldRows.forget=invalidate
    HeldRows.forget_contents=evict_contents
dfs.client.rows.dependent_caches Attempt.is_in_the_way=conflicts Caches.forget=invalidate
    Caches.forget_all=invalidate_all NoCaches.forget=invalidate NoCaches.forget_all=invalidate_all
dfs.client.rows.inode_state InodeState.is_new=.dfs.retired: InodeState.cuts=truncations
    InodeState.forgetting=invalidating InodeState[cuts]=truncations
    InodeState[forgetting]=invalidating
dfs.client.rows.leases Leases.is_unseen=dfs.retired:
dfs.client.rows.quotas QuotaRoom=QuotaReservations QuotaReservations.settle=release
dfs.client.shared OpenFiles.forget_chunks=invalidate_chunks
dfs.client.snapshot_pause Pause.told=answered Pause(forget_chunks)=invalidate_chunks
dfs.config LOG_FORMATS=dfs.config.loader:
dfs.errors refusal=unknown_format
dfs.files.copying S3_RECORD=dfs.files.encrypted:RECORD
dfs.files.trees item_of=dfs.gateway.web.job_steps: PAGE=dfs.files.user_files:
dfs.gateway.accounts.failed_logins FORGOTTEN_S=EXPIRY_S
    Counts.run=.job.run
dfs.gateway.accounts.favourites Favourites.follow=dfs.retired:follow_favourites
dfs.gateway.accounts.login_throttle FORGOTTEN_S=EXPIRY_S FIRST_FORGOTTEN_S=FIRST_EXPIRY_S
dfs.gateway.accounts.mail MailSender.run=.job.run
dfs.gateway.accounts.principal Visitor=Principal
dfs.gateway.accounts.sessions Session=LoginSession
dfs.gateway.accounts.shares Shares.follow_identity=dfs.retired:follow_share
dfs.gateway.common.ancestors Way=Ancestry Ways=AncestryFinder
dfs.gateway.common.rights Node.way=ancestry Right.loan=share_id Right.lent=shared_inode
    Right[loan]=share_id Node[way]=ancestry Finder(ways)=ancestries
dfs.gateway.people.identities Identities.run=.job.run
dfs.gateway.s3.api.call Parts.remarks=warnings Parts(remarks)=warnings
dfs.gateway.s3.api.forms HEAD_MAX_BYTES=dfs.http.forms:
dfs.gateway.s3.api.object_calls document(told)=fields
dfs.gateway.s3.auth.keys Keys.known=dfs.retired:not_cached
    Keys.known_identity=dfs.retired:not_cached
dfs.gateway.s3.auth.policy_context said_of_object=object_headers
dfs.gateway.s3.auth.policy_warnings Remarks=PolicyWarnings
dfs.gateway.s3.gateway Again=dfs.retired: Gateway.answer_again=dfs.retired:not_cached
    Gateway.ready_answers=.dfs.retired:ReadyAnswers
dfs.gateway.s3.http DRAINED_BYTES,FIRST_BYTES,HEAD_BYTES,HEAD_MAX_BYTES=dfs.http.connection:
    LINGER_S,RECEIVE_BYTES,about_of,QUICK_S=dfs.http.connection: LENGTH_DIGITS=dfs.http.connection:
dfs.gateway.s3.server HANDSHAKE_S=dfs.http.server:
dfs.gateway.s3.store.buckets MEND_S=REPAIR_S Buckets.mend=repair
    Buckets.keep_closed=.job.run
dfs.gateway.s3.store.directories entries=dfs.gateway.s3.store.files:Files.entries
    entries(files)=self
dfs.gateway.s3.store.documents ATTEMPTS=dfs.files.documents: KEPT=dfs.retired:
dfs.gateway.s3.store.encryption to_read=dfs.gateway.s3.store.restored:
dfs.gateway.s3.store.expiry Expiry.run=.job.run
dfs.gateway.s3.store.files CHANGE,DISCARD_S,TOKEN_BYTES,Stamp=dfs.files.user_files:
    stamp_of=dfs.files.user_files:
dfs.gateway.s3.store.notifications Delivery.run=.job.run
dfs.gateway.s3.store.objects KEY_MAX_BYTES,can_be=dfs.gateway.s3.store.paths:
    transfer=dfs.files.content: Keeper=VersionArchive Objects.at_hand=cached New=NewFile
    Rules.keeper=archive Rules[keeper]=archive
dfs.gateway.s3.store.uploads Uploads.forget=purge
dfs.cli.operators.user P,registry_of=dfs.cli.operators.accounts:
dfs.gateway.search.indexer Indexer.run=.job.run
dfs.gateway.search.service Service.report=dfs.retired:report_search
dfs.gateway.web.admin.charts Samples.run=.job.run
dfs.gateway.web.api.content wish_of=save_options_of Options.wish=for_saving receive(wish)=options
dfs.gateway.web.api.search FOLDERS_MAX,TIME_S=dfs.gateway.search.finding:
dfs.gateway.web.authentication visitor_of=principal_of
dfs.gateway.web.call Call.visitor=principal Call.promotions=.dfs.retired:
dfs.gateway.web.comments Comments.run=dfs.retired:run_jobs
    Comments.follow_identity=dfs.retired:follow_comments
dfs.gateway.web.conditions Wish=SaveOptions
dfs.gateway.web.editing.saver Saver.run=.job.run
dfs.gateway.web.job_steps Place=JobTarget
dfs.gateway.web.jobs Jobs.make_room=free_up_space
dfs.gateway.web.login_checks Proofs=LoginChecks
dfs.gateway.web.markdown COMMAND=dfs.retired:MARKDOWN_COMMAND
dfs.gateway.web.name_locks NameLocks.run=.job.run
dfs.gateway.web.parts Parts.parsing=.dfs.retired:
    Parts.guesses=.dfs.retired: Parts.ways=.ancestries Parts.proofs=.login_checks
    Parts.loans=.share_rights Parts.finder(visitor)=principal
dfs.gateway.web.saving ATTEMPTS=dfs.files.replacing:
    UMASK,Destination.as_root,Destination.mode,Destination.create=dfs.retired:
    Destination.wish=.options Destination(wish)=options Destination.of(wish)=options
dfs.gateway.web.share_rights Loans=ShareRights ShareRights.heirs=.replacements
    ShareRights(ways)=ancestries ShareRights.rights_on(visitor)=principal
    ShareRights.rights_on(way)=ancestry
dfs.gateway.web.shared_file_replacement Heirs=Replacements Replacements.lent_at_name=shared_at_name
    SETTLE_S=RECORD_S Replacements.settle=record
    Replacements.run=.job.run
dfs.gateway.web.thumbnail_worker NOBODY=dfs.gateway.workers.confinement:
    COMMAND=dfs.retired:THUMBNAIL_COMMAND
dfs.gateway.web.thumbnails TIMEOUT_S=dfs.gateway.workers.pool: output_of=dfs.retired:
    log=dfs.gateway.web.gateway:
dfs.runtime.subprocesses filtered=dfs.retired:
dfs.gateway.web.uploads Uploads.forget=purge
    Uploads.run=.job.run
dfs.gateway.web.zip_format Entry=ZipEntry
dfs.http.connection Connection.answer_at_once=dfs.retired:
dfs.http.proxies Proxies.shown=dfs.retired:client_in_head
dfs.http.tls RECORD_BYTES,TlsStream=dfs.runtime.tls:
dfs.http.webhook NoRedirects=dfs.retired: problem_of=dfs.http.outgoing:
dfs.library.access require=dfs.client.tree:
dfs.library.cluster_side TOKEN_BYTES=dfs.files.user_files:
    CAPABILITY,inherit,ClusterTarget.share,ClusterTarget.know=dfs.retired:
    S3_RECORD=dfs.files.encrypted:RECORD ClusterSide.entries(tell)=report
    ClusterSource.file=.version.file ClusterSource()=source_arguments
    ClusterTarget()=target_arguments
dfs.library.sides Side.entries(tell)=report
dfs.local.down Tell=Report down(tell)=report
dfs.local.gateway Tell=Report start(tell)=report
dfs.local.up Wish=UpOptions Tell=Report up(wish)=options up(tell)=report wanted_state(wish)=options
dfs.local.web start(tell)=report
dfs.namespace.acls Entry=AclEntry
dfs.namespace.directories Entry=DirectoryEntry
dfs.namespace.extents finish_cuts=finish_truncations finish_cuts(cuts)=truncations
dfs.namespace.locks first_in_the_way=first_conflict
dfs.namespace.quotas is_untold=is_unassigned
dfs.namespace.rows Rows.forget_inode=delete_inode
dfs.retired stamps=dfs.gateway.s3.gateway: Form=CacheEntry Program=CacheEntry Known=CacheEntry
    form_of=not_cached
dfs.rpc.endpoint Endpoint.guests=.inbound
dfs.rpc.outbox Outbox.room=wait_for_space
dfs.rpc.service Received=dfs.rpc.calls:
dfs.runtime.broadcast News=Broadcast Broadcast.tell=notify_all
dfs.runtime.real.sd_notify tell=notify
dfs.runtime.shielding see_through=run_shielded
dfs.upgrade.chunkservers Tell=Progress ChunkserverDirectory.convert(tell)=report
dfs.upgrade.directories check_way_back=check_can_undo convert(tell)=report undo(tell)=report
    finish(tell)=report
dfs.upgrade.levels UNTOLD=UNREPORTED
dfs.upgrade.masters Place=LogPosition Tell=Progress MasterDirectory.convert(tell)=report
fuse.command FORCED_TIMES,SILENT_S=fuse.unmounting:
fuse.flags MountFlags.ioctl(room_bytes)=capacity_bytes
fuse.invalidation ForgetInode=InvalidateInode ForgetName=InvalidateName ForgetPages=InvalidatePages
fuse.kernel_cache PAGES_S=dfs.retired: KernelCache.shortened=.dfs.retired:
    KernelCache.forget=invalidate KernelCache.forget_all=invalidate_all ON_WAY_S=IN_FLIGHT_S
    KernelCache.names_told=cached_names
fuse.memory give_back_at_rest=trim_when_idle RESTING_REQUESTS=IDLE_REQUESTS
fuse.metrics FuseMeter(names_told)=cached_names
fuse.mounting LOOK_S=dfs.retired: TOLD_AFTER_S=LOG_AFTER_S Place=MountOptions
    make_way=prepare_mountpoint
fuse.mountpoints USERS_TOLD=USERS_MAX
fuse.own_keys K,V=dfs.lru:
fuse.pages Pages.are_out_of_the_way=may_be_ignored
fuse.processes Identity.as_told=as_dict watch(told)=about
fuse.root SETTLED_AFTER_S=CHECKS_END_AFTER_S Root.settle=end_checks
fuse.set_id_credentials Changers=SetIdCredentials
fuse.space MountSpace(changers)=credentials
fuse.syscall_restarts Attempt.is_in_the_way=conflicts Words=Signature
    Restarts.until_forgotten=until_invalidated Attempt.words=.signature
    Restarts(forget_attributes)=invalidate_attributes Restarts(forget_names)=invalidate_names
fuse.xattrs Xattrs.forget_capability=invalidate_capability
master.backup.actions Fetch.tell=.progress Fetch(tell)=progress
master.backup.command snapshots=dumps
master.backup.opening mending=remedy
master.check.audit Audit.tell=notify Audit.ledger=.collector Audit.news=.progress
master.check.collector FindingCollector.mend_of=remedy_of Ledger=FindingCollector
master.check.findings Settle=ResyncChunk Mend=Remedy Found.mend=.remedy Found(mend)=remedy
    describe(mend)=remedy
master.check.repair Mending=FindingRepair Tell=Dispatch FindingRepair(tell)=dispatch
master.check.replica_queries Asking=ReplicaQueries
master.check.runner Driver=CheckRunner
master.check.service Checking=CheckService
master.check.snapshot_paths SnapshotPaths.told=locate
master.chunks.disaster_recovery Recovery.under_way=in_progress
master.chunks.missing_replicas Absences=MissingReplicas
master.chunks.placement room=capacity
master.chunks.reachability ServerReach=ServerReachability
master.chunks.repair Repair.has_room_elsewhere=has_space_elsewhere Repair.let_stay=cancel_moves
    Repair.pace=.throttle Repair(settling)=resync
master.chunks.repair_queue RepairQueue,Rest,Resting=dfs.retired: Departure=PendingMove
    Departures=PendingMoves PendingMoves.let_stay=cancel_moves PendingMoves.is_hurried=is_urgent
    Backoff=dfs.retired:Resting BackoffEntry=dfs.retired:Rest
master.chunks.repair_steps RepairSteps(settling)=resync
master.chunks.repair_throttle Pace=RepairThrottle
master.chunks.replica_audit Census=ReplicaAudit ReplicaAudit(settling)=resync
master.chunks.reports Reports(settling)=resync
master.chunks.resync Entry=dfs.retired:ResyncEntry IDLE_S=master.chunks.work_queue: Settling=Resync
    Resync.is_settled=is_resynced Resync.until_settled=until_resynced
    Resync.on_settled=.on_resynced Resync.may_work=dfs.retired:
master.chunks.servers AWAY_EPOCHS=dfs.retired: Chunkservers.absences=.missing_replicas
    Chunkservers.makes_room=.frees_space
master.clients SESSION_ID_BYTES=master.clients.requests:
master.clients.disk_space Room=DiskSpace
master.clients.names NAMES_TOLD=NAMES_LISTED
master.clients.operations Operations.makes_room=.frees_space Operations(settling)=resync
master.clients.reaper MENDED_S=UNREADABLE_RETRY_S RIPENING=WATCHED_BATCHES
master.history.audit AuditService.run=.job.run
master.history.feed KEPT_WITHOUT_ROOM_NS=KEPT_WHEN_FULL_NS
    FeedReader.run=.job.run
master.history.snapshots.retention Surplus=Retention
master.history.snapshots.service SnapshotService.has_scheduled=dfs.retired:
master.history.snapshots.taking Taking(settling)=resync
master.history.trash Trash.lacks_room=.lacks_space
master.history.trash_limits TrashLimits.is_spent=dfs.retired: TrashLimits.lacks_room=lacks_space
    TrashLimits.makes_room=frees_space TrashLimits.makes_room_for_names=frees_space_for_names
    TrashLimits.snapshots_give_way=.snapshots_can_free_space
master.leadership Leadership.lock_book=.lock_table Leadership.settling=.resync
    Leadership.upkeep=.maintenance
master.leases.access_times Accesses=AccessTimes
master.leases.claims overstepped=first_violation
master.leases.dry_run rehearse=dry_run
master.leases.grants LeaseSource.has_room=has_space Giver=LeaseGranter Giving=LeaseSource
    LeaseSource.may_give=may_grant LeaseGranter.give=grant LeaseGranter.give_along=grant_along
    LeaseGranter.in_the_way=.conflicts LeaseSource.book=.table LeaseSource.keeper=.size_recovery
master.leases.holders LeaseHolders.all_told=all_reported
master.leases.inode_numbers Numbers=InodeNumbers
master.leases.lease_clock Attendance=LeaseClock
master.leases.leases Leases.has_room=has_space Leases.may_give=may_grant
    Leases.until_told=until_reported Leases.until_more_told=until_next_report
    Leases.until_obeyed=until_confirmed Leases.attendance=.lease_clock Leases.book=.table
    Leases.keeper=.size_recovery
master.leases.overdue OverdueRecalls.settle=resolve
master.leases.overview HOLDERS_TOLD=HOLDERS_LISTED
master.leases.postponed PutOff=Postponed Asking=RequestRecalls
master.leases.row_replies Giver=Granter tell=reply_with_rows Granter.give=grant
    Granter.give_along=grant_along tell(giver)=granter
master.leases.size_recovery KEEPER=RECOVERY_SESSION Keeper=SizeRecovery Settler=Resyncer
    Resyncer.until_settled=until_resynced SizeRecovery.settled=note_resynced
    SizeRecovery(book)=table SizeRecovery.run(settler)=resyncer
    SizeRecovery.run(until_told)=until_reported
master.leases.speculative_state Forecast=SpeculativeState
master.leases.table LeaseBook=LeaseTable LeaseTable.give=grant
master.locks.overview LocksOverview(book)=table
master.locks.service LockService.ask_keepers=ask_delegates LockService(book)=table
master.locks.table LockBook=LockTable LockedFile.in_the_way=first_conflict LockedFile.tell=update
    LockedFile.keeper=.delegate LockedFile[keeper]=delegate
master.operators Upkeep=Maintenance Maintenance(settling)=resync
master.raft.bootstrap Founding=Bootstrap
master.raft.core Core.teach=add_learner Core.begin_anew=reset_learner Core.dismiss=remove_learner
    Core.turns=.batching
master.raft.follower_batching Turns=FollowerBatching
master.raft.formats Entry=LogEntry
master.raft.learners GUEST_S=LEARNER_S Guests=Learners Learners.invite=add Learners.see_off=remove
master.raft.membership_changes MembershipChanges.give_way=transfer_if_unreachable
    Changes=MembershipChanges MembershipChanges(guests)=learners
master.raft.node NEARLY=master.raft.membership_changes: GUEST_S=master.raft.learners:
    RaftNode.rehearse=.dry_run
master.raft.proposals Proposals.under_way=in_flight
master.raft.reachability Reachability.news=alive_message Reachability.told=reported
    Reach=Reachability
master.raft.snapshots check_room=check_free_space
master.raft.transport PeerTransport.has_room=has_space
master.state.chunkmap INDEX_END,POINT_READS=dfs.namespace.extents:
master.state.chunks clear_beyond_end,finish_cuts=dfs.namespace.extents:
master.state.effects note_deletion=master.state.references:
master.state.past Past.sweep(going)=deleting
master.state.queries Lacks=master.chunks.missing_replicas:
    find_inode,inode_record,attributes,lookup,read_directory=dfs.namespace.queries:
    read_link,get_xattr,list_xattrs=dfs.namespace.queries:
master.state.quota_use room_of=reservation_of decode_room=decode_reservation
    put_room=put_reservation
master.state.quotas take_room=reserve_quota
master.state.records NUMBER_END,ID_END,TIME_MIN_NS,TIME_MAX_NS=dfs.namespace.records:
    FIRST_COOKIE,BLOCK_BYTES_OF_STAT,DIRECTORY_SIZE_BYTES,key=dfs.namespace.records:
    key2,key_number,Inode,encode_entry=dfs.namespace.records:
    decode_entry,encode_index,decode_index,encode_blob=dfs.namespace.records:
    decode_blob,range_of=dfs.namespace.records: Session=SessionRecord
master.state.repair mend_records=repair_records
master.state.snapshots GOING=DELETING Record.told=to_message going=deleting
master.state.trash passes_over=dfs.retired:
"""


def _rows(table: str) -> list[list[str]]:
    return [row.split() for row in table.replace("\n ", " ").strip().splitlines()]


NAMES = {module: names for module, *names in _rows(_NAMES)}
MODULES = {
    f"{packages.split('>')[0]}.{name.split('=')[0]}": (
        f"{packages.split('>')[-1]}.{name.split('=')[-1]}"
    )
    for packages, *names in _rows(_MODULES)
    for name in names
}


def present_name(module: str) -> str:
    """Return the name that a module has now. The longest prefix counts."""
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
        if name == "fuse":  # in an editable installation, fusepy would be found first
            return PathFinder.find_spec(name, [os.path.dirname(os.path.dirname(__file__))])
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
    pairs = (pair.split("=") for pair in NAMES[module.__name__])
    names = {old: new for olds, new in pairs for old in olds.split(",")}

    def find(name: str) -> Any:
        if name not in names:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        place, _, new = names[name].lstrip(".").rpartition(":")
        source = importlib.import_module(place) if place else module
        return attrgetter(new or name.split(".")[-1])(source)

    def forward(name: str) -> Callable[..., object]:
        return lambda *arguments, **keywords: find(name)(*arguments, **keywords)

    vars(module)["__getattr__"] = find
    for old, new in names.items():
        if old[-1] in ")]":
            _take_old_calls(module, old, new)
        elif "." in old:
            owner, name = old.split(".")
            cls = vars(module)[owner]
            if new[0] != ".":
                setattr(cls, name, forward(old) if ":" in new else vars(cls)[new])
            elif ":" not in new:
                setattr(cls, name, property(attrgetter(new[1:]), partial(_set, new[1:])))
            elif "__slots__" in vars(cls):
                setattr(cls, name, property(forward(old)))
            else:
                setattr(cls, name, cached_property(forward(old)))
                vars(cls)[name].__set_name__(cls, name)


def _set(path: str, instance: object, value: object) -> None:
    owner, _, name = path.rpartition(".")
    setattr(attrgetter(owner)(instance) if owner else instance, name, value)


def _take_old_calls(module: ModuleType, call: str, new: str) -> None:
    """Carry out an entry like `function(old)=new`."""
    path, old = call[:-1].replace("[", "(").split("(")
    above, _, name = path.rpartition(".")
    owner = getattr(module, above) if above else module
    if isinstance(cls := getattr(owner, name), type):
        owner, name = cls, "__new__" if issubclass(cls, tuple) else "__init__"
    bound = getattr(owner, name)
    function = getattr(bound, "__func__", bound)
    if call[-1] == "]":
        variables = (old if each == new else each for each in function.__code__.co_varnames)
        function.__code__ = function.__code__.replace(co_varnames=tuple(variables))
        return

    def renaming(*arguments: object, **keywords: object) -> object:
        if old in keywords and new not in keywords:
            keywords[new] = keywords.pop(old)
        return function(*arguments, **keywords)

    def converting(self: object, *arguments: object, **keywords: object) -> None:
        if len(arguments) + len(keywords.keys() - only_named) < function.__code__.co_argcount:
            function(self, *arguments, **keywords)
        else:  # the old calls have more arguments
            convert = getattr(importlib.import_module("dfs.retired"), new)
            function(self, *convert(*arguments, **keywords))

    only_named = function.__kwdefaults__ or {}
    wrapper = wraps(function)(renaming if old else converting)
    setattr(owner, name, wrapper if bound is function else classmethod(wrapper))


def install() -> None:
    """Make the old names importable. `import dfs` does that."""
    sys.meta_path.insert(0, _Importer())
