# Prometheus alert rules for OnceMQ. Scrape each cluster in a job of its own, with "oncemq" in the
# job's name. Scrape the copiers of mirrors in jobs whose names begin with "oncemq-copier", and
# the relays of each outbox table in a job of their own whose name begins with "oncemq-outbox".
# Critical: data is unavailable or at risk. Warning: act before it is.
groups:
  - name: oncemq-availability
    rules:
      - alert: OnceMQNodeDown
        expr: up{job=~".*oncemq.*", job!~"oncemq-(copier|outbox).*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} is down
          description: Prometheus cannot scrape the node. One more failure may stop its partitions.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-node-is-down

      - alert: OnceMQNodeMissing
        expr: max by (job) (kafka_brokers) > count by (job) (up{job=~".*oncemq.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A node of {{ $labels.job }} is not among the scrape targets
          description: >-
            The cluster has more nodes than Prometheus knows. A pod cannot be scheduled, or a node
            was removed without a decommission.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-node-is-down

      - alert: OnceMQNoTargets
        expr: absent(up{job=~".*oncemq.*", job!~"oncemq-(copier|outbox).*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus scrapes no OnceMQ node
          description: All nodes are gone, or no scrape job has "oncemq" in its name.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/deploy.md#set-up-monitoring

      - alert: OnceMQNodeNotStarted
        expr: oncemq_build_info unless on (job, instance) oncemq_metadata_current
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has not finished starting
          description: >-
            The node recovers its logs, reaches no majority, or waits for admission. /readyz gives
            the reason.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-node-is-not-ready

      - alert: OnceMQMetadataStale
        expr: oncemq_metadata_current == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} rejects writes
          description: >-
            The node has no metadata lease, because it reaches no majority or its disk is stalled or
            full.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-node-is-not-ready

      - alert: OnceMQPartitionsWithoutLeader
        expr: max by (job) (oncemq_partitions_without_leader) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader"
          description: >-
            The partitions cannot be written or read, because nodes are down. `oncemq cluster
            status` lists them.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-node-is-down

      - alert: OnceMQPartitionsUnderReplicated
        expr: sum by (job) (oncemq_partitions_under_replicated) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are under-replicated"
          description: A replica is behind, down, or still missing after a restore. One more failure may stop the partition.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-node-is-down

      - alert: OnceMQLeadersResigning
        expr: increase(oncemq_leader_resignations_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Leaders on {{ $labels.instance }} resign
          description: The node's {{ $labels.cause }} is failing.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-slow-disk-or-link

      - alert: OnceMQReassignmentStuck
        expr: >-
          oncemq_partitions_reassigning > 0 and deriv(oncemq_reassignment_remaining_bytes[15m]) >= 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Replica moves of {{ $labels.instance }} make no progress
          description: >-
            A new replica's node is down or full, or the catch-up rate is too low. `oncemq cluster
            status` says what each move waits for.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/operate.md#move-replicas

      - alert: OnceMQMovesWaitForSpace
        expr: max_over_time(oncemq_moves_waiting_for_space[2m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} copies of replicas wait for disk space"
          description: >-
            A move or repair does not fit, so partitions may lack a replica. `oncemq cluster status`
            says where space is needed.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-move-waits-for-disk-space

      - alert: OnceMQClockSkew
        expr: abs(oncemq_node_clock_skew_seconds) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clocks of {{ $labels.instance }} and node {{ $labels.node }} differ
          description: One of the two has a wrong clock, which can delay retention and expiry.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/operate.md#records-are-not-deleted

      - alert: OnceMQSettingsDiffer
        expr: oncemq_node_settings_differing > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            The retention settings of {{ $labels.instance }} and node {{ $labels.node }} differ
          description: The log names the setting.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/operate.md#records-are-not-deleted

      - alert: OnceMQConnectionsRejected
        expr: increase(oncemq_connections_refused_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} rejects connections
          description: The log names the connection limit or quota that was reached.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#connection-errors

  - name: oncemq-storage
    rules:
      - alert: OnceMQDiskFull
        expr: oncemq_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is full
          description: New batches are rejected. Delete records or topics, or enlarge the disk. If the node is out of inodes, deleting records does not help.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-full-disk

      - alert: OnceMQDiskFilling
        expr: oncemq_disk_full_in_seconds < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}
          description: >-
            Enlarge the disk, or limit the retention of a topic.
            {{- range printf "sort_desc(topk(3, oncemq_disk_topic_daily_growth_bytes{job=%q, instance=%q} > 0))" $labels.job $labels.instance | query }}
            Topic {{ .Labels.topic }} grows by {{ .Value | humanize1024 }}B a day.
            {{- end }}
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/operate.md#disk-space

      - alert: OnceMQDiskAlmostFull
        expr: oncemq_disk_free_bytes / oncemq_disk_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is almost full
          description: "{{ $value | humanizePercentage }} of the disk is free."
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-full-disk

      - alert: OnceMQDiskHung
        expr: oncemq_disk_reads_hung + oncemq_disk_writes_hung > 0
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} hangs
          description: The disk is failing, and the node avoids leadership. Replace the disk.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-slow-disk-or-link

      - alert: OnceMQDiskSlow
        expr: histogram_quantile(0.99, rate(oncemq_fsync_duration_seconds_bucket[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: >-
            The p99 of fsync is {{ $value | humanizeDuration }}, and every acknowledgment waits for
            one.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-slow-disk-or-link

      - alert: OnceMQReplicaCorrupt
        expr: oncemq_replicas_corrupt > 0 or oncemq_replicas_offline > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} has corrupt or offline replicas
          description: >-
            The log names the file. A replicated partition repairs itself, but the disk needs a
            check.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#corruption

      - alert: OnceMQReplicaDiverged
        expr: oncemq_replicas_diverged > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            The producer state of a replica on {{ $labels.instance }} differs from its leader's
          description: The cause is bad memory or a bug. Please report it.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      - alert: OnceMQScrubOverdue
        expr: time() - (oncemq_scrub_completed_timestamp_seconds > 0) > 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has not verified its data for two weeks
          description: That is twice the default of log.scrub.interval.ms. Raise log.scrub.rate.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      # The records are skipped at startup, so increase() would miss the counter's first value.
      - alert: OnceMQGroupRecordsSkipped
        expr: >-
          oncemq_group_records_skipped_total > 0 unless oncemq_group_records_skipped_total ==
          oncemq_group_records_skipped_total offset 15m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} cannot read records of __consumer_offsets
          description: Consumer groups may have lost offsets. The log names the first record.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      # Committed offsets do not expire by default, so the state grows until groups are deleted.
      - alert: OnceMQGroupCoordinatorFillingUp
        expr: oncemq_group_state_usage_ratio > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has used over half of its room for groups
          description: New groups are rejected at the limit. Run oncemq group delete --idle 30d.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      - alert: OnceMQWriteAheadLogBypassed
        expr: rate(oncemq_wal_bypasses_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The write-ahead log of {{ $labels.instance }} has no space
          description: That slows producers. Raise wal.bytes, or free disk space.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      - alert: OnceMQCompactionFailing
        expr: increase(oncemq_cleaner_failed_passes_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Compaction fails on {{ $labels.instance }}
          description: Compacted topics grow. The log names the partition and the cause.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/operate.md#compaction

      - alert: OnceMQCompactionBehind
        expr: oncemq_cleaner_backlog_offsets > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Compaction does not keep up on {{ $labels.instance }}
          description: Raise log.cleaner.threads, or the cleaner's memory or rate.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/operate.md#compaction

      # The start offset is the older sample, because the two come from different nodes' scrapes.
      # Where deleted offsets end with an offset gap, the end of the deleted records replaces it.
      - alert: OnceMQGroupMissedRecords
        expr: >-
          sum by (job, consumergroup, topic) (
          max by (job, topic, partition) (oncemq_partition_deleted_end_offset offset 2m
          or kafka_topic_partition_oldest_offset{job=~".*oncemq.*"} offset 2m)
          - on (job, topic, partition) group_right ()
          max by (job, consumergroup, topic, partition) (kafka_consumergroup_current_offset >= 0) > 0)
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.consumergroup }} has missed records of {{ $labels.topic }}
          description: Retention or a trim deleted them before the group committed them.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      # A dead letter waits for a moment even if nothing is wrong, so a busy group can have some at
      # each scrape. The sum outlasts a change of leader. The last clause finds one stalled
      # partition among others that make progress.
      - alert: OnceMQDeadLettersWaiting
        expr: >-
          sum by (job, group) (oncemq_share_group_waiting_dead_letters) > 0
          unless on (job, group) increase(oncemq_share_group_records_total{outcome="dead_lettered"}[2m]) > 0
          or max by (job, group) (min_over_time(oncemq_share_group_waiting_dead_letters[2m]) >= 100)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} cannot write its dead letters
          description: >-
            Its dead-letter topic is missing or rejects them. Delivery stops once the failed records
            take all of a partition's locks.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      # The attempts of a group from `oncemq group create` take about 20 minutes. The maximum outlasts
      # a change of leader.
      - alert: OnceMQShareGroupBacklogOld
        expr: max by (job, group, topic) (oncemq_share_group_oldest_unfinished_age_seconds) > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} has an old unfinished record in {{ $labels.topic }}
          description: >-
            The record has waited {{ $value | humanizeDuration }}. The group's workers are down or too
            few, or the record keeps failing.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-queue-does-not-drain

      # Only an operator ends a hold. The sum outlasts a change of leader.
      - alert: OnceMQShareGroupKeysHeld
        expr: sum by (job, group, topic) (max by (job, group, topic, partition) (oncemq_share_group_held_keys)) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Ordered queue {{ $labels.group }} holds {{ $value }} keys of {{ $labels.topic }}
          description: >-
            The oldest record of each has failed, and its later records wait until you retry or skip it.
            `oncemq group describe {{ $labels.group }}` lists the keys with their records.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/ordered-queues.md#release-a-held-key

      # At a limit, each record that finishes lets another one in, so a single scrape may find no stop.
      - alert: OnceMQShareGroupStopped
        expr: >-
          max by (job, group, topic, reason) (max_over_time(oncemq_share_group_stopped{reason!="paused"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Share group {{ $labels.group }} gets no new records from {{ $labels.topic }} ({{ $labels.reason }})
          description: >-
            A partition has stopped at a limit, at a batch that cannot be decoded, or for a change of
            share.order. `oncemq group describe {{ $labels.group }}` names it.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-queue-has-stopped

      - alert: OnceMQShareGroupPaused
        expr: max by (job, group) (oncemq_share_group_stopped{reason="paused"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} has been paused for 30 minutes
          description: >-
            Its workers get no records, and retention does not wait.
            `oncemq group resume {{ $labels.group }}` restarts it.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-queue-has-stopped

      # A new leader can count records before its first scrape, which increase() would not show.
      - alert: OnceMQShareGroupMissedRecords
        expr: >-
          sum by (job, group) (increase(oncemq_share_group_records_total{outcome="deleted"}[15m]) > 0
          or oncemq_share_group_records_total{outcome="deleted"} > 0
          unless oncemq_share_group_records_total{outcome="deleted"} offset 15m)
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} has missed records
          description: Retention, compaction or a trim removed them before the group finished them.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      - alert: OnceMQShareGroupDroppedRecords
        expr: >-
          sum by (job, group) (increase(oncemq_share_group_records_total{outcome="dropped"}[15m]) > 0
          or oncemq_share_group_records_total{outcome="dropped"} > 0
          unless oncemq_share_group_records_total{outcome="dropped"} offset 15m)
        labels: {severity: warning}
        annotations:
          summary: Share group {{ $labels.group }} has dropped failed records
          description: They were rejected or ran out of attempts, and the group has no dead-letter topic.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

  - name: oncemq-producers
    rules:
      - alert: OnceMQBatchesOutOfOrder
        expr: increase(oncemq_batches_total{verdict="out_of_order"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.instance }} rejects batches that are out of order ({{ $labels.cause }})
          description: >-
            A producer lost a batch, two producers share an ID, or an earlier batch was rejected.
            Check the application's errors.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#error-45

      - alert: OnceMQSequenceReused
        expr: increase(oncemq_reused_sequences_total{outcome="acknowledged"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} has acknowledged records that it did not store
          description: >-
            A producer sent new records under the sequence numbers of a stored batch. The log names
            the partition. Set producer.sequence.reuse=reject, or use idempotency keys.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/duplicates.md#reused-sequences

      - alert: OnceMQRecordsStoredAgain
        expr: increase(oncemq_new_epoch_resends_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has probably stored records twice
          description: >-
            A producer sent stored records again under a new epoch, as clients do after a delivery
            timeout. The log names the partition and the offsets. Use idempotency keys.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/duplicates.md#delivery-timeouts

      - alert: OnceMQBatchesPostponed
        expr: rate(oncemq_batches_total{verdict="postponed"}[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Producers keep getting retriable errors from {{ $labels.instance }}
          description: The cause is {{ $labels.cause }}.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-produce-errors

      - alert: OnceMQProducersNearLimit
        expr: oncemq_producers / oncemq_producers_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} will evict producer state
          description: Many producers are short-lived, or producer.id.max.per.node is too low.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      - alert: OnceMQIdempotencyKeysEvicted
        expr: increase(oncemq_dedup_early_evictions_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} evicts idempotency keys early
          description: Keys last less than dedup.window.ms. Remove or raise the topic's dedup.keys.max.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      - alert: OnceMQIdempotencyKeyConflicts
        expr: increase(oncemq_dedup_conflicts_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} gets known idempotency keys with other payloads
          description: >-
            A producer reuses its keys, and those records are not stored. The log names the partition,
            and `oncemq key conflicts` shows them. Only with dedup.conflict=reject does the producer know.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

  - name: oncemq-transactions
    rules:
      # The range bridges a change of coordinator, after which the gauge starts at 0.
      - alert: OnceMQTransactionsStalled
        expr: max by (job) (max_over_time(oncemq_transactions_stalled[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Transactions of {{ $labels.job }} cannot end
          description: >-
            A partition does not accept their markers, so their producers wait. `oncemq transaction
            describe` names it.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-transaction-is-stalled

      - alert: OnceMQTransactionOpenTooLong
        expr: max by (job) (oncemq_transaction_oldest_age_seconds) > 15 * 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A transaction of {{ $labels.job }} has been open for {{ $value | humanizeDuration }}
          description: It holds back read_committed consumers. Its producer may have died.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-consumer-waits-for-a-transaction

      - alert: OnceMQTransactionalIDsNearLimit
        expr: oncemq_transaction_state_usage_ratio > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} evicts transactional IDs, or soon will
          description: Reuse IDs, or lower transactional.id.expiration.ms.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-transaction-coordinator-is-full

      - alert: OnceMQTransactionCoordinatorFull
        expr: increase(oncemq_transaction_state_rejections_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} rejects new transactional IDs or transactions
          description: A partition of __transaction_state is full, and has no ID that it may evict.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-transaction-coordinator-is-full

  - name: oncemq-mirrors
    rules:
      - alert: OnceMQMirrorBehind
        # The time is 0 until the copier's first checkpoint, so a restart does not end the alert.
        expr: time() - oncemq_mirror_checkpoint_timestamp_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The mirrors of copier {{ $labels.instance }} have no recent checkpoint
          description: >-
            A forced promotion would lose more than a minute of records. The copier is catching up,
            or `oncemq mirror status` names its fault.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-mirror-is-behind

      - alert: OnceMQMirrorDiffers
        expr: oncemq_mirror_differences > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An application would miss something on the mirrors of copier {{ $labels.instance }}
          description: "`oncemq mirror status` names the records, keys, offsets, settings or rights that differ."
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-mirror-differs-from-its-source

      - alert: OnceMQNoCopier
        # A promotion deletes the offsets of that group.
        expr: >-
          count by (job) (kafka_consumergroup_current_offset{consumergroup="oncemq-mirror"})
          and on () absent(up{job=~"oncemq-copier.*"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has mirrors, but Prometheus scrapes no copier"
          description: The copier is gone, or the name of its scrape job does not begin with "oncemq-copier".
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-mirror-is-behind

      - alert: OnceMQCopierDown
        expr: up{job=~"oncemq-copier.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Copier {{ $labels.instance }} is down
          description: Its mirrors fall behind, unless a second copier runs.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-mirror-is-behind

  - name: oncemq-outbox
    # All relays of a table report the same rows, so these rules take the maximum of a job.
    rules:
      - alert: OnceMQOutboxRowOverdue
        expr: max by (job, table, topic) (oncemq_outbox_oldest_pending_age_seconds) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A row for topic {{ $labels.topic }} has been pending for {{ $value | humanizeDuration }}
          description: The relay is catching up, or `oncemq outbox status` names what holds it back.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#a-row-is-overdue

      - alert: OnceMQOutboxRowNeedsOperator
        expr: max by (job, table, topic, outcome) (oncemq_outbox_failed_rows) > 0
        labels: {severity: critical}
        annotations:
          summary: Rows for topic {{ $labels.topic }} have the outcome {{ $labels.outcome }}
          description: The topic may lack them, and the relay does not send them again by itself.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#a-row-needs-an-operator

      - alert: OnceMQOutboxTopicNeedsOperator
        expr: max by (job, table, topic) (oncemq_outbox_topic_needs_operator) > 0
        labels: {severity: critical}
        annotations:
          summary: Topic {{ $labels.topic }} may lack rows that the outbox has sent
          description: >-
            `oncemq outbox status` says whether the relay waits for `oncemq outbox resend`, or a
            resend needed rows that were already deleted. For the latter, see
            https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#deleted-rows-are-missing
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#resend-after-a-restore

      - alert: OnceMQOutboxTopicFault
        expr: max by (job, table, topic) (oncemq_outbox_topic_fault) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No outbox relay confirms that topic {{ $labels.topic }} is in order
          description: The topic may lack sent rows, even if none is pending. `oncemq outbox status` says why.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#a-topic-has-a-fault

      - alert: OnceMQOutboxTableFault
        expr: max by (job, table) (oncemq_outbox_table_fault) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Outbox table {{ $labels.table }} is not served, or lacks an index
          description: The relay's log and `oncemq outbox status` say which.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#several-tables

      - alert: OnceMQOutboxDatabaseDown
        expr: oncemq_outbox_database_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Outbox relay {{ $labels.instance }} cannot read its tables
          description: >-
            The database is down or unreachable, or the relay has lost its login or its rights. It
            neither sends nor reports rows meanwhile. Its log has the error.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#database-rights

      - alert: OnceMQOutboxRelayDown
        expr: up{job=~"oncemq-outbox.*"} == 0 and on (job) up == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Outbox relay {{ $labels.instance }} is down
          description: Another relay of the job is up, and takes over its topics.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#run-the-outbox-relay

      - alert: OnceMQOutboxNoRelay
        # The range covers pods that are no longer targets, for an hour.
        expr: count by (job) (count_over_time(up{job=~"oncemq-outbox.*"}[1h])) unless on (job) up == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No outbox relay of {{ $labels.job }} is up
          description: New rows stay pending, and the other alerts of the outbox cannot fire.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/outbox.md#a-row-is-overdue

  - name: oncemq-security
    rules:
      - alert: OnceMQCertificateExpiring
        expr: oncemq_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expires
            within a week
          description: It may be an intermediate or a client CA. Replace the files, which the broker reloads.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/security.md#rotate-credentials

      - alert: OnceMQCertificateReloadFailing
        expr: rate(oncemq_tls_reload_failures_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.instance }} cannot load the new TLS files of listener {{
            $labels.listener }}
          description: The previous files stay in use until the next start. The log gives the cause.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts

      - alert: OnceMQPanicRecovered
        # The second part covers a panic before the node's first scrape.
        expr: >-
          increase(oncemq_panics_recovered_total[15m]) > 0
          or (oncemq_panics_recovered_total > 0 unless oncemq_panics_recovered_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has recovered from a panic
          description: A bug has ended a request. The node keeps serving, and its log has the stack.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-panic

      - alert: OnceMQAuditEventsDropped
        expr: increase(oncemq_audit_events_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} drops audit events
          description: The audit log's disk is slow or full, or its file is not writable.
          runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#other-alerts
