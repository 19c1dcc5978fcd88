# Alerts for clusters that each have one scrape job with "etcd" in its name. docs/monitoring.md lists the remedies.
groups:
  - name: kelson
    rules:
      - alert: EtcdMajorityDown
        expr: avg by (job) (up{job=~".*etcd.*"}) <= 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No majority of the members of {{ $labels.job }} can be scraped.

      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{job=~".*etcd.*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Member {{ $labels.instance }} has no leader and cannot serve writes.

      - alert: KelsonReadOnly
        expr: max by (job) (kelson_condition{job=~".*etcd.*", type="ReadOnly"}) > 0
        labels:
          severity: critical
        annotations:
          summary: An alarm blocks writes to {{ $labels.job }}. Run etcdctl endpoint status for the remedy.

      - alert: KelsonCondition
        expr: kelson_condition{job=~".*etcd.*", type!~"NoLeader|ReadOnly"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} reports {{ $labels.type }}. Run etcdctl endpoint status for the remedy.

      - alert: KelsonDamageFound
        expr: increase(kelson_scrub_damage_found_total{job=~".*etcd.*"}[6h]) > 0
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} has found damage in its {{ $labels.file }}. Check its disk and memory.

      - alert: KelsonScrubOverdue
        expr: |
          (time() - (kelson_scrub_last_finished_timestamp_seconds{job=~".*etcd.*"} > 0 or process_start_time_seconds))
          / (kelson_scrub_interval_seconds > 0) > 2
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The data of {{ $labels.instance }} has not been checked for two scrub intervals.

      - alert: KelsonArchiveBehind
        expr: min by (job) (kelson_archive_lag_seconds{job=~".*etcd.*"}) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The archive of {{ $labels.job }} is {{ $value | humanizeDuration }} behind. Run etcdctl endpoint status for the cause.

      - alert: KelsonArchiveGap
        expr: time() - max by (job) (kelson_archive_last_gap_timestamp_seconds{job=~".*etcd.*"}) < 21600
        labels:
          severity: warning
        annotations:
          summary: The archive of {{ $labels.job }} has a new gap. etcdutl archive ls names it.

      - alert: KelsonArchiveWithoutBase
        expr: time() - max by (job) (kelson_archive_last_base_timestamp_seconds{job=~".*etcd.*"}) > 172800
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The archive of {{ $labels.job }} has no base from the last two days. Run etcdctl endpoint status for the cause.

      - alert: KelsonArchiveNotVerified
        expr: time() - max by (job) (kelson_archive_last_verified_timestamp_seconds{job=~".*etcd.*"}) > 172800
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The archive of {{ $labels.job }} has not been verified for two days. Run etcdctl endpoint status for the cause.

      - alert: KelsonSnapshotFailed
        expr: sum by (job, place) (increase(kelson_snapshot_failures_total{job=~".*etcd.*"}[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: Scheduled snapshots of {{ $labels.job }} have failed ({{ $labels.place }}). Run etcdctl endpoint status for the cause.

      - alert: EtcdMemberDown
        expr: up{job=~".*etcd.*"} == 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} cannot be scraped.

      - alert: EtcdQuotaNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"} / etcd_server_quota_backend_bytes > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The database of {{ $labels.instance }} fills {{ $value | humanizePercentage }} of its quota.

      - alert: EtcdFrequentElections
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*etcd.*"}[15m])) > 5
        labels:
          severity: warning
        annotations:
          summary: The leader of {{ $labels.job }} changed more than five times in 15 minutes.

      - alert: EtcdSlowSyncs
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*etcd.*"}[5m])) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Slow log syncs on {{ $labels.instance }} delay writes.

      - alert: EtcdRequestsFailing
        expr: |
          sum by (job, instance) (rate(grpc_server_handled_total{job=~".*etcd.*", grpc_type="unary",
            grpc_code=~"Unknown|Internal|Unavailable|DataLoss|DeadlineExceeded|ResourceExhausted"}[5m]))
          / sum by (job, instance) (rate(grpc_server_handled_total{job=~".*etcd.*", grpc_type="unary"}[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests.

      - alert: EtcdFileLimitNear
        expr: process_open_fds{job=~".*etcd.*"} / process_max_fds > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors.
