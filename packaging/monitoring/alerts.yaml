# Prometheus rules for Floe, which docs/deploy/monitoring.md describes. Each cluster needs its own scrape job, whose name
# contains "floe".
groups:
  - name: floe-health
    rules:
      # Each finding of each node is an alert of its own. The second part of both rules covers nodes of releases that only count
      # their findings.
      - alert: FloeError
        expr: |
          max by (job, finding, node_id) (floe_finding_active{severity="error"}) > 0
          or max by (job) (floe_finding{severity="error"} unless on (job, instance) floe_finding_active) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Something is unavailable, or data is being lost{{ with $labels.finding }} ({{ . }}){{ end }}. Run floe doctor.
      - alert: FloeWarning
        expr: |
          max by (job, finding, node_id) (floe_finding_active{severity="warning"}) > 0
          or max by (job) (floe_finding{severity="warning"} unless on (job, instance) floe_finding_active) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: One more failure could cause an outage{{ with $labels.finding }} ({{ . }}){{ end }}. Run floe doctor.
      - alert: FloeMetricsAbsent
        # The second part covers a cluster that has no scrape targets. `on ()` prevents two alerts for one outage.
        expr: max by (job) (up{job=~".*floe.*"}) == 0 or on () absent(floe_finding)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any node, so the other alerts cannot fire.
      - alert: FloeNodeDown
        expr: up{job=~".*floe.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}.

  - name: floe-replication
    rules:
      - alert: FloePartitionsOffline
        expr: max by (job) (floe_partitions_without_leader) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions are unavailable."
      - alert: FloeRecordsUnreadable
        expr: floe_storage_unreadable_files > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged files that no other replica could heal. Run floe doctor."
      - alert: FloeUnderReplicatedPartitions
        expr: max by (job) (floe_partitions_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have an unreachable, damaged or lagging replica."
      - alert: FloeFrequentElections
        # A restart or a new topic causes one burst of elections, which is too short for this alert.
        expr: sum by (job) (increase(floe_raft_leader_changes_total[5m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Leaders have kept changing for 30 minutes. Check the nodes' network and CPU time.

  - name: floe-clients
    rules:
      - alert: FloeCommitLatencyHigh
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(floe_raft_append_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 commit latency of {{ $labels.instance }} is above 500 ms.
      - alert: FloeProducersThrottled
        expr: rate(floe_throttled_seconds_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Producers send more than {{ $labels.instance }} can write.
      # A coordinator reports the lag only of partitions that it has an in-sync replica of. The second part derives the others.
      - record: group_topic:floe_group_lag_records:sum
        expr: |
          sum by (job, group, topic) (
            max by (job, group, topic, partition) (floe_group_lag_records)
            or clamp_min(
              max by (job, topic, partition) (floe_partition_high_watermark)
              - on (job, topic, partition) group_right ()
              max by (job, group, topic, partition) (floe_group_committed_offset),
              0
            )
          )
      - alert: FloeConsumerLagGrowing
        expr: |
          group_topic:floe_group_lag_records:sum > 1000
          and group_topic:floe_group_lag_records:sum > group_topic:floe_group_lag_records:sum offset 10m
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The lag of group {{ $labels.group }} in topic {{ $labels.topic }} keeps growing.

  - name: floe-queues
    rules:
      - alert: FloeQueueLagGrowing
        expr: |
          sum by (job, group, topic) (floe_share_lag_records) > 1000
          and sum by (job, group, topic) (floe_share_lag_records) > sum by (job, group, topic) (floe_share_lag_records offset 10m)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The lag of queue {{ $labels.group }} in topic {{ $labels.topic }} keeps growing.
      - alert: FloeQueueJobOld
        expr: max by (job, group, topic) (floe_share_oldest_record_age_seconds) > 60 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The oldest job of queue {{ $labels.group }} in topic {{ $labels.topic }} is {{ $value | humanizeDuration }} old.
      - alert: FloeQueueJobsExpiring
        expr: sum by (job, group, topic) (floe_share_expiring_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Retention will soon delete unfinished jobs of queue {{ $labels.group }} in topic {{ $labels.topic }}.
      - alert: FloeQueueJobsDeleted
        expr: sum by (job) (increase(floe_share_removed_records_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: Retention or a trim has deleted unfinished jobs. Run floe doctor.
      - alert: FloeQueueJobsDiscarded
        expr: sum by (job) (increase(floe_share_discarded_records_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A queue has given up jobs without a dead letter. Run floe doctor.

  - name: floe-authentication
    rules:
      - alert: FloeTokenKeysStale
        expr: floe_oauth_jwks_reload_failed == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load the identity provider's keys, and would reject tokens with a new key."
      - alert: FloeCertificateExpiring
        # FloeWarning has fired since 30 days before the expiry, but only once for all files of a node.
        expr: floe_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The certificate {{ $labels.subject }} in {{ $labels.file }} on {{ $labels.instance }} has less than a week left.
      - alert: FloeRevocationListStale
        expr: floe_tls_crl_reload_failed == 1 or floe_tls_crl_outdated == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The certificate revocation list of {{ $labels.instance }} is unusable or outdated.

  - name: floe-disks
    rules:
      - alert: FloeStorageUnhealthy
        expr: floe_storage_healthy == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The storage of {{ $labels.instance }} is full or has failed.
      - alert: FloeDiskAlmostFull
        expr: floe_storage_free_bytes / floe_storage_size_bytes < 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is more than 80% full.
      - alert: FloeDiskFillingUp
        expr: predict_linear(floe_storage_free_bytes[1h], 4 * 3600) < 0 and floe_storage_free_bytes / floe_storage_size_bytes < 0.5
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: At the current rate, the disk of {{ $labels.instance }} will be full within four hours.
      - alert: FloeDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(floe_storage_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 sync latency of {{ $labels.instance }} is above 100 ms.

  # Without a bucket, all metrics of these rules stay at 0.
  - name: floe-bucket
    rules:
      - alert: FloeUploadsFailing
        # Occasional errors are normal for an object store. If only some uploads succeed, the next alert applies.
        expr: increase(floe_remote_failed_uploads_total[10m]) > 0 and increase(floe_remote_uploaded_bytes_total[10m]) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot upload to the bucket, so its disk fills. Run floe doctor."
      - alert: FloeUploadBacklogGrowing
        # The backlog rises and falls with each upload, so the rule compares its minima.
        expr: min_over_time(floe_remote_pending_bytes[15m]) - min_over_time(floe_remote_pending_bytes[15m] offset 15m) > 64 * 2^20
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The uploads of {{ $labels.instance }} do not keep up with its producers.
      - alert: FloeDownloadsFailing
        # A failed download is retried, so a lasting fault exceeds three failures in five minutes.
        expr: rate(floe_remote_failed_downloads_total[5m]) > 0.01
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Downloads from the bucket keep failing on {{ $labels.instance }}. Run floe doctor.
      - alert: FloeBackupStale
        # Only the controller reports a time, and a new controller reports 0 until its first backup.
        expr: time() - max by (job) (max_over_time(floe_remote_backup_timestamp_seconds[1d]) > 0) > 30 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The newest backup is {{ $value | humanizeDuration }} old. Run floe doctor.

  # Without a mirror, these metrics have no series.
  - name: floe-mirrors
    rules:
      - alert: FloeMirrorStopped
        expr: sum by (job, mirror) (floe_mirror_partitions{state="stopped"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The mirror {{ $labels.mirror }} has stopped in {{ $value }} partitions. Run floe mirror status.
      - alert: FloeMirrorBehind
        expr: max by (job, mirror) (floe_mirror_behind_seconds) > 1 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A failover of the mirror {{ $labels.mirror }} could lose the records of {{ $value | humanizeDuration }} or more.
      - alert: FloeMirrorOffsetsOld
        expr: max by (job, mirror) (floe_mirror_offsets_age_seconds) > 1 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: After a failover of the mirror {{ $labels.mirror }}, consumers would repeat the work of {{ $value | humanizeDuration }}.
      - alert: FloeMirrorIncomplete
        expr: max by (job, mirror) (floe_mirror_problems) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Topics, settings, queues, schemas or ACLs do not follow the source of the mirror {{ $labels.mirror }}. Run floe mirror status.

  # Without an exporter, these metrics have no series. After a restart, they are 0 until the table's first success.
  - name: floe-lake
    rules:
      - alert: FloeLakeTableStopped
        expr: max by (job, topic) (floe_lake_stopped) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The table of topic {{ $labels.topic }} has stopped. Run floe lake status.
      - alert: FloeLakeTableStale
        # The second line ends the alert for a deleted topic, but not between the restarts of an exporter that keeps failing.
        expr: |
          time() - max by (job, topic) (max_over_time(floe_lake_last_success_timestamp_seconds[1d])) > 30 * 60
          and on (job, topic) last_over_time(floe_lake_last_success_timestamp_seconds[10m])
          unless on (job, topic) floe_lake_stopped > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The exporter has not updated the table of topic {{ $labels.topic }} for too long. Read its log.
      - alert: FloeLakeRecordsSkipped
        # The table stores this count, so `increase` would report it again after each restart. The alert lasts an hour.
        # A count without a history also fires, because records are usually skipped after a long outage of the exporter.
        expr: |
          max by (job, topic) (floe_lake_skipped_offsets) > 0
          unless max by (job, topic) (floe_lake_skipped_offsets) <= max by (job, topic) (max_over_time(floe_lake_skipped_offsets[1d] offset 1h))
        labels: {severity: critical}
        annotations:
          summary: Retention or a trim has deleted records of topic {{ $labels.topic }} before they were copied. Run floe lake status.
