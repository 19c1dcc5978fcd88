# Input for `promtool test rules`. In each case no alert fires at first, and later exactly one. Samples are a minute apart.
rule_files:
  - ../../deploy/monitoring/rules.yml

tests:
  - name: one member of three is down
    interval: 1m
    input_series:
      - series: up{job="etcd", instance="a"}
        values: 0+0x20
      - series: up{job="etcd", instance="b"}
        values: 1+0x20
      - series: up{job="etcd", instance="c"}
        values: 1+0x20
      - series: up{job="web", instance="d"}
        values: 0+0x20
    promql_expr_test:
      - expr: &firing 'count without (alertstate, severity) (ALERTS{alertstate="firing"})'
        eval_time: 2m
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="EtcdMemberDown", job="etcd", instance="a"}', value: 1}]

  - name: one member of two is down
    interval: 1m
    input_series:
      - series: up{job="etcd", instance="a"}
        values: 0+0x20
      - series: up{job="etcd", instance="b"}
        values: 1+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="EtcdMajorityDown", job="etcd"}', value: 1}]

  - name: no leader
    interval: 1m
    input_series:
      - series: etcd_server_has_leader{job="etcd", instance="a"}
        values: 0+0x20
      - series: etcd_server_has_leader{job="etcd", instance="b"}
        values: 1+0x20
      - series: kelson_condition{job="etcd", instance="a", type="NoLeader"}
        values: 1+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="EtcdNoLeader", job="etcd", instance="a"}', value: 1}]

  - name: an alarm
    interval: 1m
    input_series:
      - series: kelson_condition{job="etcd", instance="a", type="ReadOnly"}
        values: 0 1+0x20
      - series: kelson_condition{job="etcd", instance="b", type="ReadOnly"}
        values: 0 1+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
      - expr: *firing
        eval_time: 7m
        exp_samples: [{labels: '{alertname="KelsonReadOnly", job="etcd"}', value: 1}]

  - name: a certificate expires
    interval: 1m
    input_series:
      - series: kelson_condition{job="etcd", instance="a", type="Certificate"}
        values: 1+0x20
      - series: kelson_condition{job="etcd", instance="b", type="Certificate"}
        values: 0+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="KelsonCondition", job="etcd", instance="a", type="Certificate"}', value: 1}]

  - name: the scrubber finds a bad page
    interval: 1m
    input_series:
      - series: kelson_scrub_damage_found_total{job="etcd", instance="a", file="database"}
        values: 0+0x4 1+0x15
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="KelsonDamageFound", job="etcd", instance="a", file="database"}', value: 1}]

  - name: one scrubber never finishes, and another is turned off
    interval: 1m
    input_series:
      - series: kelson_scrub_last_finished_timestamp_seconds{job="etcd", instance="a"}
        values: 0+0x90
      - series: kelson_scrub_interval_seconds{job="etcd", instance="a"}
        values: 600+0x90
      - series: process_start_time_seconds{job="etcd", instance="a"}
        values: 0+0x90
      - series: kelson_scrub_last_finished_timestamp_seconds{job="etcd", instance="b"}
        values: 1+0x90
      - series: kelson_scrub_interval_seconds{job="etcd", instance="b"}
        values: 0+0x90
    promql_expr_test:
      - expr: *firing
        eval_time: 79m
      - expr: *firing
        eval_time: 82m
        exp_samples: [{labels: '{alertname="KelsonScrubOverdue", job="etcd", instance="a"}', value: 1}]

  - name: the quota is nearly full
    interval: 1m
    input_series:
      - series: etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="a"}
        values: 91+0x20
      - series: etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="b"}
        values: 89+0x20
      - series: etcd_server_quota_backend_bytes{job="etcd", instance="a"}
        values: 100+0x20
      - series: etcd_server_quota_backend_bytes{job="etcd", instance="b"}
        values: 100+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="EtcdQuotaNearlyFull", job="etcd", instance="a"}', value: 1}]

  - name: an election every minute
    interval: 1m
    input_series:
      - series: etcd_server_leader_changes_seen_total{job="etcd", instance="a"}
        values: 0+1x20
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="EtcdFrequentElections", job="etcd"}', value: 1}]

  - name: slow syncs
    interval: 1m
    input_series:
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a", le="0.128"}
        values: 0+980x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a", le="0.512"}
        values: 0+1000x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a", le="+Inf"}
        values: 0+1000x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="b", le="0.128"}
        values: 0+995x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="b", le="0.512"}
        values: 0+1000x20
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="b", le="+Inf"}
        values: 0+1000x20
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
      - expr: *firing
        eval_time: 11m
        exp_samples: [{labels: '{alertname="EtcdSlowSyncs", job="etcd", instance="a"}', value: 1}]

  - name: server errors count, but client errors and broken streams do not
    interval: 1m
    input_series:
      - series: grpc_server_handled_total{job="etcd", instance="a", grpc_type="unary", grpc_code="OK"}
        values: 0+94x20
      - series: grpc_server_handled_total{job="etcd", instance="a", grpc_type="unary", grpc_code="Unavailable"}
        values: 0+6x20
      - series: grpc_server_handled_total{job="etcd", instance="b", grpc_type="unary", grpc_code="NotFound"}
        values: 0+96x20
      - series: grpc_server_handled_total{job="etcd", instance="b", grpc_type="unary", grpc_code="Unavailable"}
        values: 0+4x20
      - series: grpc_server_handled_total{job="etcd", instance="b", grpc_type="bidi_stream", grpc_code="Unavailable"}
        values: 0+50x20
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="EtcdRequestsFailing", job="etcd", instance="a"}', value: 1}]

  - name: file descriptors run out
    interval: 1m
    input_series:
      - series: process_open_fds{job="etcd", instance="a"}
        values: 81+0x20
      - series: process_open_fds{job="etcd", instance="b"}
        values: 79+0x20
      - series: process_max_fds{job="etcd", instance="a"}
        values: 100+0x20
      - series: process_max_fds{job="etcd", instance="b"}
        values: 100+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="EtcdFileLimitNear", job="etcd", instance="a"}', value: 1}]

  - name: the archive is behind for one member, and then for all
    interval: 1m
    input_series:
      - series: kelson_archive_lag_seconds{job="etcd", instance="a"}
        values: 600+60x30
      - series: kelson_archive_lag_seconds{job="etcd", instance="b"}
        values: 5+0x10 65+60x20
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
      - expr: *firing
        eval_time: 21m
        exp_samples: [{labels: '{alertname="KelsonArchiveBehind", job="etcd"}', value: 1}]

  - name: a gap in the archive
    interval: 1m
    input_series:
      - series: kelson_archive_last_gap_timestamp_seconds{job="etcd", instance="a"}
        values: -100000+0x5 300+0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples: [{labels: '{alertname="KelsonArchiveGap", job="etcd"}', value: 1}]

  - name: an old base
    interval: 1m
    input_series:
      - series: kelson_archive_last_base_timestamp_seconds{job="etcd", instance="a"}
        values: -172500+0x80
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
      - expr: *firing
        eval_time: 70m
        exp_samples: [{labels: '{alertname="KelsonArchiveWithoutBase", job="etcd"}', value: 1}]

  - name: an old verification
    interval: 1m
    input_series:
      - series: kelson_archive_last_verified_timestamp_seconds{job="etcd", instance="a"}
        values: -172500+0x80
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
      - expr: *firing
        eval_time: 70m
        exp_samples: [{labels: '{alertname="KelsonArchiveNotVerified", job="etcd"}', value: 1}]

  - name: a failed snapshot
    interval: 1m
    input_series:
      - series: kelson_snapshot_failures_total{job="etcd", instance="a", place="remote"}
        values: 0+0x5 1+0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples: [{labels: '{alertname="KelsonSnapshotFailed", job="etcd", place="remote"}', value: 1}]
