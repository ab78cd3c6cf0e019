//! Statistics requests: GET_BROKER_RUNTIME_INFO (28) and VIEW_BROKER_STATS_DATA (315). Values that
//! the broker does not know are omitted or empty, never invented.

use std::collections::BTreeMap;
use std::time::Duration;

use message::{delay, topic};
use protocol::RemotingCommand;
use protocol::body::{KvTable, TopicSizes};
use protocol::header::ViewBrokerStatsDataRequestHeader;
use runtime::DiskSpace;

use crate::base::config::settings;
use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::authorize::{Grant, sender};
use crate::handlers::context::Context;
use crate::handlers::findings::{self, Reader};
use crate::handlers::tier;
use crate::services::cluster::standby;

/// The time for which one request may read queues to estimate the sizes of topics.
const SAMPLING_TIME_MAX: Duration = Duration::from_secs(1);

/// Returns the broker's runtime statistics, or the sizes of its topics.
pub(crate) async fn serve(
    cx: &Context,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let reader = match sender(grant, request) {
        Ok(None) => Reader::Unrestricted,
        Ok(Some(account)) => Reader::Account(account),
        Err(_) => Reader::Unknown,
    };
    if request.ext_fields.get(TopicSizes::FIELD).is_some() {
        return Ok(success(request).with_body(topic_sizes(cx, &reader).await.encode()).into());
    }
    let mut table = runtime_stats(cx).await;
    table.extend(findings::statistics(cx, &reader).await);
    // The advice names the groups and topics of all teams.
    if let Some((cause, advice)) = cx.store.disk_full().zip(cx.store.disk_advice())
        && reader.may(|account| account.may_get_cluster())
    {
        table.insert("diskFull".to_owned(), advice.describe(cause));
        table.insert("diskFullFix".to_owned(), advice.fix);
    }
    Ok(success(request).with_body(KvTable { table }.encode()).into())
}

/// Returns the sizes of the topics that `reader` may see. A topic without a queue is empty.
async fn topic_sizes(cx: &Context, reader: &Reader<'_>) -> TopicSizes {
    let mut sizes = TopicSizes::default();
    sizes.topic_bytes.extend(cx.state().topics.names().map(|name| (name.to_owned(), Some(0))));
    sizes.topic_bytes.extend(cx.store.topic_sizes(SAMPLING_TIME_MAX).await);
    sizes.topic_bytes.retain(|topic, _| reader.may(|account| account.may_list_size(topic)));
    sizes
}

