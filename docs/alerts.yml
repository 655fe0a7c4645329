# Alerts for a dfs cluster, a rules file of Prometheus. docs/operate/monitoring.md says for each what to do.
# The scrape jobs are expected to be named dfs-masters, dfs-chunkservers and dfs-mounts.
# With several shards, their servers need the label `shard`.
groups:
  - name: dfs-data
    rules:
      - alert: DfsUnreadableChunks
        expr: max(dfs_master_unreadable_chunks) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} chunks have no complete replica"
      - alert: DfsUnreadablePacks
        expr: max(dfs_master_degraded_packs{state="unreadable"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} packs have too few pieces to be read"
      - alert: DfsClassUnreadable
        expr: dfs_master_class_problem == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Class {{ $labels.class }} cannot be read: its {{ $labels.kind }} is lost"
      - alert: DfsClassProblem
        expr: dfs_master_class_problem == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Class {{ $labels.class }} has a problem with its {{ $labels.kind }}"
      - alert: DfsEndangeredChunks
        expr: max(dfs_master_repair_chunks{class="endangered"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} chunks are down to one replica"
      - alert: DfsUnderReplicated
        expr: max(dfs_master_under_replicated_chunks) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks lack replicas"
      - alert: DfsRepairStuck
        expr: >-
          sum by (shard) (dfs_master_repair_chunks{class=~"endangered|under-replicated"}) > 0
          and sum by (shard) (rate(dfs_master_repair_copied_bytes_total[10m])) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Chunks wait for repair, and nothing is copied"
      - alert: DfsWriteErrors
        expr: increase(dfs_client_write_errors_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Writes through {{ $labels.instance }} have failed for good"
      - alert: DfsChecksumMismatch
        expr: >-
          increase(dfs_chunkserver_checksum_mismatches_total[1h]) > 0
          or increase(dfs_client_checksum_mismatches_total[1h]) > 0
          or increase(dfs_chunkserver_disk_read_errors_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Damaged data was met at {{ $labels.instance }}"
      - alert: DfsDamagedBlocks
        expr: dfs_chunkserver_damaged_blocks > 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} damaged blocks on {{ $labels.disk }} of {{ $labels.instance }}"
      - alert: DfsQuarantined
        expr: delta(dfs_chunkserver_quarantined_files[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Damaged data on {{ $labels.disk }} of {{ $labels.instance }} was set aside"
      - alert: DfsScrubBehind
        expr: >-
          time() - dfs_chunkserver_scrub_last_pass_end_timestamp_seconds > 30 * 86400
          and dfs_chunkserver_disk_replicas > 0
        for: 7d
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.instance }} was not checked for 30 days"

  - name: dfs-availability
    rules:
      - alert: DfsProcessDown
        expr: up{job=~"dfs-.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: DfsNoLeader
        expr: >-
          (sum by (shard) (dfs_raft_leased unless dfs_raft_reached == 0)
          or 0 * count by (shard) (up{job="dfs-masters"})
          or 0 * absent(dfs_raft_leased)) < 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No master leads: nothing can be read or changed"
      - alert: DfsMasterOutOfReach
        expr: dfs_raft_reached == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The other masters cannot connect to the one at {{ $labels.instance }}"
      - alert: DfsMasterSuspect
        expr: max by (shard, master) (dfs_raft_suspect) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk, link or process of master {{ $labels.master }} is slow: see dfs status"
      - alert: DfsMasterDiskHangs
        expr: dfs_raft_flush_stalled_seconds > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of the master at {{ $labels.instance }} does not answer"
      - alert: DfsMajorityThin
        expr: >-
          sum by (shard) (up{job="dfs-masters"})
          <= floor(max by (shard) (dfs_raft_members) / 2) + 1 < max by (shard) (dfs_raft_members)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "One more master lost and the cluster stops"
      - alert: DfsManyElections
        expr: sum by (shard) (increase(dfs_raft_leaderships_total[30m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "The leader changes again and again"
      - alert: DfsFollowerLags
        expr: dfs_raft_follower_lag_entries > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.follower }} lacks {{ $value }} entries of the log"
      - alert: DfsChunkserverMissing
        expr: max(dfs_master_chunkservers{state="missing"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunkservers are not heard of"
      - alert: DfsUnregistered
        expr: dfs_chunkserver_registered == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but is registered with no leader"
      - alert: DfsMountCutOff
        expr: dfs_client_unanswered_seconds > 10 or dfs_client_session == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The mount at {{ $labels.instance }} reaches no leading master"
      - alert: DfsDiskCacheBypassed
        expr: dfs_client_disk_cache_bypassed == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of the cache at {{ $labels.instance }} hangs, is slow or fails"
      - alert: DfsChangesSavedAside
        expr: increase(dfs_client_unapplied_changes_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was cut off, and could not apply all of its changes"
      - alert: DfsClientAwaited
        expr: max(dfs_master_longest_recall_seconds) > 10
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Programs have waited {{ $value }} s for a client to let go of a file"
      - alert: DfsSnapshotLate
        expr: max(dfs_master_snapshot_late_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A scheduled snapshot has been due for {{ $value }} s"
      - alert: DfsMassChange
        expr: max(dfs_master_mass_change_alerts) > 0
        labels: {severity: critical}
        annotations:
          summary: "A client has changed many files as ransomware does"

  - name: dfs-mirror
    rules:
      - alert: DfsMirrorBehind
        expr: min by (shard) (dfs_mirror_lag_seconds) > 1800
        labels: {severity: warning}
        annotations:
          summary: "The mirror is {{ $value }} s behind its source"
      - alert: DfsMirrorSplit
        expr: max(dfs_mirror_split) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Both sites are writable"
      - alert: DfsMirrorLostChunks
        expr: max(dfs_mirror_lost_chunks) > 0
        labels: {severity: critical}
        annotations:
          summary: "The mirror lacks {{ $value }} chunks that its source cannot read"

  - name: dfs-services
    rules:
      - alert: DfsAuditBehind
        expr: max(dfs_audit_waiting_records) > 500000
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} records of the audit trail wait for a file"
      - alert: DfsErasureLate
        expr: max(dfs_master_erasures_late) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} erasures should be finished"
      - alert: DfsSearchMissing
        expr: max(dfs_search_missing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "No search process runs"
      - alert: DfsKmsFailing
        expr: dfs_kms_keys{state="expiring"} > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot unwrap {{ $value }} keys, which will expire"
      - alert: DfsKmsKeyMissing
        expr: dfs_kms_keys{state="missing"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} keys, so data cannot be read"

  - name: dfs-disks
    rules:
      - alert: DfsDiskFailed
        expr: dfs_chunkserver_disk_healthy == 0
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.instance }} has failed"
      - alert: DfsDiskSlow
        expr: dfs_chunkserver_disk_stalled_seconds > 5
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.instance }} makes no progress"
      - alert: DfsChunkserverSuspect
        expr: dfs_master_suspect == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Chunkserver {{ $labels.server }} {{ $labels.disk }} is slow or unsteady: see dfs status"
      - alert: DfsDiskNearlyFull
        expr: dfs_chunkserver_disk_free_bytes < 0.05 * dfs_chunkserver_disk_total_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of {{ $labels.instance }} is nearly full"
      - alert: DfsSpaceLow
        expr: >-
          max by (shard) (dfs_master_space_bytes{kind="free"})
          < 0.1 * max by (shard) (dfs_master_space_bytes{kind="total"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is nearly full"
      - alert: DfsMasterDiskNearlyFull
        expr: dfs_master_disk_free_bytes < 0.1 * dfs_master_disk_total_bytes
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The disk of master {{ $labels.instance }} is nearly full"
      - alert: DfsMasterFlushSlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, le)
          (rate(dfs_raft_flush_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Changes wait for the disk of master {{ $labels.instance }}"

  - name: dfs-processes
    rules:
      - alert: DfsLoopLag
        expr: >-
          histogram_quantile(0.99, sum by (instance, le)
          (rate(dfs_process_event_loop_lag_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is short of processor time"
      - alert: DfsFewFileDescriptors
        expr: process_open_fds{job=~"dfs-.*"} > 0.8 * process_max_fds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is about to run out of file descriptors"
      - alert: DfsOverloaded
        expr: sum by (instance) (rate(dfs_rpc_request_errors_total{code="OVERLOADED"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses requests because it has too many"
      - alert: DfsStrangers
        expr: increase(dfs_rpc_refused_connections_total[10m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "Somebody without the cluster key keeps trying {{ $labels.instance }}"
