//! The plan of the push consumer workload.
//!
//! The number of groups is drawn first. Each group then draws from its own random stream: its tags,
//! the number of consumers, and each consumer's join time, leave times and listener behaviour. The
//! reader and the operator use separate streams.

use hotfire_client::Subscription;
use runtime::Rng;
use serde::{Deserialize, Serialize};

use super::reset::{self, OperatorPlan};
use crate::listener::Behaviour;
use crate::produce::TAGS;
use crate::reader::{self, ReaderPlan};
use crate::scenario::Span;

/// The parameters from which a plan is drawn.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The number of the first group. Group names must be unique within a run.
    pub first: u32,
    /// The number of groups.
    pub groups: Span,
    /// The number of consumers in each group.
    pub members: Span,
    /// The topics to consume.
    pub topics: Vec<String>,
    /// The approximate duration of the traffic.
    pub lasts_ms: u64,
    /// Whether the reader also queries offsets (minimum, maximum, by timestamp) and pulls from
    /// out-of-range offsets.
    pub odd: bool,
    /// Whether groups fail repeatedly on some messages and permanently on a few.
    pub stubborn: bool,
    /// Whether groups use orderly consumption.
    pub orderly: bool,
    /// The number of offset resets that the operator performs.
    pub resets: Span,
    /// Whether groups use broadcast mode, in which every consumer receives every message.
    pub broadcast: bool,
    /// Whether groups start at the end of their queues, with a different tag filter for each
    /// consumer.
    pub late: bool,
}

/// The planned consumer groups, reader and operator of one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The topics to consume.
    pub topics: Vec<String>,
    /// The consumer groups.
    pub groups: Vec<GroupPlan>,
    /// The reader that pulls outside any group, if there is one.
    pub reader: Option<ReaderPlan>,
    /// The operator that resets offsets, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<OperatorPlan>,
}

/// The plan of one consumer group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupPlan {
    /// The group name.
    pub group: String,
    /// The tags that the group subscribes to, or `None` for all tags.
    pub tags: Option<Vec<String>>,
    /// Which of several equivalent SQL filters expresses the subscription. `None` uses a tag
    /// expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sql: Option<u64>,
    /// Whether the group uses orderly consumption.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub orderly: bool,
    /// Whether the group uses broadcast mode, in which every consumer receives every message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub broadcast: bool,
    /// Whether the group starts at the end of its queues. Each consumer then has its own tag
    /// filter; see [`GroupPlan::wants`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub late: bool,
    /// The name of a second group that runs in the same clients with the same subscriptions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin: Option<String>,
    /// The consumers of the group.
    pub members: Vec<MemberPlan>,
}

/// The number of equivalent SQL filters with which a group can select its tags.
const CONDITIONS: u64 = 4;

impl GroupPlan {
    /// Returns the tags that `member` subscribes to, or `None` for all tags.
    pub(crate) fn wants(&self, member: &MemberPlan) -> Option<Vec<String>> {
        let tag = |at: usize| TAGS.get(at).map(|tag| vec![(*tag).to_owned()]);
        if self.late { tag(member.number as usize) } else { self.tags.clone() }
    }

    /// Returns the subscription of `member` to `topic`. All SQL variants select the same tags, but
    /// only some depend on SQL's three-valued logic for missing properties.
    pub(crate) fn subscription(&self, topic: &str, member: &MemberPlan) -> Subscription {
        let Some(tags) = &self.wants(member) else { return Subscription::all(topic) };
        let any_of = |wanted: bool| {
            let all = TAGS.into_iter().filter(|tag| tags.iter().any(|it| it == tag) == wanted);
            all.map(|tag| format!("TAGS = '{tag}'")).collect::<Vec<_>>().join(" OR ")
        };
        let list = tags.iter().map(|tag| format!("'{tag}'")).collect::<Vec<_>>().join(", ");
        let condition = match self.sql {
            None => return Subscription::new(topic, tags.join("||")),
            Some(0) => format!("TAGS IN ({list})"),
            Some(1) => any_of(true),
            // This condition evaluates to unknown for a message without a tag.
            Some(2) => format!("NOT ({})", any_of(false)),
            Some(_) => format!("nobody IS NULL AND (nobody > 1 OR TAGS IN ({list}))"),
        };
        Subscription::sql(topic, condition)
    }

    /// Returns the group name that the history uses for `member` of group `name`. A broadcast
    /// consumer is recorded as a group of its own, because it must receive every message and
    /// resumes from its own offsets.
    pub(crate) fn history_name(&self, name: &str, member: &MemberPlan) -> String {
        if self.broadcast { member.name(name) } else { name.to_owned() }
    }