/// Collects the runtime statistics as strings, keyed by their RocketMQ names.
pub(crate) async fn runtime_stats(cx: &Context) -> BTreeMap<String, String> {
    let store = &cx.store;
    let earliest = store.earliest_store_time().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to read the store time of the oldest message");
        None
    });
    // If the disk space is unknown, its values are empty.
    let space = store.disk_space().ok().filter(|space| space.total > 0);
    let pending = cx.as_leader().and_then(|leader| leader.transactions.pending_count());
    let groups_with_findings = cx.diagnoses.findings.lock().len();
    let stats = [
        ("brokerVersionDesc", format!("hotfire {}", env!("CARGO_PKG_VERSION"))),
        ("brokerVersion", protocol::VERSION.to_string()),
        ("buildCommit", protocol::build::commit().unwrap_or_default().to_owned()),
        ("logId", cx.role.log_id.clone().unwrap_or_default()),
        ("zoneName", settings::zone(&cx.config()).unwrap_or_default()),
        (protocol::replication::SITE_NAME, cx.config().site.clone()),
        ("commitLogMinOffset", store.min_offset().to_string()),
        ("commitLogMaxOffset", store.appended().reached().to_string()),
        ("commitLogFlushedOffset", store.flushed().reached().to_string()),
        ("dispatchBehindBytes", dispatch_behind(cx).to_string()),
        ("commitLogDirCapacity", space.map_or_else(String::new, capacity)),
        ("commitLogDiskRatio", space.map_or_else(String::new, ratio)),
        ("consumeQueueDiskRatio", space.map_or_else(String::new, ratio)),
        ("uptimeMillis", cx.clock.monotonic().since(cx.shared.startup.at).as_millis().to_string()),
        (protocol::body::Diagnosis::STATISTIC, groups_with_findings.to_string()),
        ("diskFull", store.disk_full().unwrap_or_default().to_owned()),
        ("storePoisoned", store.poisoned().map_or(String::new(), |closed| closed.to_string())),
        ("sendThreadPoolQueueSize", cx.shared.send_limiter.in_use().to_string()),
        ("sendThreadPoolQueueCapacity", cx.config().sends_in_flight_max.to_string()),
        ("pullThreadPoolQueueSize", cx.shared.pull_limiter.in_use().to_string()),
        ("pullThreadPoolQueueCapacity", cx.config().pulls_in_flight_max.to_string()),
        ("putMessageDistributeTime", send_time_distribution(cx)),
        ("connections", cx.clients.connection_count().to_string()),
        ("transactionsUndecided", pending.map_or_else(String::new, |count| count.to_string())),
        ("delayedSetAside", store.delays_set_aside().to_string()),
        ("consumerGroups", cx.clients.consumers().group_count().to_string()),
        ("producerGroups", cx.clients.producers().group_count().to_string()),
    ];
    let standby = standby::statistics(cx).await;
    let levels = cx.state().delays.progress().into_iter().map(|(level, progress)| {
        let queue = store.find_queue(topic::SCHEDULE, delay::queue_id(level));
        let end = queue.map_or(0, |queue| queue.known_end().0);
        (format!("scheduleMessageOffset_{level}"), format!("{progress},{end}"))
    });
    let tier = cx.as_leader().map(|leader| tier::statistics(leader)).unwrap_or_default();
    let stats = stats.into_iter().chain(traffic(cx)).chain(tier).chain(standby);
    let stats = stats.map(|(name, value)| (name.to_owned(), value));
    let mut table: BTreeMap<String, String> = stats.chain(levels).collect();
    let earliest = earliest.map_or("-1".to_owned(), |time| time.to_string());
    table.insert("earliestMessageTimeStamp".to_owned(), earliest);
    table
}

/// Returns the message totals since startup and the current rates.
fn traffic(cx: &Context) -> Vec<(&'static str, String)> {
    let now = cx.clock.monotonic();
    let statistics = cx.statistics_now();
    let (stored, delivered) = (&statistics.stored_total, &statistics.delivered_total);
    let (yesterday, today) = (statistics.yesterday_start, statistics.today_start);
    let appended = cx.store.appended().reached();
    let bytes = appended.saturating_sub(cx.shared.startup.log_end);
    let size = if stored.sum() > 0 { bytes as f64 / stored.sum() as f64 } else { 0.0 };
    let to_flush = appended.saturating_sub(cx.store.flushed().reached());
    let pool_buffers = match cx.config().store.pool_in_use() {
        // The pool has no buffers to count, so report the value that means "unknown".
        Some(_) => -1,
        // RocketMQ reports this value if the pool is disabled.
        None => i32::MAX,
    };
    let mut pulls = statistics.pulls_found.clone();
    pulls.join(&statistics.pulls_missed);
    vec![
        ("bootTimestamp", cx.shared.startup.wall_ms.to_string()),
        ("runtime", since(now.since(cx.shared.startup.at))),
        ("brokerActive", "true".to_owned()),
        ("putMessageTimesTotal", stored.sum().to_string()),
        ("putMessageSizeTotal", bytes.to_string()),
        ("putMessageAverageSize", format!("{size:?}")),
        ("remainHowManyDataToFlush", readable(to_flush)),
        ("remainTransientStoreBufferNumbs", pool_buffers.to_string()),
        ("putMessageEntireTimeMax", cx.send_times.longest_ms().to_string()),
        ("getMessageEntireTimeMax", statistics.read_time_max.as_millis().to_string()),
        ("putTps", stored.rates(now)),
        ("getFoundTps", statistics.pulls_found.rates(now)),
        ("getMissTps", statistics.pulls_missed.rates(now)),
        ("getTotalTps", pulls.rates(now)),
        // RocketMQ 4.9 and 5.x spell this key differently.
        ("getTransferedTps", delivered.rates(now)),
        ("getTransferredTps", delivered.rates(now)),
        ("msgPutTotalYesterdayMorning", yesterday.stored.to_string()),
        ("msgPutTotalTodayMorning", today.stored.to_string()),
        ("msgPutTotalTodayNow", stored.sum().to_string()),
        ("msgGetTotalYesterdayMorning", yesterday.delivered.to_string()),
        ("msgGetTotalTodayMorning", today.delivered.to_string()),
        ("msgGetTotalTodayNow", delivered.sum().to_string()),
        // Requests start immediately, so there are no thread pool queues.
        ("sendThreadPoolQueueHeadWaitTimeMills", "0".to_owned()),
        ("pullThreadPoolQueueHeadWaitTimeMills", "0".to_owned()),
        ("queryThreadPoolQueueHeadWaitTimeMills", "0".to_owned()),
        ("queryThreadPoolQueueSize", "0".to_owned()),
        ("queryThreadPoolQueueCapacity", "0".to_owned()),
        ("EndTransactionQueueSize", "0".to_owned()),
        // Dispatch reads the log directly, so no requests are buffered for it.
        ("dispatchMaxBuffer", "0".to_owned()),
        ("startAcceptSendRequestTimeStamp", "0".to_owned()),
        ("pageCacheLockTimeMills", cx.store.append_held_ms().to_string()),
    ]
}

