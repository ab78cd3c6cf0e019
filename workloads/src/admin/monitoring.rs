//! The procedures that read a broker's status, metrics and stored messages.

use std::collections::BTreeSet;

use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::grpc::health::check_health;
use super::http::{fetch, malformed};
use super::messages::{BODIES, log_offset};
use super::session::{Session, Step, request};

/// Reads the health, runtime statistics, replication status and HTTP endpoints of any replica.
pub(super) async fn monitor(session: &Session) -> Step {
    let name = &session.name;
    check_health(session).await?;
    if session.is_leader {
        session.fill_topic().await?;
        session.ok(session.heartbeat(name, ("TAG", "*"))).await?;
        session.pulls(json!({ "sysFlag": 5, "commitOffset": 1 }), &BODIES).await?;
        // Metrics show only committed state. Unlike the pull, a query waits for the commit.
        session.query(Code::QUERY_CONSUMER_OFFSET, json!({})).await?.has_field("offset", 1)?;
    }
    let info = session.get(Code::GET_BROKER_RUNTIME_INFO, json!({})).await?;
    let mut offsets = Vec::new();
    for key in ["commitLogMinOffset", "commitLogMaxOffset"] {
        let offset = info.at(&format!("/table/{key}"))?.as_str().and_then(|it| it.parse().ok());
        offsets.push(offset.ok_or_else(|| info.malformed(format!("{key} is not a number")))?);
    }
    info.check("a valid range of log offsets", <[u64]>::is_sorted(&offsets), true)?;
    let status = session.call(request(Code::GET_BROKER_HA_STATUS, json!({}))).await?;
    // A broker without replicas rejects the request.
    if status.code() != Status::SYSTEM_ERROR || !session.is_leader {
        status.has("/master", session.is_leader)?;
    }

    for (line, statuses) in [
        ("GET /healthz", &["200"][..]),
        ("GET /readyz", &["200", "503"]),
        ("GET /other", &["404"]),
        ("DELETE /metrics", &["405"]),
    ] {
        fetch(session, line, statuses).await?;
    }
    let page = fetch(session, "GET /metrics", &["200"]).await?;
    check_page(&page).map_err(|problem| malformed(format!("GET /metrics: {problem}")))?;
    if session.is_leader {
        let label = format!("topic=\"{name}\"");
        let value = |metric: &str| {
            let line = page.lines().find(|it| it.starts_with(metric) && it.contains(&label))?;
            line.rsplit(' ').next()
        };
        // The scrape used another connection, so confirm that the broker has not restarted.
        let alive = session.get(Code::GET_BROKER_CONFIG, json!({})).await?;
        alive.check("the scraped end offset", value("rocketmq_producer_offset{"), Some("4"))?;
        alive.check("the scraped group offset", value("rocketmq_consumer_offset{"), Some("1"))?;
    }
    sometimes!("admin: a follower's metrics were scraped", !session.is_leader);
    Ok(())
}

/// Checks that each sample follows the declaration of its metric, is finite, and is unique.
fn check_page(page: &str) -> Result<(), String> {
    let (mut metric, mut seen) = (None, BTreeSet::new());
    for line in page.lines().filter(|line| !line.starts_with("# HELP ")) {
        if let Some(declaration) = line.strip_prefix("# TYPE ") {
            metric = declaration.split(' ').next();
            continue;
        }
        let (series, value) = line.rsplit_once(' ').unwrap_or_default();
        let is_declared = metric.is_some_and(|metric| series.starts_with(metric));
        if !is_declared || !value.parse().is_ok_and(f64::is_finite) || !seen.insert(series) {
            return Err(format!("invalid or duplicate sample: {line}"));
        }
    }
    if seen.is_empty() { Err("the page has no samples".to_owned()) } else { Ok(()) }
}

/// Finds messages by log offset, queue offset, key and time, and checks that cleanups keep them.
pub(super) async fn look_up_messages(session: &Session) -> Step {
    let sent = session.fill_topic().await?;
    let offset = log_offset(&sent[1])?;
    let view =
        |offset| session.queue_request(Code::VIEW_MESSAGE_BY_ID, json!({ "offset": offset }));
    session.ok(view(offset)).await?.has_messages(&["m1"])?;
    session.expect(view(offset + 1), Status::SYSTEM_ERROR).await?;
    let entries =
        session.query(Code::QUERY_CONSUME_QUEUE, json!({ "index": 1, "count": 2 })).await?;
    entries.has("/queueData/0/physicOffset", offset)?;
    entries.has("/queueData/2", json!(null))?;
    let beyond =
        session.query(Code::QUERY_CONSUME_QUEUE, json!({ "index": 9, "count": 2 })).await?;
    beyond.has("/maxQueueIndex", 4)?;
    let by_id = json!({
        "key": format!("{}-m2", session.name), "maxNum": 1, "beginTimestamp": 0,
        "endTimestamp": i64::MAX, "_UNIQUE_KEY_QUERY": true,
    });
    session.query(Code::QUERY_MESSAGE, by_id).await?.has_messages(&["m2"])?;
    let earliest = session.query(Code::GET_EARLIEST_MSG_STORETIME, json!({})).await?;
    let search = json!({ "timestamp": earliest.field("timestamp")? });
    session.query(Code::SEARCH_OFFSET_BY_TIMESTAMP, search).await?.has_field("offset", 0)?;

    session.get(Code::DELETE_EXPIRED_COMMITLOG, json!({})).await?;
    session.get(Code::CLEAN_EXPIRED_CONSUMEQUEUE, json!({})).await?;
    // A failover can lose a topic's definition, and the cleanup would then delete its messages.
    let status = session.call(request(Code::GET_BROKER_HA_STATUS, json!({}))).await?;
    if status.code() == Status::SYSTEM_ERROR {
        session.get(Code::CLEAN_UNUSED_TOPIC, json!({})).await?;
    }
    session.pulls(json!({}), &BODIES).await?;
    sometimes!("admin: messages were looked up");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undeclared_duplicate_and_infinite_samples_are_rejected() {
        let page = "# HELP up Help.\n# TYPE up gauge\nup{a=\"b c\"} 1\n";
        assert_eq!(check_page(page), Ok(()));
        for extra in ["down 1", "up{a=\"b c\"} 2", "up NaN", "up"] {
            assert!(check_page(&format!("{page}{extra}\n")).is_err(), "{extra}");
        }
        assert!(check_page("").is_err());
    }
}
