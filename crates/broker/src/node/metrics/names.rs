//! Metric names and their help strings.

use crate::base::counters::send_times::SEND_TIMES;

/// The metrics derived from GET_BROKER_RUNTIME_INFO: the metric name, the runtime info key, and the
/// index of the word within the value.
pub(super) const RUNTIME: &[(&str, &str, usize)] = &[
    ("rocketmq_brokeruntime_msg_put_total_today_now", "msgPutTotalTodayNow", 0),
    ("rocketmq_brokeruntime_msg_gettotal_today_now", "msgGetTotalTodayNow", 0),
    ("rocketmq_brokeruntime_msg_puttotal_todaymorning", "msgPutTotalTodayMorning", 0),
    ("rocketmq_brokeruntime_msg_gettotal_todaymorning", "msgGetTotalTodayMorning", 0),
    ("rocketmq_brokeruntime_msg_puttotal_yesterdaymorning", "msgPutTotalYesterdayMorning", 0),
    ("rocketmq_brokeruntime_msg_gettotal_yesterdaymorning", "msgGetTotalYesterdayMorning", 0),
    ("rocketmq_brokeruntime_dispatch_behind_bytes", "dispatchBehindBytes", 0),
    ("rocketmq_brokeruntime_put_message_size_total", "putMessageSizeTotal", 0),
    ("rocketmq_brokeruntime_put_message_average_size", "putMessageAverageSize", 0),
    ("rocketmq_brokeruntime_putmessage_times_total", "putMessageTimesTotal", 0),
    ("rocketmq_brokeruntime_earliest_message_timestamp", "earliestMessageTimeStamp", 0),
    ("rocketmq_brokeruntime_start_accept_sendrequest_time", "startAcceptSendRequestTimeStamp", 0),
    ("rocketmq_brokeruntime_pagecache_lock_time_mills", "pageCacheLockTimeMills", 0),
    ("rocketmq_brokeruntime_commitlog_disk_ratio", "commitLogDiskRatio", 0),
    ("rocketmq_brokeruntime_consumequeue_disk_ratio", "consumeQueueDiskRatio", 0),
    ("rocketmq_brokeruntime_commitlog_minoffset", "commitLogMinOffset", 0),
    ("rocketmq_brokeruntime_commitlog_maxoffset", "commitLogMaxOffset", 0),
    ("rocketmq_brokeruntime_send_threadpool_queue_size", "sendThreadPoolQueueSize", 0),
    ("rocketmq_brokeruntime_send_threadpoolqueue_capacity", "sendThreadPoolQueueCapacity", 0),
    ("rocketmq_brokeruntime_pull_threadpoolqueue_size", "pullThreadPoolQueueSize", 0),
    ("rocketmq_brokeruntime_pull_threadpoolqueue_capacity", "pullThreadPoolQueueCapacity", 0),
    (
        "rocketmq_brokeruntime_send_threadpoolqueue_headwait_timemills",
        "sendThreadPoolQueueHeadWaitTimeMills",
        0,
    ),
    (
        "rocketmq_brokeruntime_pull_threadpoolqueue_headwait_timemills",
        "pullThreadPoolQueueHeadWaitTimeMills",
        0,
    ),
    (
        "rocketmq_brokeruntime_query_threadpoolqueue_headwait_timemills",
        "queryThreadPoolQueueHeadWaitTimeMills",
        0,
    ),
    ("rocketmq_brokeruntime_put_tps10", "putTps", 0),
    ("rocketmq_brokeruntime_put_tps60", "putTps", 1),
    ("rocketmq_brokeruntime_put_tps600", "putTps", 2),
    ("rocketmq_brokeruntime_getfound_tps10", "getFoundTps", 0),
    ("rocketmq_brokeruntime_getfound_tps60", "getFoundTps", 1),
    ("rocketmq_brokeruntime_getfound_tps600", "getFoundTps", 2),
    ("rocketmq_brokeruntime_getmiss_tps10", "getMissTps", 0),
    ("rocketmq_brokeruntime_getmiss_tps60", "getMissTps", 1),
    ("rocketmq_brokeruntime_getmiss_tps600", "getMissTps", 2),
    ("rocketmq_brokeruntime_gettotal_tps10", "getTotalTps", 0),
    ("rocketmq_brokeruntime_gettotal_tps60", "getTotalTps", 1),
    ("rocketmq_brokeruntime_gettotal_tps600", "getTotalTps", 2),
    ("rocketmq_brokeruntime_gettransfered_tps10", "getTransferedTps", 0),
    ("rocketmq_brokeruntime_gettransfered_tps60", "getTransferedTps", 1),
    ("rocketmq_brokeruntime_gettransfered_tps600", "getTransferedTps", 2),
];

