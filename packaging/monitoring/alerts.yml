# Prometheus alerting rules. Scrape every broker, name server, gateway and console, in jobs whose names contain "hotfire".
groups:
  - name: hotfire
    rules:
      - alert: HotfireServerDown
        expr: up{job=~".*hotfire.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          runbook: docs/operate/monitoring.md#hotfireserverdown

      - alert: HotfireNoNameServer
        expr: absent(hotfire_namesrv_topics)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No name server reports metrics."
          runbook: docs/operate/monitoring.md#hotfirenonameserver

      - alert: HotfireNoLeader
        expr: max by (job, cluster, broker) (hotfire_namesrv_has_master) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.broker }} has no leader or master."
          runbook: docs/operate/monitoring.md#hotfirenoleader

      - alert: HotfireReplicaOutOfSync
        expr: min by (job, cluster, broker) (hotfire_replica_in_sync) == 0
          or min by (job, cluster, broker) (hotfire_namesrv_missing_slaves) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replica of {{ $labels.broker }} is down or lags."
          runbook: docs/operate/monitoring.md#hotfirereplicaoutofsync

      - alert: HotfireStandbyLagging
        expr: max by (job) (hotfire_standby_lag_seconds) > 10
          or max by (job) (hotfire_standby_replicas_out_of_sync) > 0
          or max by (job) (hotfire_cluster_findings{kind="standby-lagging"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby site lags or is down, so a takeover would lose more."
          runbook: docs/operate/monitoring.md#hotfirestandbylagging

      - alert: HotfireReplicaNotWhole
        expr: hotfire_replica_whole == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks data and cannot lead."
          runbook: docs/operate/monitoring.md#hotfirereplicanotwhole

      - alert: HotfireStoreFailed
        # A failed broker exits before the next scrape, so also count its startups. Each has its own `boottime` label.
        expr: hotfire_store_failed > 0
          or count by (job, cluster, instance) (count_over_time(rocketmq_brokeruntime_commitlog_disk_ratio[30m])) > 3
        labels: {severity: critical}
        annotations:
          summary: "A write or fsync has failed on {{ $labels.instance }}, or the broker keeps restarting."
          runbook: docs/operate/monitoring.md#hotfirestorefailed

      - alert: HotfireDiskStalled
        expr: hotfire_findings{kind="disk-stalled"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has stopped completing writes."
          runbook: docs/operate/monitoring.md#hotfirediskstalled

      - alert: HotfireDiskFilling
        expr: max by (job, cluster, instance) (rocketmq_brokeruntime_commitlog_disk_ratio) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is over 80% full."
          runbook: docs/operate/monitoring.md#hotfirediskfilling

      - alert: HotfireDiskFull
        expr: hotfire_disk_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is too full for sends."
          runbook: docs/operate/monitoring.md#hotfirediskfull

      - alert: HotfireCorruption
        expr: hotfire_store_damaged_ranges > 0 or increase(hotfire_store_repairs_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found corrupt records."
          runbook: docs/operate/monitoring.md#hotfirecorruption

      - alert: HotfireReplicasDiffer
        expr: hotfire_store_conflicting_queues > 0 or increase(hotfire_state_digest_mismatches_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} differs from another replica."
          runbook: docs/operate/monitoring.md#hotfirereplicasdiffer

      - alert: HotfireSlowSends
        expr: histogram_quantile(0.99, sum by (job, cluster, node_id, le) (rate(hotfire_send_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The P99 of sends to {{ $labels.node_id }} exceeds 500 ms."
          runbook: docs/operate/monitoring.md#hotfireslowsends

      - alert: HotfireConsumerLag
        expr: max by (job, cluster, consumer_group, topic) (rocketmq_consumer_lag_latency_milliseconds) > 600000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer_group }} lags by over 10 minutes in {{ $labels.topic }}."
          runbook: docs/operate/monitoring.md#hotfireconsumerlag

      - alert: HotfireGroupStuck
        expr: max by (job, cluster, consumer_group)
          (hotfire_group_findings{kind=~"queue-blocked-by-message|queue-blocked-by-filter|listener-hung|queue-without-owner"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A queue of {{ $labels.consumer_group }} does not advance."
          runbook: docs/operate/monitoring.md#hotfiregroupstuck

      - alert: HotfireGroupFailing
        expr: max by (job, cluster, consumer_group) (hotfire_group_findings{kind="group-failing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The consumers of {{ $labels.consumer_group }} fail most of their messages."
          runbook: docs/operate/monitoring.md#hotfiregroupfailing

      - alert: HotfireClientsFailing
        expr: max by (job, kind) (hotfire_findings{kind=~"client-denied|topic-missing|sends-rejected|sends-failing|handshakes-failing"}) > 0
          or max by (job, kind) (hotfire_cluster_findings{kind=~"topic-missing|handshakes-failing"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The requests of an application keep failing ({{ $labels.kind }})."
          runbook: docs/operate/monitoring.md#hotfireclientsfailing

      - alert: HotfireSubscriptionsDiffer
        expr: max by (job, cluster, consumer_group) (hotfire_group_findings{kind="subscriptions-differ"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The consumers of {{ $labels.consumer_group }} have different subscriptions."
          runbook: docs/operate/monitoring.md#hotfiresubscriptionsdiffer

      - alert: HotfireMessagesSkipped
        expr: max by (job, cluster, consumer_group) (hotfire_group_findings{kind="messages-skipped"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.consumer_group }} has skipped messages that it subscribes to."
          runbook: docs/operate/monitoring.md#hotfiremessagesskipped

      - alert: HotfireDeadLetters
        # increase() ignores a series' first value, so the second part covers new series on known servers.
        expr: sum by (job, cluster, consumer_group) (increase(rocketmq_send_to_dlq_messages_total[15m])) > 0
          or sum by (job, cluster, consumer_group) (
            (rocketmq_send_to_dlq_messages_total unless rocketmq_send_to_dlq_messages_total offset 15m)
            and on (job, instance) up offset 15m == 1) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer_group }} has new dead letters."
          runbook: docs/operate/monitoring.md#hotfiredeadletters

      - alert: HotfireUnconsumedDeleted
        expr: increase(hotfire_unconsumed_messages_deleted_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Retention has deleted unconsumed messages on {{ $labels.instance }}."
          runbook: docs/operate/monitoring.md#hotfireunconsumeddeleted

      - alert: HotfireDelayedStuck
        expr: hotfire_delayed_set_aside > 0 or rocketmq_timer_dequeue_latency_milliseconds > 60000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Delayed messages are overdue on {{ $labels.instance }}."
          runbook: docs/operate/monitoring.md#hotfiredelayedstuck

      - alert: HotfireBackupBehind
        expr: hotfire_tier_backup_lag_bytes > 1073741824 or hotfire_tier_unpacked_bytes > 4294967296
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The uploads of {{ $labels.node_id }} do not keep up with its log."
          runbook: docs/operate/monitoring.md#hotfirebackupbehind

      - alert: HotfireBucketErrors
        expr: increase(hotfire_tier_errors_total[5m]) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The bucket requests of {{ $labels.instance }} keep failing."
          runbook: docs/operate/monitoring.md#hotfirebucketerrors

      - alert: HotfireTierFenced
        expr: hotfire_tier_fenced > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Another broker has replaced {{ $labels.instance }} in its bucket."
          runbook: docs/operate/monitoring.md#hotfiretierfenced

      - alert: HotfireCertificateExpiring
        expr: max by (job) (hotfire_findings{kind="certificate-expiring"}) > 0
          or max by (job) (hotfire_cluster_findings{kind="certificate-expiring"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A TLS certificate expires within 30 days."
          runbook: docs/operate/monitoring.md#hotfirecertificateexpiring

      - alert: HotfireGatewayFailing
        expr: max by (job, kind) (hotfire_cluster_findings{kind=~"gateway-.*", kind!="gateway-silent"}) > 0
          or hotfire_gateway_reachable_name_servers == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A gateway cannot use a part of the cluster."
          runbook: docs/operate/monitoring.md#hotfiregatewayfailing

      - alert: HotfireCheckError
        expr: max by (job, kind) (hotfire_cluster_findings{severity="error"}) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The cluster check reports the error {{ $labels.kind }}."
          runbook: docs/operate/monitoring.md#hotfirecheckerror

      - alert: HotfireCheckWarning
        expr: max by (job, kind) (hotfire_cluster_findings{severity="warning", kind!~"certificate-expiring|gateway-.*|topic-missing|handshakes-failing|standby-lagging"}) > 0
          or max by (job, kind) (hotfire_cluster_findings{kind="gateway-silent"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The cluster check reports the warning {{ $labels.kind }}."
          runbook: docs/operate/monitoring.md#hotfirecheckwarning

      - alert: HotfireCheckIncomplete
        expr: hotfire_cluster_check_complete == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The console {{ $labels.instance }} cannot complete the cluster check."
          runbook: docs/operate/monitoring.md#hotfirecheckincomplete
