# Unit tests for `promtool test rules`. Every alert fires for the faulty cluster or node, and not for the healthy one beside it.
rule_files: [../../packaging/monitoring/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: findings and partitions
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 1x70}
      - {series: 'floe_finding{job="floe", instance="a", severity="warning"}', values: 1x70}
      - {series: 'floe_partitions_without_leader{job="floe", instance="a"}', values: 2x70}
      - {series: 'floe_partitions_under_replicated{job="floe", instance="a"}', values: 2x70}
      - {series: 'floe_storage_unreadable_files{job="floe", instance="a"}', values: 1x70}
      - {series: 'floe_storage_unreadable_files{job="floe-ok", instance="b"}', values: 0x70}
      - {series: 'floe_finding{job="floe-ok", instance="b", severity="error"}', values: 0x70}
      - {series: 'floe_finding{job="floe-ok", instance="b", severity="warning"}', values: 0x70}
      - {series: 'floe_partitions_without_leader{job="floe-ok", instance="b"}', values: 0x70}
      # A rolling restart.
      - {series: 'floe_partitions_under_replicated{job="floe-ok", instance="b"}', values: 0x59 9x6 0x5}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 66m
        exp_samples:
          - {labels: '{alertname="FloeError", job="floe"}', value: 1}
          - {labels: '{alertname="FloeWarning", job="floe"}', value: 1}
          - {labels: '{alertname="FloePartitionsOffline", job="floe"}', value: 1}
          - {labels: '{alertname="FloeRecordsUnreadable", job="floe"}', value: 1}
          - {labels: '{alertname="FloeUnderReplicatedPartitions", job="floe"}', value: 1}

  - name: a lasting warning masks no other finding
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="warning"}', values: 2x69 3x70}
      - {series: 'floe_finding{job="floe", instance="b", severity="warning"}', values: 1x69 2x70}
      - {series: 'floe_finding{job="floe", instance="b", severity="error"}', values: 0x69 1x70}
      - {series: 'floe_finding_active{job="floe", instance="a", finding="few_replicas", severity="warning"}', values: 1x140}
      - {series: 'floe_finding_active{job="floe", instance="b", finding="few_replicas", severity="warning"}', values: 1x140}
      - {series: 'floe_finding_active{job="floe", instance="a", finding="disk_filling", severity="warning", node_id="1"}', values: 1x140}
      # These begin after 70 minutes.
      - {series: 'floe_finding_active{job="floe", instance="a", finding="certificate_ends", severity="warning", node_id="1"}', values: _x70 1x70}
      - {series: 'floe_finding_active{job="floe", instance="b", finding="disk_filling", severity="warning", node_id="2"}', values: _x70 1x70}
      - {series: 'floe_finding_active{job="floe", instance="b", finding="disk_hangs", severity="error", node_id="2"}', values: _x70 1x70}
    promql_expr_test:
      - expr: count by (alertname, finding, node_id) (ALERTS{alertstate="firing"})
        eval_time: 66m
        exp_samples:
          - {labels: '{alertname="FloeWarning", finding="few_replicas"}', value: 1}
          - {labels: '{alertname="FloeWarning", finding="disk_filling", node_id="1"}', value: 1}
      - expr: count by (alertname, finding, node_id) (ALERTS{alertstate="firing"})
        eval_time: 136m
        exp_samples:
          - {labels: '{alertname="FloeWarning", finding="few_replicas"}', value: 1}
          - {labels: '{alertname="FloeWarning", finding="disk_filling", node_id="1"}', value: 1}
          - {labels: '{alertname="FloeWarning", finding="disk_filling", node_id="2"}', value: 1}
          - {labels: '{alertname="FloeWarning", finding="certificate_ends", node_id="1"}', value: 1}
          - {labels: '{alertname="FloeError", finding="disk_hangs", node_id="2"}', value: 1}

  - name: an older node beside a newer one
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="new", severity="error"}', values: 1x10}
      - {series: 'floe_finding_active{job="floe", instance="new", finding="disk_hangs", severity="error", node_id="1"}', values: 1x10}
      - {series: 'floe_finding{job="floe", instance="old", severity="error"}', values: 1x10}
    promql_expr_test:
      - expr: count by (alertname, finding) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="FloeError", finding="disk_hangs"}', value: 1}
          - {labels: '{alertname="FloeError"}', value: 1}

  - name: certificates
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x10}
      # The test begins at the Unix epoch. These expire after one, six and eight days.
      - {series: 'floe_tls_certificate_expiry_timestamp_seconds{job="floe", instance="a", file="node.pem"}', values: 86400x10}
      - {series: 'floe_tls_certificate_expiry_timestamp_seconds{job="floe", instance="a", file="ca.pem"}', values: 518400x10}
      - {series: 'floe_tls_certificate_expiry_timestamp_seconds{job="floe-ok", instance="b", file="node.pem"}', values: 691200x10}
    promql_expr_test:
      - expr: count by (alertname, job, file) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="FloeCertificateExpiring", job="floe", file="node.pem"}', value: 1}
          - {labels: '{alertname="FloeCertificateExpiring", job="floe", file="ca.pem"}', value: 1}

  - name: failed scrapes
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x10}
      - {series: 'up{job="floe", instance="a"}', values: 1x10}
      - {series: 'up{job="floe", instance="b"}', values: 0x10}
      - {series: 'up{job="kafka/floe", instance="c"}', values: 0x10}
      - {series: 'up{job="postgres", instance="d"}', values: 0x10}
    promql_expr_test:
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="FloeNodeDown", job="floe", instance="b"}', value: 1}
          - {labels: '{alertname="FloeNodeDown", job="kafka/floe", instance="c"}', value: 1}
          - {labels: '{alertname="FloeMetricsAbsent", job="kafka/floe"}', value: 1}

  - name: the only cluster is down
    interval: 1m
    input_series:
      - {series: 'up{job="floe", instance="a"}', values: 0x10}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="FloeMetricsAbsent", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{job="floe"}', value: 1}

  - name: no scrape targets
    interval: 1m
    input_series:
      - {series: 'up{job="postgres", instance="d"}', values: 1x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="FloeMetricsAbsent"}', value: 1}

  - name: elections, latency and throttling
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x40}
      - {series: 'floe_raft_leader_changes_total{job="floe", instance="a"}', values: 0+1x40}
      - {series: 'floe_raft_leader_changes_total{job="floe-ok", instance="b"}', values: 0x35 500x5}
      - {series: 'floe_raft_append_duration_seconds_bucket{job="floe", instance="a", le="0.256"}', values: 0+90x40}
      - {series: 'floe_raft_append_duration_seconds_bucket{job="floe", instance="a", le="1.0"}', values: 0+100x40}
      - {series: 'floe_raft_append_duration_seconds_bucket{job="floe", instance="a", le="+Inf"}', values: 0+100x40}
      - {series: 'floe_raft_append_duration_seconds_bucket{job="floe-ok", instance="b", le="0.256"}', values: 0+100x40}
      - {series: 'floe_raft_append_duration_seconds_bucket{job="floe-ok", instance="b", le="1.0"}', values: 0+100x40}
      - {series: 'floe_raft_append_duration_seconds_bucket{job="floe-ok", instance="b", le="+Inf"}', values: 0+100x40}
      - {series: 'floe_throttled_seconds_total{job="floe", instance="a"}', values: 0+30x40}
      - {series: 'floe_throttled_seconds_total{job="floe-ok", instance="b"}', values: 0+1x40}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 38m
        exp_samples:
          - {labels: '{alertname="FloeFrequentElections", job="floe"}', value: 1}
          - {labels: '{alertname="FloeCommitLatencyHigh", job="floe"}', value: 1}
          - {labels: '{alertname="FloeProducersThrottled", job="floe"}', value: 1}

  - name: consumer lag
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x40}
      - {series: 'floe_partition_high_watermark{job="floe", instance="a", topic="t", partition="0"}', values: 5000+100x40}
      - {series: 'floe_partition_high_watermark{job="floe", instance="b", topic="t", partition="0"}', values: 4990+100x40}
      # The coordinator of these groups has no replica of the partition.
      - {series: 'floe_group_committed_offset{job="floe", instance="c", group="stalled", topic="t", partition="0"}', values: 0x40}
      - {series: 'floe_group_committed_offset{job="floe", instance="c", group="steady", topic="t", partition="0"}', values: 0+100x40}
      # The coordinator's own figure takes precedence, because it leaves out deleted records.
      - {series: 'floe_group_committed_offset{job="floe", instance="a", group="local", topic="t", partition="0"}', values: 0x40}
      - {series: 'floe_group_lag_records{job="floe", instance="a", group="local", topic="t", partition="0"}', values: 7x40}
    promql_expr_test:
      - expr: sum by (group) (group_topic:floe_group_lag_records:sum)
        eval_time: 30m
        exp_samples:
          - {labels: '{group="stalled"}', value: 8000}
          - {labels: '{group="steady"}', value: 5000}
          - {labels: '{group="local"}', value: 7}
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="FloeConsumerLagGrowing", group="stalled"}', value: 1}

  - name: token keys and revocation lists
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x20}
      - {series: 'floe_oauth_jwks_reload_failed{job="floe", instance="a"}', values: 1x20}
      - {series: 'floe_tls_crl_reload_failed{job="floe", instance="a"}', values: 1x20}
      - {series: 'floe_tls_crl_outdated{job="floe", instance="a"}', values: 1x20}
      - {series: 'floe_tls_crl_reload_failed{job="floe", instance="b"}', values: 0x20}
      - {series: 'floe_tls_crl_outdated{job="floe", instance="b"}', values: 1x20}
      # A short outage of the identity provider.
      - {series: 'floe_oauth_jwks_reload_failed{job="floe", instance="c"}', values: 0x12 1x7}
      - {series: 'floe_tls_crl_reload_failed{job="floe", instance="c"}', values: 0x20}
      - {series: 'floe_tls_crl_outdated{job="floe", instance="c"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="FloeTokenKeysStale", instance="a"}', value: 1}
          - {labels: '{alertname="FloeRevocationListStale", instance="a"}', value: 1}
          - {labels: '{alertname="FloeRevocationListStale", instance="b"}', value: 1}

  - name: disks
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x40}
      - {series: 'floe_storage_healthy{job="floe", instance="a"}', values: 0x40}
      - {series: 'floe_storage_size_bytes{job="floe", instance="a"}', values: 1000x40}
      - {series: 'floe_storage_free_bytes{job="floe", instance="a"}', values: 190-2x40}
      - {series: 'floe_storage_fsync_duration_seconds_bucket{job="floe", instance="a", le="0.05"}', values: 0+50x40}
      - {series: 'floe_storage_fsync_duration_seconds_bucket{job="floe", instance="a", le="1.0"}', values: 0+100x40}
      - {series: 'floe_storage_fsync_duration_seconds_bucket{job="floe", instance="a", le="+Inf"}', values: 0+100x40}
      - {series: 'floe_storage_healthy{job="floe", instance="b"}', values: 1x40}
      - {series: 'floe_storage_size_bytes{job="floe", instance="b"}', values: 1000x40}
      - {series: 'floe_storage_free_bytes{job="floe", instance="b"}', values: 400x40}
      - {series: 'floe_storage_fsync_duration_seconds_bucket{job="floe", instance="b", le="0.05"}', values: 0+100x40}
      - {series: 'floe_storage_fsync_duration_seconds_bucket{job="floe", instance="b", le="+Inf"}', values: 0+100x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 38m
        exp_samples:
          - {labels: '{alertname="FloeStorageUnhealthy", instance="a"}', value: 1}
          - {labels: '{alertname="FloeDiskAlmostFull", instance="a"}', value: 1}
          - {labels: '{alertname="FloeDiskFillingUp", instance="a"}', value: 1}
          - {labels: '{alertname="FloeDiskSlow", instance="a"}', value: 1}

  - name: uploads and downloads
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x90}
      - {series: 'floe_remote_failed_uploads_total{job="floe", instance="a"}', values: 0+2x90}
      - {series: 'floe_remote_uploaded_bytes_total{job="floe", instance="a"}', values: 5000x90}
      - {series: 'floe_remote_pending_bytes{job="floe", instance="a"}', values: 0+10000000x90}
      - {series: 'floe_remote_failed_downloads_total{job="floe", instance="a"}', values: 0+2x90}
      # A busy node with occasional errors, which has taken over the partitions of another node.
      - {series: 'floe_remote_failed_uploads_total{job="floe", instance="b"}', values: 0+1x90}
      - {series: 'floe_remote_uploaded_bytes_total{job="floe", instance="b"}', values: 0+100000000x90}
      - {series: 'floe_remote_pending_bytes{job="floe", instance="b"}', values: 0+90000000x19 0+90000000x19 900000000+90000000x14 900000000+90000000x14 900000000+90000000x14 900000000x5}
      - {series: 'floe_remote_failed_downloads_total{job="floe", instance="b"}', values: 0x29 1x3 2x3 3x3 4x3 5x3 6x3 100x36}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 82m
        exp_samples:
          - {labels: '{alertname="FloeUploadsFailing", instance="a"}', value: 1}
          - {labels: '{alertname="FloeUploadBacklogGrowing", instance="a"}', value: 1}
          - {labels: '{alertname="FloeDownloadsFailing", instance="a"}', value: 1}
      - expr: max_over_time(ALERTS{alertstate="firing", instance="b"}[90m])
        eval_time: 90m
        exp_samples: []

  - name: backups
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x60}
      - {series: 'floe_remote_backup_timestamp_seconds{job="floe", instance="a"}', values: 0+60x10 600x50}
      - {series: 'floe_remote_backup_timestamp_seconds{job="floe", instance="b"}', values: 0x60}
      # The controller restarts, and no node writes a backup afterwards.
      - {series: 'floe_remote_backup_timestamp_seconds{job="floe-restarted", instance="c"}', values: 0+60x10 0x50}
      # Another node becomes the controller, and continues the backups.
      - {series: 'floe_remote_backup_timestamp_seconds{job="floe-ok", instance="d"}', values: 0+60x10 0x50}
      - {series: 'floe_remote_backup_timestamp_seconds{job="floe-ok", instance="e"}', values: 0x14 900+60x45}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="FloeBackupStale", job="floe"}', value: 1}
          - {labels: '{alertname="FloeBackupStale", job="floe-restarted"}', value: 1}

  - name: queues
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x40}
      - {series: 'floe_share_lag_records{job="floe", instance="a", group="mailer", topic="emails"}', values: 1000+100x40}
      - {series: 'floe_share_lag_records{job="floe-ok", instance="b", group="mailer", topic="emails"}', values: 5000x40}
      - {series: 'floe_share_oldest_record_age_seconds{job="floe", instance="a", group="mailer", topic="emails"}', values: 3000+60x40}
      - {series: 'floe_share_oldest_record_age_seconds{job="floe-ok", instance="b", group="mailer", topic="emails"}', values: 30x40}
      - {series: 'floe_share_expiring_partitions{job="floe", instance="a", group="mailer", topic="emails"}', values: 1x40}
      - {series: 'floe_share_expiring_partitions{job="floe-ok", instance="b", group="mailer", topic="emails"}', values: 0x40}
      - {series: 'floe_share_removed_records_total{job="floe", instance="a"}', values: 0x34 7x5}
      - {series: 'floe_share_removed_records_total{job="floe-ok", instance="b"}', values: 0x4 7x35}
      - {series: 'floe_share_discarded_records_total{job="floe", instance="a"}', values: 0x34 1x5}
      - {series: 'floe_share_discarded_records_total{job="floe-ok", instance="b"}', values: 3x34 0x5}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="FloeQueueLagGrowing", job="floe"}', value: 1}
          - {labels: '{alertname="FloeQueueJobOld", job="floe"}', value: 1}
          - {labels: '{alertname="FloeQueueJobsExpiring", job="floe"}', value: 1}
          - {labels: '{alertname="FloeQueueJobsDeleted", job="floe"}', value: 1}
          - {labels: '{alertname="FloeQueueJobsDiscarded", job="floe"}', value: 1}

  - name: mirrors
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x20}
      - {series: 'floe_mirror_partitions{job="floe", instance="a", mirror="east", state="stopped"}', values: 1x20}
      - {series: 'floe_mirror_partitions{job="floe-ok", instance="b", mirror="east", state="stopped"}', values: 0x20}
      - {series: 'floe_mirror_partitions{job="floe-ok", instance="b", mirror="east", state="following"}', values: 9x20}
      - {series: 'floe_mirror_behind_seconds{job="floe", instance="a", mirror="east", topic="orders"}', values: 0+60x20}
      - {series: 'floe_mirror_behind_seconds{job="floe-ok", instance="b", mirror="east", topic="orders"}', values: 0x17 90x2}
      - {series: 'floe_mirror_offsets_age_seconds{job="floe", instance="a", mirror="east"}', values: 0+60x20}
      - {series: 'floe_mirror_offsets_age_seconds{job="floe-ok", instance="b", mirror="east"}', values: 5x20}
      # The controller changes.
      - {series: 'floe_mirror_problems{job="floe", instance="a", mirror="east"}', values: 1x9 stale}
      - {series: 'floe_mirror_problems{job="floe", instance="c", mirror="east"}', values: _x10 1x10}
      - {series: 'floe_mirror_problems{job="floe-ok", instance="b", mirror="east"}', values: 0x17 1x2}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="FloeMirrorStopped", job="floe"}', value: 1}
          - {labels: '{alertname="FloeMirrorBehind", job="floe"}', value: 1}
          - {labels: '{alertname="FloeMirrorOffsetsOld", job="floe"}', value: 1}
          - {labels: '{alertname="FloeMirrorIncomplete", job="floe"}', value: 1}

  - name: tables
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x180}
      - {series: 'floe_lake_stopped{job="floe-lake", instance="a", topic="restored"}', values: 0x60 1x119}
      - {series: 'floe_lake_last_success_timestamp_seconds{job="floe-lake", instance="a", topic="restored"}', values: 0+60x60 3600x119}
      - {series: 'floe_lake_stopped{job="floe-lake", instance="a", topic="failing"}', values: 0x180}
      - {series: 'floe_lake_last_success_timestamp_seconds{job="floe-lake", instance="a", topic="failing"}', values: 0+60x130 7800x49}
      - {series: 'floe_lake_last_success_timestamp_seconds{job="floe-lake", instance="a", topic="never-copied"}', values: _x165 0x15}
      # The exporter runs for one minute in six.
      - {series: 'floe_lake_last_success_timestamp_seconds{job="floe-lake", instance="b", topic="crashing"}', values: _x160 0 stale _x4 0 stale _x4 0 stale _x4 0 stale}
      - {series: 'floe_lake_skipped_offsets{job="floe-lake", instance="a", topic="overtaken"}', values: 5x150 9x29}
      - {series: 'floe_lake_skipped_offsets{job="floe-lake", instance="a", topic="after-an-outage"}', values: _x170 0 7x9}
      # This table skipped records long ago. A new exporter takes over, and its first attempts fail.
      - {series: 'floe_lake_skipped_offsets{job="floe-lake", instance="c", topic="healthy"}', values: 5x159 stale}
      - {series: 'floe_lake_skipped_offsets{job="floe-lake", instance="d", topic="healthy"}', values: _x160 0x14 5x5}
      - {series: 'floe_lake_last_success_timestamp_seconds{job="floe-lake", instance="c", topic="healthy"}', values: 0+60x159 stale}
      - {series: 'floe_lake_last_success_timestamp_seconds{job="floe-lake", instance="d", topic="healthy"}', values: _x160 0x14 10500x5}
      - {series: 'floe_lake_last_success_timestamp_seconds{job="floe-lake", instance="a", topic="deleted"}', values: 0+60x100 stale}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 180m
        exp_samples:
          - {labels: '{alertname="FloeLakeTableStopped", topic="restored"}', value: 1}
          - {labels: '{alertname="FloeLakeTableStale", topic="failing"}', value: 1}
          - {labels: '{alertname="FloeLakeTableStale", topic="never-copied"}', value: 1}
          - {labels: '{alertname="FloeLakeTableStale", topic="crashing"}', value: 1}
          - {labels: '{alertname="FloeLakeRecordsSkipped", topic="overtaken"}', value: 1}
          - {labels: '{alertname="FloeLakeRecordsSkipped", topic="after-an-outage"}', value: 1}
      - expr: max_over_time(ALERTS{topic=~"healthy|deleted"}[100m])
        eval_time: 180m
        exp_samples: []

  - name: no bucket
    interval: 1m
    input_series:
      - {series: 'floe_finding{job="floe", instance="a", severity="error"}', values: 0x90}
      - {series: 'floe_remote_backup_timestamp_seconds{job="floe", instance="a"}', values: 0x90}
      - {series: 'floe_remote_failed_downloads_total{job="floe", instance="a"}', values: 0x90}
      - {series: 'floe_remote_failed_uploads_total{job="floe", instance="a"}', values: 0x90}
      - {series: 'floe_remote_pending_bytes{job="floe", instance="a"}', values: 0x90}
      - {series: 'floe_remote_uploaded_bytes_total{job="floe", instance="a"}', values: 0x90}
    promql_expr_test:
      - expr: max_over_time(ALERTS[90m])
        eval_time: 90m
        exp_samples: []
