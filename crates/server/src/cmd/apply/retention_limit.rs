//! Finds a retention that a broker would reject, so that a run does not stop halfway.

use std::collections::BTreeMap;
use std::time::Duration;

use hotfire_client::plan::{Change, Plan, Step};
use hotfire_client::{Admin, Master};
use protocol::retention::SETTING;

use crate::failure::Failure;
use crate::term::output;

const HOUR: Duration = Duration::from_secs(3_600);

/// Fails if a new retention exceeds its broker's limit. Prints a warning if that limit is unknown.
pub(super) async fn check(admin: &Admin, plan: &Plan) -> Result<(), Failure> {
    let mut by_broker: BTreeMap<&Master, Vec<(&str, Duration)>> = BTreeMap::new();
    for step in &plan.steps {
        if let Some(retention) = new_retention(step) {
            by_broker.entry(&step.target).or_default().push((step.name.as_str(), retention));
        }
    }
    for (master, topics) in by_broker {
        let broker = &master.name;
        let settings = match admin.settings_at(&master.address).await {
            Ok(settings) => settings,
            Err(error) => {
                output::warn(&format!("failed to check the retention limit of {broker}: {error}"));
                continue;
            }
        };
        let Some(hours) = limit_in_hours(&settings) else { continue };
        if let Some((topic, _)) = topics.iter().find(|(_, retention)| *retention > HOUR * hours) {
            return Err(Failure::new("nothing was changed")
                .because(format!(
                    "the retention of {topic} exceeds {SETTING}, which is {hours} hours on {broker}"
                ))
                .remedy(format!(
                    "shorten the retention, set tierUrl, or run `hotfire broker config \
                     {SETTING}=HOURS`"
                )));
        }
    }
    Ok(())
}

/// Returns the topic's own retention if the step changes it. Brokers accept an unchanged retention.
fn new_retention(step: &Step) -> Option<Duration> {
    let Change::Topic { before, after: Some(after) } = &step.change else { return None };
    let previous = before.as_ref().and_then(|config| config.retention());
    after.retention().filter(|retention| Some(*retention) != previous)
}

/// Returns `None` for a broker with a tier, and for RocketMQ, which does not report `tierUrl`.
fn limit_in_hours(settings: &BTreeMap<String, String>) -> Option<u32> {
    let hours = settings.get(SETTING)?.parse::<u32>().ok()?;
    settings.get("tierUrl")?.is_empty().then_some(hours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hotfire_broker_without_a_tier_has_a_limit() {
        let mut settings = BTreeMap::from([(SETTING.to_owned(), "72".to_owned())]);
        assert_eq!(limit_in_hours(&settings), None);
        for (url, expected) in [("", Some(72)), ("s3://bucket", None)] {
            settings.insert("tierUrl".to_owned(), url.to_owned());
            assert_eq!(limit_in_hours(&settings), expected);
        }
    }
}