/// The names and help strings of the gauges that only a leader with a standby exports.
pub const STANDBY_METRICS: &[(&str, &str)] = &[
    (
        "hotfire_standby_lag_bytes",
        "Committed bytes that the standby site lacks. Absent if the standby has not connected to this leader.",
    ),
    (
        "hotfire_standby_lag_seconds",
        "Age of the oldest committed record that the standby site lacks. Absent if unknown.",
    ),
    ("hotfire_standby_replicas_out_of_sync", "Replicas of the standby site that lag or are down."),
];

/// The help strings of all other metrics, except those in [`SEND_TIMES`].
const HELP: &[(&str, &str)] = &[
    (
        "hotfire_acl_denials_total",
        "Requests that ACL denied, by reason: authentication or permission.",
    ),
    ("hotfire_admin_changes_total", "Administrative changes, by result: success or error."),
    ("hotfire_build_info", "Always 1. The labels contain the version, the commit and the zone."),
    ("hotfire_connections", "Number of open client connections."),
    (
        "hotfire_delay_lateness_seconds",
        "Time from a delayed message's due time until it was appended to its topic.",
    ),
    (
        "hotfire_delayed_set_aside",
        "Number of delayed messages that could not be delivered when due.",
    ),
    ("hotfire_disk_full", "1 if sends are rejected because the disk is full, otherwise 0."),
    ("hotfire_epoch", "Current replication epoch, which increases with each new master or leader."),
    ("hotfire_findings", "Problems that this replica reports about itself, by kind."),
    ("hotfire_flush_seconds", "Duration of CommitLog fsyncs."),
    (
        "hotfire_foreign_messages_total",
        "Messages that only another consumer of the reader's group subscribed to, by outcome.",
    ),
    ("hotfire_group_findings", "Problems of a consumer group, by kind."),
    (
        "hotfire_grpc_call_seconds",
        "Duration of gRPC calls by method and status, including any wait.",
    ),
    ("hotfire_grpc_connections", "Number of open gRPC connections."),
    ("hotfire_leader", "1 on a master or on a leader with a quorum, otherwise 0."),
    (
        "hotfire_log_start_offset",
        "CommitLog start that the leader has decided, or this replica's own until then.",
    ),
    (
        "hotfire_metrics_series_omitted",
        "Series that this scrape omits because of metricsSeriesPerMetricMax.",
    ),
    ("hotfire_quota_delayed_total", "Sends and reads that a quota delayed, by kind and name."),
    (
        "hotfire_quota_rejected_total",
        "Sends and reads that a quota rejected, by kind and name, including dropped oneway sends.",
    ),
    ("hotfire_replica_behind_bytes", "Replication lag of a replica, in bytes."),
    ("hotfire_replica_behind_milliseconds", "Replication lag of a replica, in milliseconds."),
    ("hotfire_replica_in_sync", "1 if the replica is in sync, or 0 if it lags or is down."),
    (
        "hotfire_replica_whole",
        "1 if this replica has all the data that a leader needs, otherwise 0.",
    ),
    ("hotfire_send_seconds", "Time from reading a send request until its response."),
    (
        "hotfire_send_stage_seconds",
        "Send latency by stage: decode, append, and wait for flush and replication.",
    ),
    (
        "hotfire_state_digest_matches_total",
        "State digests of the leader that matched this replica's state.",
    ),
    (
        "hotfire_state_digest_mismatches_total",
        "State digests of the leader that did not match this replica's state.",
    ),
    (
        "hotfire_store_conflicting_queues",
        "Number of queues with messages that another replica does not serve.",
    ),
    (
        "hotfire_store_damaged_ranges",
        "Number of corrupt CommitLog ranges whose messages are skipped.",
    ),
    (
        "hotfire_store_append_lock_seconds_total",
        "Time for which appends have held the CommitLog's lock. A rate near 1 means that more CPUs \
         cannot raise the throughput.",
    ),
    ("hotfire_store_failed", "1 if a failed fsync or write has stopped all appends, otherwise 0."),
    (
        "hotfire_store_repairs_total",
        "Number of corrupt CommitLog ranges repaired from another replica.",
    ),
    (
        "hotfire_store_set_aside_directories",
        "Number of directories with records that were set aside instead of deleted.",
    ),
    (
        "hotfire_store_scrub_passes_total",
        "Scrub passes over the CommitLog completed since startup.",
    ),
    (
        "hotfire_store_scrubbed_bytes_total",
        "CommitLog bytes that the scrub has verified since startup.",
    ),
    ("hotfire_tier_backup_lag_bytes", "Committed CommitLog bytes that a restore would lack."),
    ("hotfire_tier_errors_total", "Bucket requests that failed or returned a corrupt object."),
    ("hotfire_tier_fenced", "1 if another broker has replaced this leader in the bucket."),
    ("hotfire_tier_other_histories", "Other histories of this broker name that the bucket keeps."),
    ("hotfire_tier_stored_bytes", "Size of the backup and the packs in the bucket."),
    ("hotfire_tier_unpacked_bytes", "CommitLog bytes after the last packed segment."),
    (
        "hotfire_unconsumed_deleted_total",
        "Messages of a topic that retention deleted before a group consumed them.",
    ),
    (
        "hotfire_unconsumed_messages_deleted_total",
        "Messages that retention deleted before a group consumed them, summed over the groups.",
    ),
    ("rocketmq_broker_commitlog_diff", "Replication lag of a replica, in bytes."),
    ("rocketmq_broker_permission", "Broker permission: 4 for read, 2 for write, 6 for both."),
    ("rocketmq_broker_qps", "Messages delivered per second over the last minute."),
    ("rocketmq_broker_tps", "Messages stored per second over the last minute."),
    (
        "rocketmq_brokeruntime_commitlog_disk_ratio",
        "Used fraction of the CommitLog disk, from 0 to 1.",
    ),
    ("rocketmq_brokeruntime_commitlog_maxoffset", "End offset of the CommitLog."),
    ("rocketmq_brokeruntime_commitlog_minoffset", "Offset of the first retained CommitLog byte."),
    (
        "rocketmq_brokeruntime_commitlogdir_capacity_free",
        "Free space on the CommitLog disk, in bytes.",
    ),
    (
        "rocketmq_brokeruntime_commitlogdir_capacity_total",
        "Total size of the CommitLog disk, in bytes.",
    ),
    (
        "rocketmq_brokeruntime_consumequeue_disk_ratio",
        "Used fraction of the CommitLog disk, also reported for the queues.",
    ),
    (
        "rocketmq_brokeruntime_dispatch_behind_bytes",
        "CommitLog bytes that are not yet dispatched to their queues.",
    ),
    (
        "rocketmq_brokeruntime_earliest_message_timestamp",
        "Store time of the oldest retained message, in Unix milliseconds.",
    ),
    (
        "rocketmq_brokeruntime_getfound_tps10",
        "Pulls that found messages per second over the last 10 seconds.",
    ),
    (
        "rocketmq_brokeruntime_getfound_tps60",
        "Pulls that found messages per second over the last minute.",
    ),
    (
        "rocketmq_brokeruntime_getfound_tps600",
        "Pulls that found messages per second over the last 10 minutes.",
    ),
    (
        "rocketmq_brokeruntime_getmiss_tps10",
        "Pulls that found no messages per second over the last 10 seconds.",
    ),
    (
        "rocketmq_brokeruntime_getmiss_tps60",
        "Pulls that found no messages per second over the last minute.",
    ),
    (
        "rocketmq_brokeruntime_getmiss_tps600",
        "Pulls that found no messages per second over the last 10 minutes.",
    ),
    ("rocketmq_brokeruntime_gettotal_tps10", "Pulls per second over the last 10 seconds."),
    ("rocketmq_brokeruntime_gettotal_tps60", "Pulls per second over the last minute."),
    ("rocketmq_brokeruntime_gettotal_tps600", "Pulls per second over the last 10 minutes."),
    (
        "rocketmq_brokeruntime_gettransfered_tps10",
        "Messages delivered per second over the last 10 seconds.",
    ),
    (
        "rocketmq_brokeruntime_gettransfered_tps60",
        "Messages delivered per second over the last minute.",
    ),
    (
        "rocketmq_brokeruntime_gettransfered_tps600",
        "Messages delivered per second over the last 10 minutes.",
    ),
    ("rocketmq_brokeruntime_msg_gettotal_today_now", "Messages delivered since startup."),
    (
        "rocketmq_brokeruntime_msg_gettotal_todaymorning",
        "Messages delivered between startup and the start of today.",
    ),
    (
        "rocketmq_brokeruntime_msg_gettotal_yesterdaymorning",
        "Messages delivered between startup and the start of yesterday.",
    ),
    ("rocketmq_brokeruntime_msg_put_total_today_now", "Messages stored since startup."),
    (
        "rocketmq_brokeruntime_msg_puttotal_todaymorning",
        "Messages stored between startup and the start of today.",
    ),
    (
        "rocketmq_brokeruntime_msg_puttotal_yesterdaymorning",
        "Messages stored between startup and the start of yesterday.",
    ),
    (
        "rocketmq_brokeruntime_pagecache_lock_time_mills",
        "Time for which the current append has held the lock, in milliseconds.",
    ),
    (
        "rocketmq_brokeruntime_pull_threadpoolqueue_capacity",
        "Value of pullThreadPoolQueueCapacity.",
    ),
    (
        "rocketmq_brokeruntime_pull_threadpoolqueue_headwait_timemills",
        "Always 0, because requests do not queue for a thread pool.",
    ),
    (
        "rocketmq_brokeruntime_pull_threadpoolqueue_size",
        "Number of in-flight pulls and pops, excluding held requests.",
    ),
    (
        "rocketmq_brokeruntime_put_message_average_size",
        "Average size of the records stored since startup, in bytes.",
    ),
    (
        "rocketmq_brokeruntime_put_message_size_total",
        "Bytes appended to the CommitLog since startup.",
    ),
    ("rocketmq_brokeruntime_put_tps10", "Messages stored per second over the last 10 seconds."),
    ("rocketmq_brokeruntime_put_tps60", "Messages stored per second over the last minute."),
    ("rocketmq_brokeruntime_put_tps600", "Messages stored per second over the last 10 minutes."),
    ("rocketmq_brokeruntime_putmessage_times_total", "Messages stored since startup."),
    (
        "rocketmq_brokeruntime_query_threadpoolqueue_headwait_timemills",
        "Always 0, because requests do not queue for a thread pool.",
    ),
    (
        "rocketmq_brokeruntime_remain_howmanydata_toflush",
        "CommitLog bytes that are appended but not yet flushed.",
    ),
    (
        "rocketmq_brokeruntime_send_threadpool_queue_size",
        "Number of sends that count against sendThreadPoolQueueCapacity.",
    ),
    (
        "rocketmq_brokeruntime_send_threadpoolqueue_capacity",
        "Value of sendThreadPoolQueueCapacity.",
    ),
    (
        "rocketmq_brokeruntime_send_threadpoolqueue_headwait_timemills",
        "Always 0, because requests do not queue for a thread pool.",
    ),
    (
        "rocketmq_brokeruntime_start_accept_sendrequest_time",
        "Always 0, because sends are accepted from startup.",
    ),
    ("rocketmq_commit_messages_total", "Transactions committed since startup."),
    ("rocketmq_consumer_connections", "Number of connected consumers in a group."),
    (
        "rocketmq_consumer_group_create_execution_time_milliseconds",
        "Duration of requests that create or update consumer groups.",
    ),
    ("rocketmq_consumer_group_number", "Number of consumer groups."),
    (
        "rocketmq_consumer_inflight_messages",
        "Number of messages between a group's committed offsets and its pull offsets.",
    ),
    (
        "rocketmq_consumer_lag_latency",
        "Age of a group's oldest unconsumed message, in milliseconds.",
    ),
    ("rocketmq_consumer_lag_latency_milliseconds", "Age of a group's oldest unconsumed message."),
    ("rocketmq_consumer_lag_messages", "Number of messages that a group has not yet consumed."),
    (
        "rocketmq_consumer_message_size",
        "Bytes delivered to a group per second over the last minute.",
    ),
    ("rocketmq_consumer_offset", "Sum of a group's committed offsets in a topic."),
    (
        "rocketmq_consumer_queueing_latency_milliseconds",
        "Age of the oldest message that has not been delivered to a group.",
    ),
    (
        "rocketmq_consumer_ready_messages",
        "Number of messages that have not been delivered to a group.",
    ),
    ("rocketmq_consumer_tps", "Messages delivered to a group per second over the last minute."),
    (
        "rocketmq_delay_message_latency_seconds",
        "Requested delay of the timer messages that producers sent.",
    ),
    (
        "rocketmq_finish_message_latency_milliseconds",
        "Time from storing a half message until its commit.",
    ),
    ("rocketmq_group_consume_total_offset", "Sum of a group's committed offsets in a topic."),
    (
        "rocketmq_group_consume_tps",
        "Messages delivered to a group per second over the last minute.",
    ),
    ("rocketmq_group_diff", "Number of messages that a group has not yet consumed."),
    ("rocketmq_group_dlqdiff", "Number of dead letters that a group has not yet consumed."),
    (
        "rocketmq_group_get_latency_by_storetime",
        "Age of a group's oldest unconsumed message, in milliseconds.",
    ),
    ("rocketmq_group_retrydiff", "Number of retry messages that a group has not yet consumed."),
    ("rocketmq_half_messages", "Number of pending transactions."),
    ("rocketmq_message_size", "Record size of the messages that producers sent, in bytes."),
    ("rocketmq_messages_in_total", "Messages stored in a topic since startup."),
    ("rocketmq_messages_out_total", "Messages delivered to a group since startup."),
    (
        "rocketmq_processor_watermark",
        "Number of in-flight sends or pulls that count against their limit.",
    ),
    (
        "rocketmq_producer_connections",
        "Number of connected producers by client language and version.",
    ),
    ("rocketmq_producer_count", "Number of connected producers in a group."),
    ("rocketmq_producer_message_size", "Bytes stored in a topic per second over the last minute."),
    ("rocketmq_producer_offset", "Sum of the end offsets of a topic's queues."),
    ("rocketmq_producer_tps", "Messages stored in a topic per second over the last minute."),
    ("rocketmq_rollback_messages_total", "Transactions rolled back since startup."),
    ("rocketmq_rpc_latency_milliseconds", "Time from receiving a request until its response."),
    ("rocketmq_send_back_nums", "Messages that a group sent back for retry in the last minute."),
    ("rocketmq_send_to_dlq_messages_total", "Dead letters stored for a group since startup."),
    (
        "rocketmq_storage_dispatch_behind_bytes",
        "CommitLog bytes that are not yet dispatched to their queues.",
    ),
    (
        "rocketmq_storage_flush_behind_bytes",
        "CommitLog bytes that are appended but not yet flushed.",
    ),
    ("rocketmq_storage_message_reserve_time_milliseconds", "Age of the oldest retained message."),
    ("rocketmq_storage_size", "Size of the retained CommitLog, in bytes."),
    ("rocketmq_storage_size_bytes", "Size of the retained CommitLog."),
    ("rocketmq_throughput_in_total", "Bytes stored in a topic since startup."),
    ("rocketmq_throughput_out_total", "Bytes delivered to a group since startup."),
    (
        "rocketmq_timer_dequeue_lag",
        "Number of delayed messages that are due but not yet delivered.",
    ),
    (
        "rocketmq_timer_dequeue_latency_milliseconds",
        "Time since the oldest undelivered delayed message became due.",
    ),
    ("rocketmq_timer_dequeue_total", "Delayed messages delivered since startup."),
    (
        "rocketmq_timer_enqueue_total",
        "Records appended to the delay topics since startup, including retries and recalls.",
    ),
    (
        "rocketmq_timer_message_snapshot",
        "Number of delayed messages that are due after the previous bound and within timer_bound_s seconds.",
    ),
    ("rocketmq_timing_messages", "Number of pending delayed messages."),
    (
        "rocketmq_topic_create_execution_time_milliseconds",
        "Duration of requests that create or update topics.",
    ),
    ("rocketmq_topic_dlq_offset", "Total number of dead letters ever stored for a group."),
    ("rocketmq_topic_number", "Number of topics."),
    ("rocketmq_topic_retry_offset", "Total number of messages ever stored in a retry topic."),
];

/// Returns the help string of a metric.
pub(super) fn help(name: &str) -> String {
    if let Some(at) = SEND_TIMES.iter().position(|(known, _)| *known == name) {
        let from = at.checked_sub(1).map_or(0, |before| SEND_TIMES[before].1);
        return match SEND_TIMES[at].1 {
            u64::MAX => format!("Sends in the last minute that took more than {from} ms."),
            to => format!("Sends in the last minute that took {from} to {to} ms."),
        };
    }
    let found = HELP.iter().chain(STANDBY_METRICS).find(|(known, _)| *known == name);
    found.map_or_else(String::new, |(_, help)| (*help).to_owned())
}