/// Formats the send latencies of the last minute as RocketMQ does: `[<=0ms]:7 [0~10ms]:2`.
fn send_time_distribution(cx: &Context) -> String {
    const BUCKETS: &str = "<=0ms 0~10ms 10~50ms 50~100ms 100~200ms 200~500ms 500ms~1s 1~2s 2~3s \
                           3~4s 4~5s 5~10s 10s~";
    let recent = cx.send_times.recent(&cx.store).map(|(_, recent)| recent);
    let recent = recent.unwrap_or_else(|| cx.send_times.until_now(&cx.store));
    let buckets = BUCKETS.split(' ').zip(recent.exporter_buckets());
    buckets.map(|(name, count)| format!("[{name}]:{count}")).collect::<Vec<_>>().join(" ")
}

/// Formats a duration as RocketMQ does: `[ 0 days, 0 hours, 2 minutes, 15 seconds ]`.
fn since(time: Duration) -> String {
    let seconds = time.as_secs();
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60);
    format!("[ {days} days, {hours} hours, {minutes} minutes, {} seconds ]", seconds % 60)
}

/// Returns the number of acknowledged log bytes that have not been dispatched to their queues.
pub(crate) fn dispatch_behind(cx: &Context) -> u64 {
    let acknowledgeable = cx.store.acknowledgeable().reached();
    acknowledgeable.saturating_sub(cx.store.published().reached())
}

/// Formats the disk capacity as RocketMQ does: `Total : 252.0 GiB, Free : 74.1 GiB.`
fn capacity(space: DiskSpace) -> String {
    format!("Total : {}, Free : {}.", readable(space.total), readable(space.available))
}

/// Formats the used fraction of the disk, from 0 to 1.
fn ratio(space: DiskSpace) -> String {
    let used = space.total.saturating_sub(space.available);
    format!("{:.2}", used as f64 / space.total as f64)
}

/// Formats a byte count with a binary unit.
fn readable(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let (mut amount, mut unit) = (bytes as f64, 0);
    while amount >= 1024.0 && unit + 1 < UNITS.len() {
        (amount, unit) = (amount / 1024.0, unit + 1);
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{amount:.1} {}", UNITS[unit]) }
}

/// Returns one statistic over the last minute, hour and day, or an error if it was never recorded.
pub(crate) fn view(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: ViewBrokerStatsDataRequestHeader = request.header()?;
    let (name, key) = (&header.stats_name, &header.stats_key);
    let data = cx.statistics_now().view(name, key, cx.clock.monotonic());
    let data =
        data.ok_or_else(|| Refusal::system(format!("The stats <{name}> <{key}> not exist")))?;
    Ok(success(request).with_body(data.encode()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_written_as_rocketmq_writes_it() {
        let space = DiskSpace { total: 252 << 30, available: (74 << 30) + (103 << 20) };
        assert_eq!(capacity(space), "Total : 252.0 GiB, Free : 74.1 GiB.");
        assert_eq!(ratio(DiskSpace { total: 100, available: 81 }), "0.19");
        assert_eq!(readable(1_023), "1023 B");
        let time = Duration::from_secs(86_400 + 2 * 3_600 + 3 * 60 + 4);
        assert_eq!(since(time), "[ 1 days, 2 hours, 3 minutes, 4 seconds ]");
    }
}
