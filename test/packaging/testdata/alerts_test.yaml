# For `promtool test rules`. Each sample is one minute after the previous one.
rule_files: [../../../packaging/monitoring/alerts.yaml]
tests:
  - name: a restart raises nothing, and an outage does
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1 0 1 1 1 1}
      - {series: 'up{job="oncemq", instance="b"}', values: 1 0 0 0 0 0}
      - {series: 'up{job="other", instance="c"}', values: 0x5}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2m}
    alert_rule_test:
      - alertname: OnceMQNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: oncemq, instance: b, severity: critical}
            exp_annotations:
              summary: Node b is down
              description: Prometheus cannot scrape the node. One more failure may stop its partitions.
              runbook_url: https://github.com/oncemq/oncemq/blob/main/docs/troubleshooting.md#a-node-is-down

  - name: one pod is gone, and another does not finish starting
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x6}
      - {series: 'up{job="oncemq", instance="b"}', values: 1x6}
      - {series: 'oncemq_build_info{job="oncemq", instance="a", version="1"}', values: 1x6}
      - {series: 'oncemq_build_info{job="oncemq", instance="b", version="1"}', values: 1x6}
      - {series: 'oncemq_metadata_current{job="oncemq", instance="a"}', values: 1x6}
      - {series: 'kafka_brokers{job="oncemq", instance="a"}', values: 3x6}
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="OnceMQNodeMissing"}', value: 1}
          - {labels: '{alertname="OnceMQNodeNotStarted", instance="b"}', value: 1}

  - name: a panic raises an alert for a while, even if it precedes the first scrape
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x45}
      - {series: 'oncemq_panics_recovered_total{job="oncemq", instance="a", in="kafka"}', values: 0x20 1x24}
      - {series: 'oncemq_panics_recovered_total{job="oncemq", instance="b", in="http"}', values: 1x45}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="OnceMQPanicRecovered", instance="b"}', value: 1}]
      - expr: *firing
        eval_time: 25m
        exp_samples: [{labels: '{alertname="OnceMQPanicRecovered", instance="a"}', value: 1}]
      - {expr: *firing, eval_time: 45m}

  - name: records that were skipped before the first scrape
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x20}
      - {series: 'oncemq_group_records_skipped_total{job="oncemq", instance="a"}', values: 4x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="OnceMQGroupRecordsSkipped", instance="a"}', value: 1}]
      - {expr: *firing, eval_time: 20m}

  - name: only a reused sequence that was acknowledged means a loss
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x25}
      - {series: 'oncemq_reused_sequences_total{job="oncemq", instance="a", outcome="acknowledged"}', values: 0x2 1x22}
      - {series: 'oncemq_reused_sequences_total{job="oncemq", instance="b", outcome="acknowledged"}', values: 0x25}
      - {series: 'oncemq_reused_sequences_total{job="oncemq", instance="b", outcome="keys"}', values: 0+1x25}
      - {series: 'oncemq_reused_sequences_total{job="oncemq", instance="b", outcome="rejected"}', values: 0+1x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m}
      - expr: *firing
        eval_time: 4m
        exp_samples: [{labels: '{alertname="OnceMQSequenceReused", instance="a"}', value: 1}]
      - {expr: *firing, eval_time: 25m}

  - name: stored records that return under a new epoch are reported, and changed retries are not
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x25}
      - {series: 'oncemq_new_epoch_resends_total{job="oncemq", instance="a"}', values: 0x2 1x22}
      - {series: 'oncemq_changed_retries_total{job="oncemq", instance="a"}', values: 0+1x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m}
      - expr: *firing
        eval_time: 4m
        exp_samples: [{labels: '{alertname="OnceMQRecordsStoredAgain", instance="a"}', value: 1}]
      - {expr: *firing, eval_time: 25m}

  - name: a failover's retries and a move that progresses raise nothing
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x40}
      - {series: 'oncemq_batches_total{job="oncemq", instance="a", verdict="postponed"}', values: 0x34 90x5}
      - {series: 'oncemq_batches_total{job="oncemq", instance="b", verdict="postponed"}', values: 0+90x40}
      - {series: 'oncemq_partitions_reassigning{job="oncemq", instance="a"}', values: 1x40}
      - {series: 'oncemq_partitions_reassigning{job="oncemq", instance="b"}', values: 1x40}
      - {series: 'oncemq_reassignment_remaining_bytes{job="oncemq", instance="a"}', values: 9000-10x40}
      - {series: 'oncemq_reassignment_remaining_bytes{job="oncemq", instance="b"}', values: 9000x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="OnceMQBatchesPostponed", instance="b"}', value: 1}
          - {labels: '{alertname="OnceMQReassignmentStuck", instance="b"}', value: 1}

  - name: a copy keeps waiting for space, and another waits only for a verification
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x15}
      - {series: 'oncemq_moves_waiting_for_space{job="oncemq", instance="a", stage="copying"}', values: 0x10 1x4}
      - {series: 'oncemq_moves_waiting_for_space{job="oncemq", instance="b", stage="planning"}', values: 3x8 0 3x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="OnceMQMovesWaitForSpace", instance="b"}', value: 1}

  - name: retention overtakes a stopped group, but not one whose commit is scraped late
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x10}
      - {series: 'kafka_topic_partition_oldest_offset{job="oncemq", topic="t", partition="0"}', values: 10+10x10}
      - {series: 'kafka_consumergroup_current_offset{job="oncemq", consumergroup="stopped", topic="t", partition="0"}', values: 50x10}
      - {series: 'kafka_consumergroup_current_offset{job="oncemq", consumergroup="running", topic="t", partition="0"}', values: 0+10x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - expr: count by (alertname, consumergroup) (ALERTS)
        eval_time: 10m
        exp_samples: [{labels: '{alertname="OnceMQGroupMissedRecords", consumergroup="stopped"}', value: 1}]

  - name: retention deletes the marker after a group's last record, and a record of another group
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x10}
      - {series: 'kafka_topic_partition_oldest_offset{job="oncemq", topic="t", partition="0"}', values: 6x10}
      - {series: 'oncemq_partition_deleted_end_offset{job="oncemq", topic="t", partition="0"}', values: 5x10}
      - {series: 'kafka_consumergroup_current_offset{job="oncemq", consumergroup="done", topic="t", partition="0"}', values: 5x10}
      - {series: 'kafka_consumergroup_current_offset{job="oncemq", consumergroup="behind", topic="t", partition="0"}', values: 4x10}
    promql_expr_test:
      - expr: count by (alertname, consumergroup) (ALERTS)
        eval_time: 10m
        exp_samples: [{labels: '{alertname="OnceMQGroupMissedRecords", consumergroup="behind"}', value: 1}]

  - name: a transaction stalls across a change of coordinator, and another only briefly
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x6}
      - {series: 'oncemq_transactions_stalled{job="oncemq", instance="a"}', values: 1 1 1 0 0 0 0}
      - {series: 'oncemq_transactions_stalled{job="oncemq", instance="b"}', values: 0 0 0 0 1 1 1}
      - {series: 'oncemq_transactions_stalled{job="oncemq-2", instance="c"}', values: 0 1 1 0 0 0 0}
      - {series: 'oncemq_transaction_oldest_age_seconds{job="oncemq", instance="a"}', values: 0+60x6}
      - {series: 'oncemq_transaction_oldest_age_seconds{job="oncemq-2", instance="c"}', values: 700+60x6}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="OnceMQTransactionsStalled", job="oncemq"}', value: 1}
          - {labels: '{alertname="OnceMQTransactionOpenTooLong", job="oncemq-2"}', value: 1}

  - name: one group coordinator is more than half full
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x20}
      - {series: 'oncemq_group_state_usage_ratio{job="oncemq", instance="a"}', values: 0.6x20}
      - {series: 'oncemq_group_state_usage_ratio{job="oncemq", instance="b"}', values: 0.4x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m}
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="OnceMQGroupCoordinatorFillingUp", instance="a"}', value: 1}]

  - name: one transaction coordinator evicts, and another rejects a burst
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="a"}', values: 1x6}
      - {series: 'oncemq_transaction_state_usage_ratio{job="oncemq", instance="a"}', values: 1x6}
      - {series: 'oncemq_transaction_state_usage_ratio{job="oncemq", instance="b"}', values: 0.5x5 1}
      - {series: 'oncemq_transaction_state_rejections_total{job="oncemq", instance="a"}', values: 7x6}
      - {series: 'oncemq_transaction_state_rejections_total{job="oncemq", instance="b"}', values: 0x5 9}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="OnceMQTransactionalIDsNearLimit", instance="a"}', value: 1}
          - {labels: '{alertname="OnceMQTransactionCoordinatorFull", instance="b"}', value: 1}

  - name: a copier is up to date, restarts, stalls, never catches up, or is down
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="broker"}', values: 1x8}
      - {series: 'up{job="oncemq-copier", instance="restarts"}', values: 1 1 1 1 1 1 0 1 1}
      - {series: 'up{job="oncemq-copier", instance="down"}', values: 1 1 1 0x5}
      - {series: 'oncemq_mirror_checkpoint_timestamp_seconds{job="oncemq-copier", instance="current"}', values: 0+60x8}
      - {series: 'oncemq_mirror_checkpoint_timestamp_seconds{job="oncemq-copier", instance="restarts"}', values: 0+60x5 stale 0 480}
      - {series: 'oncemq_mirror_checkpoint_timestamp_seconds{job="oncemq-copier", instance="stalls"}', values: 0 60 120x6}
      - {series: 'oncemq_mirror_checkpoint_timestamp_seconds{job="oncemq-copier", instance="new"}', values: 0x8}
      - {series: 'oncemq_mirror_differences{job="oncemq-copier", instance="current"}', values: 2x8}
      - {series: 'oncemq_mirror_differences{job="oncemq-copier", instance="stalls"}', values: 1 1 1 0 0 0 1 1 1}
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="OnceMQMirrorBehind", instance="stalls"}', value: 1}
          - {labels: '{alertname="OnceMQMirrorBehind", instance="new"}', value: 1}
          - {labels: '{alertname="OnceMQCopierDown", instance="down"}', value: 1}
          - {labels: '{alertname="OnceMQMirrorDiffers", instance="current"}', value: 1}

  - name: neither a copier nor an outbox relay counts as a node
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq-copier", instance="a"}', values: 1x6}
      - {series: 'up{job="oncemq-outbox", instance="b"}', values: 1x6}
    promql_expr_test:
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="OnceMQNoTargets"}', value: 1}]}

  - name: a cluster has mirrors, and their copier's target disappears
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="broker"}', values: 1x12}
      - {series: 'up{job="oncemq-copier", instance="a"}', values: 1x5 stale}
      - series: 'kafka_consumergroup_current_offset{job="oncemq", consumergroup="oncemq-mirror", topic="t", partition="0"}'
        values: 3x12
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 12m, exp_samples: [{labels: '{alertname="OnceMQNoCopier"}', value: 1}]}

  - name: two outbox relays report the same rows, and each problem raises one alert
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="broker"}', values: 1x5}
      - {series: 'oncemq_outbox_oldest_pending_age_seconds{job="oncemq-outbox", instance="a", topic="stuck"}', values: 10+60x2 stale}
      - {series: 'oncemq_outbox_oldest_pending_age_seconds{job="oncemq-outbox", instance="b", topic="stuck"}', values: _ _ 130+60x3}
      - {series: 'oncemq_outbox_oldest_pending_age_seconds{job="oncemq-outbox", instance="b", topic="busy"}', values: 5x5}
      - {series: 'oncemq_outbox_oldest_pending_age_seconds{job="oncemq-outbox", instance="b", topic="late"}', values: 0 0 0 70 130 0}
      - {series: 'oncemq_outbox_failed_rows{job="oncemq-outbox", instance="a", topic="failed", outcome="unknown"}', values: 0x3 2 2}
      - {series: 'oncemq_outbox_failed_rows{job="oncemq-outbox", instance="b", topic="failed", outcome="unknown"}', values: 0x3 2 2}
      - {series: 'oncemq_outbox_failed_rows{job="oncemq-outbox", instance="b", topic="dismissed", outcome="conflict"}', values: 1x2 0x2}
      - {series: 'oncemq_outbox_topic_needs_operator{job="oncemq-outbox", instance="a", topic="restored"}', values: 0x3 1 1}
      - {series: 'oncemq_outbox_topic_needs_operator{job="oncemq-outbox", instance="b", topic="restored"}', values: 0x3 1 1}
      - {series: 'oncemq_outbox_topic_needs_operator{job="oncemq-outbox", instance="b", topic="busy"}', values: 0x5}
    promql_expr_test:
      - expr: count by (alertname, topic, outcome) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="OnceMQOutboxRowOverdue", topic="stuck"}', value: 1}
          - {labels: '{alertname="OnceMQOutboxRowNeedsOperator", topic="failed", outcome="unknown"}', value: 1}
          - {labels: '{alertname="OnceMQOutboxTopicNeedsOperator", topic="restored"}', value: 1}

  - name: an outbox has no pending row, but a fault of a topic or a table lasts
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="broker"}', values: 1x7}
      - {series: 'oncemq_outbox_topic_fault{job="oncemq-outbox", instance="a", table="acme.outbox", topic="t"}', values: 1x7}
      - {series: 'oncemq_outbox_topic_fault{job="oncemq-outbox", instance="b", table="acme.outbox", topic="t"}', values: 1x7}
      - {series: 'oncemq_outbox_topic_fault{job="oncemq-outbox", instance="a", table="other.outbox", topic="t"}', values: 0x5 1 0}
      - {series: 'oncemq_outbox_table_fault{job="oncemq-outbox", instance="a", table="forgotten.outbox"}', values: 1x7}
      - {series: 'oncemq_outbox_table_fault{job="oncemq-outbox", instance="a", table="new.outbox"}', values: 0x4 1 1 0}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="OnceMQOutboxTopicFault", table="acme.outbox"}', value: 1}
          - {labels: '{alertname="OnceMQOutboxTableFault", table="forgotten.outbox"}', value: 1}

  - name: an outbox relay or its database restarts or is down, or a table has no relay left
    interval: 1m
    input_series:
      - {series: 'up{job="oncemq", instance="broker"}', values: 1x70}
      - {series: 'up{job="oncemq-outbox/pair", instance="cut-off"}', values: 1x70}
      - {series: 'up{job="oncemq-outbox/pair", instance="down"}', values: 1 0x69}
      - {series: 'up{job="oncemq-outbox/restarts", instance="restarts"}', values: 1 1 1 0 0 1x65}
      - {series: 'up{job="oncemq-outbox/down", instance="only"}', values: 1 0x69}
      - {series: 'up{job="oncemq-outbox/gone", instance="only"}', values: 1 1 stale}
      - {series: 'oncemq_outbox_database_up{job="oncemq-outbox/pair", instance="cut-off"}', values: 1 0x4 1}
      - {series: 'oncemq_outbox_database_up{job="oncemq-outbox/restarts", instance="restarts"}', values: 1 1 1 stale 0 1}
    promql_expr_test:
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="OnceMQOutboxDatabaseDown", job="oncemq-outbox/pair", instance="cut-off"}', value: 1}
          - {labels: '{alertname="OnceMQOutboxRelayDown", job="oncemq-outbox/pair", instance="down"}', value: 1}
          - {labels: '{alertname="OnceMQOutboxNoRelay", job="oncemq-outbox/down"}', value: 1}
          - {labels: '{alertname="OnceMQOutboxNoRelay", job="oncemq-outbox/gone"}', value: 1}
      - expr: count by (job) (ALERTS{alertname="OnceMQOutboxNoRelay"})
        eval_time: 65m
        exp_samples: [{labels: '{job="oncemq-outbox/down"}', value: 1}]

  - name: one share group's oldest record ages across a change of leader, and another's is retried in time
    interval: 1m
    input_series:
      - {series: 'oncemq_share_group_oldest_unfinished_age_seconds{job="oncemq", instance="a", group="idle", topic="t", partition="0"}', values: 1740+60x4 stale}
      - {series: 'oncemq_share_group_oldest_unfinished_age_seconds{job="oncemq", instance="b", group="idle", topic="t", partition="0"}', values: _x5 2040+60x3}
      - {series: 'oncemq_share_group_oldest_unfinished_age_seconds{job="oncemq", instance="b", group="idle", topic="t", partition="1"}', values: 0x8}
      - {series: 'oncemq_share_group_oldest_unfinished_age_seconds{job="oncemq", instance="a", group="retrying", topic="t", partition="0"}', values: 800+60x8}
      - {series: 'oncemq_share_group_oldest_unfinished_age_seconds{job="oncemq", instance="a", group="drained", topic="t", partition="0"}', values: 9000x4 0x3}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing", group!=""}', eval_time: 6m}
      - expr: count by (alertname, group, topic) (ALERTS{alertstate="firing", group!=""})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="OnceMQShareGroupBacklogOld", group="idle", topic="t"}', value: 1}

  - name: queues are held, stopped or paused across a change of leader, and others only briefly
    interval: 1m
    input_series:
      - {series: 'oncemq_share_group_held_keys{job="oncemq", instance="a", group="held", topic="t", partition="0"}', values: 2x5 stale}
      - {series: 'oncemq_share_group_held_keys{job="oncemq", instance="b", group="held", topic="t", partition="0"}', values: _x6 2x30}
      - {series: 'oncemq_share_group_held_keys{job="oncemq", instance="a", group="retried", topic="t", partition="0"}', values: 0x4 1 0x30}
      - {series: 'oncemq_share_group_stopped{job="oncemq", instance="a", group="full", topic="t", partition="0", reason="unfinished_limit"}', values: 1 1 1 stale 1x30}
      - {series: 'oncemq_share_group_stopped{job="oncemq", instance="a", group="switched", topic="t", partition="0", reason="order_changing"}', values: _x3 1 1 stale}
      - {series: 'oncemq_share_group_stopped{job="oncemq", instance="a", group="forgotten", topic="t", partition="0", reason="paused"}', values: 1x35}
      - {series: 'oncemq_share_group_stopped{job="oncemq", instance="a", group="resumed", topic="t", partition="0", reason="paused"}', values: 1x20 stale}
      - {series: 'oncemq_share_group_stopped{job="oncemq", instance="a", group="flowing", topic="t", partition="0"}', values: 0x35}
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing", group!=""})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="OnceMQShareGroupKeysHeld", group="held"}', value: 1}
          - {labels: '{alertname="OnceMQShareGroupStopped", group="full"}', value: 1}
      - expr: count by (alertname, group) (ALERTS{alertstate="firing", group!=""})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="OnceMQShareGroupKeysHeld", group="held"}', value: 1}
          - {labels: '{alertname="OnceMQShareGroupStopped", group="full"}', value: 1}
          - {labels: '{alertname="OnceMQShareGroupPaused", group="forgotten"}', value: 1}

  - name: one share group's dead letters wait across a change of leader, and another's are written
    interval: 1m
    input_series:
      - {series: 'oncemq_share_group_waiting_dead_letters{job="oncemq", instance="a", group="stuck", topic="t", partition="0"}', values: 2 2 2 stale}
      - {series: 'oncemq_share_group_waiting_dead_letters{job="oncemq", instance="b", group="stuck", topic="t", partition="0"}', values: _ _ _ 2 2 2 2}
      - {series: 'oncemq_share_group_waiting_dead_letters{job="oncemq", instance="a", group="busy", topic="t", partition="0"}', values: 1x6}
      - {series: 'oncemq_share_group_records_total{job="oncemq", instance="a", group="stuck", outcome="dead_lettered"}', values: 0x6}
      - {series: 'oncemq_share_group_records_total{job="oncemq", instance="a", group="busy", outcome="dead_lettered"}', values: 0+50x6}
      - {series: 'oncemq_share_group_records_total{job="oncemq", instance="a", group="stuck", outcome="deleted"}', values: 0x6}
      - {series: 'oncemq_share_group_records_total{job="oncemq", instance="a", group="busy", outcome="deleted"}', values: 0 0 0 0 0 7 7}
      - {series: 'oncemq_share_group_records_total{job="oncemq", instance="a", group="busy", outcome="dropped"}', values: 0x6}
      - {series: 'oncemq_share_group_records_total{job="oncemq", instance="a", group="careless", outcome="dropped"}', values: 0 0 0 0 0 1 1}
      - {series: 'oncemq_share_group_records_total{job="oncemq", instance="b", group="moved", outcome="deleted"}', values: _ _ _ _ _ 3 3}
      - {series: 'oncemq_share_group_waiting_dead_letters{job="oncemq", instance="a", group="half", topic="t", partition="1"}', values: 2000x6}
      - {series: 'oncemq_share_group_records_total{job="oncemq", instance="a", group="half", outcome="dead_lettered"}', values: 0+50x6}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: count by (alertname, group) (ALERTS{alertstate="firing", group!=""})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="OnceMQDeadLettersWaiting", group="stuck"}', value: 1}
          - {labels: '{alertname="OnceMQShareGroupMissedRecords", group="busy"}', value: 1}
          - {labels: '{alertname="OnceMQShareGroupDroppedRecords", group="careless"}', value: 1}
          - {labels: '{alertname="OnceMQShareGroupMissedRecords", group="moved"}', value: 1}
          - {labels: '{alertname="OnceMQDeadLettersWaiting", group="half"}', value: 1}