    /// Returns the group name, followed by the name of the second group in the same clients, if
    /// any.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.group).chain(&self.twin)
    }
}

/// The plan of one consumer in a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberPlan {
    /// The consumer's number within its group.
    pub number: u32,
    /// The delay before the consumer first joins its group.
    pub joins_after_ms: u64,
    /// The join and leave cycles, as pairs of time in the group and time away, in ms. The consumer
    /// stays after the last cycle.
    pub stays: Vec<(u64, u64)>,
    /// The maximum number of concurrent listener calls.
    pub concurrency_max: u64,
    /// The failure rate and processing time of the consumer's listener.
    pub behaviour: Behaviour,
}

impl GroupPlan {
    /// Returns true if the group's consumers send failed messages back to the broker for retry.
    pub(crate) fn sends_back(&self) -> bool {
        self.members.iter().any(|member| member.behaviour.stubborn)
    }
}

impl MemberPlan {
    /// Returns the name of the node that runs this consumer of `group`.
    pub fn name(&self, group: &str) -> String {
        format!("{group}-member-{}", self.number)
    }
}

/// Draws a plan from `rng` within the limits of `knobs`.
pub fn plan(rng: &Rng, knobs: &Knobs) -> Plan {
    let count = knobs.groups.draw(rng) as u32;
    let groups: Vec<GroupPlan> = (knobs.first..knobs.first + count)
        .map(|number| plan_group(&rng.stream(&format!("group/{number}")), number, knobs))
        .collect();
    let reader = reader::plan(&rng.stream("reader"), knobs.first, knobs.odd);
    let names: Vec<String> = groups.iter().map(|group| group.group.clone()).collect();
    let operator = reset::plan(
        &rng.stream("operator"),
        format!("operator-{}", knobs.first),
        (&names, &knobs.topics),
        (knobs.resets, knobs.lasts_ms),
    );
    Plan { topics: knobs.topics.clone(), groups, reader: Some(reader), operator }
}

fn plan_group(rng: &Rng, number: u32, knobs: &Knobs) -> GroupPlan {
    let first = rng.below(TAGS.len() as u64 - 1) as usize;
    let two = TAGS[first..first + 2].iter();
    let tags = rng.chance(0.3).then(|| two.map(|tag| (*tag).to_owned()).collect());
    let members = 0..knobs.members.draw(rng) as u32;
    let members = members.map(|number| plan_member(rng, number, knobs)).collect();
    let group = format!("group-{number}");
    let twin = rng.stream("twin").chance(0.2).then(|| format!("{group}-twin"));
    let condition = rng.stream("sql");
    let sql = (tags.is_some() && condition.chance(0.5)).then(|| condition.below(CONDITIONS));
    let Knobs { orderly, broadcast, late, .. } = *knobs;
    let sql = sql.filter(|_| !late);
    GroupPlan { group, tags, sql, orderly, broadcast, late, twin, members }
}

fn plan_member(rng: &Rng, number: u32, knobs: &Knobs) -> MemberPlan {
    let joins_after_ms = rng.below(knobs.lasts_ms / 4 + 1);
    let stay = |_| (1_000 + rng.below(knobs.lasts_ms / 2 + 1), rng.below(15_000));
    let stays = (0..rng.below(3)).map(stay).collect();
    let concurrency_max = Span { low: 1, high: 8 }.draw(rng);
    let behaviour = Behaviour {
        seed: rng.next_u64(),
        fails_per_thousand: if rng.chance(0.5) { rng.below(100) } else { 0 },
        takes_ms_max: if rng.chance(0.5) { rng.below(300) } else { 0 },
        stubborn: knobs.stubborn,
    };
    MemberPlan { number, joins_after_ms, stays, concurrency_max, behaviour }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        let knobs = Knobs {
            first: 1_000,
            groups: Span { low: 1, high: 3 },
            members: Span { low: 1, high: 3 },
            topics: vec!["A".to_owned()],
            lasts_ms: 60_000,
            odd: true,
            stubborn: true,
            orderly: true,
            resets: Span { low: 1, high: 3 },
            broadcast: true,
            late: true,
        };
        let mut groups = BTreeSet::new();
        for seed in 0..20 {
            let drawn = plan(&Rng::from_seed([seed; 32]), &knobs);
            assert_eq!(drawn, plan(&Rng::from_seed([seed; 32]), &knobs));
            let text = toml::to_string(&drawn).expect("a plan is plain data");
            assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), drawn);
            assert!(drawn.groups.iter().all(|group| (1..=3).contains(&group.members.len())));
            groups.insert(drawn.groups.len());
        }
        assert_eq!(groups.into_iter().collect::<Vec<_>>(), [1, 2, 3]);
    }
}
