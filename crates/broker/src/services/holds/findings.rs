//! Describes the retention settings that are not in effect, for `hotfire cluster check`.

use protocol::retention::SETTING;
use state::{Hold, HoldEnd};

use super::change::undo_value;
use crate::base::finding::Finding;
use crate::log::Replica;
use crate::log::history::is_tiered_topic;
use crate::log::retention::rules::{HOUR_MS, UNEVALUATED};

/// Returns the findings of a leader.
pub(crate) fn collect(replica: &Replica) -> Vec<Finding> {
    if !replica.is_leader() || !replica.is_ready() {
        return Vec::new();
    }
    let holds = &replica.state().retention.holds;
    let held = holds.iter().filter_map(|(key, hold)| describe_hold(replica, key, hold));
    held.chain(ignored_file(replica)).chain(topics_without_settings(replica)).collect()
}

fn finding(name: &str, detail: String, fix: String) -> Finding {
    Finding { kind: "retention-pending", name: name.to_owned(), detail, fix }
}

/// Returns the command that sets the default retention, without its value.
fn config_command(replica: &Replica) -> String {
    format!("hotfire broker config --broker {} {SETTING}=", replica.name)
}

fn default_hours(replica: &Replica) -> u64 {
    (replica.default_retention().as_millis() as u64).div_ceil(HOUR_MS)
}

fn describe_hold(replica: &Replica, key: &str, hold: &Hold) -> Option<Finding> {
    if hold.end == UNEVALUATED {
        return None;
    }
    let (name, command, value) = match key {
        // This hold continues the previous behaviour, and needs no action.
        Hold::NEW_TIER => return None,
        Hold::DEFAULT | Hold::LOST_TABLES => {
            (SETTING, config_command(replica), default_hours(replica).to_string())
        }
        topic => {
            let command =
                format!("hotfire topic update {topic} --broker {} --retention ", replica.name);
            let own = replica.own_retention(topic);
            (topic, command, own.map_or("default".to_owned(), text::format_duration))
        }
    };
    let HoldEnd::Time(end_ms) = hold.end else {
        let detail =
            "metadata files were lost, so topics without their own retention do not expire";
        let fix = format!("set each topic's retention again, then run `{command}HOURS --yes`");
        return Some(finding(name, detail.to_owned(), fix));
    };
    let count = hold.messages.map_or("an unknown number of".to_owned(), text::grouped);
    let time = text::utc(end_ms);
    let previous = undo_value(replica, key, hold);
    let detail = format!(
        "a shorter retention applies at {time}; {count} unconsumed or tiered messages were older at the change"
    );
    let fix = format!(
        "undo it with `{command}{previous}`, or apply it now with `{command}{value} --yes`"
    );
    Some(finding(name, detail, fix))
}

fn ignored_file(replica: &Replica) -> Option<Finding> {
    let own = replica.config().store.retention.reserved_ms.div_ceil(HOUR_MS);
    let effective = default_hours(replica);
    (own < effective).then(|| {
        let detail = format!(
            "the leader is configured with {own} hours, but the log's {effective} hours apply"
        );
        let command = config_command(replica);
        let fix = format!("set {SETTING}={effective} in the file, or run `{command}{own}`");
        finding(SETTING, detail, fix)
    })
}

fn topics_without_settings(replica: &Replica) -> Vec<Finding> {
    if replica.tier.is_none() {
        return Vec::new();
    }
    let mut queues = replica.store.queues();
    queues.retain(|queue| {
        is_tiered_topic(queue.topic())
            && replica.lacks_settings(queue.topic())
            && replica.history().first_offset(queue) < queue.max_offset().0
    });
    queues.dedup_by(|next, previous| next.topic() == previous.topic());
    let describe = |topic: &str| {
        let detail = "the topic has messages but no settings, so its messages do not expire";
        let fix = format!(
            "run `hotfire topic create {topic} --broker {} --retention TIME`",
            replica.name
        );
        finding(topic, detail.to_owned(), fix)
    };
    queues.iter().map(|queue| describe(queue.topic())).collect()
}
