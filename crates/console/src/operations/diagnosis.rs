//! The reasons why a consumer group does not advance, and its active filters.

use std::collections::BTreeMap;

use hotfire_client::health::{FilterUse, GroupFinding, Kind};
use serde::Serialize;

use super::alerts::Severity;
use super::finding_text::{ChineseAdvice, chinese_advice, title};
use crate::context::Context;
use crate::error::Error;
use crate::locale::Text;

/// The diagnoses of all leaders for one group.
#[derive(Default, Serialize)]
pub(crate) struct Diagnosis {
    /// The problems, most severe first.
    pub(crate) findings: Vec<Problem>,
    pub(crate) filters: Vec<Filter>,
    /// The reason for each missing diagnosis.
    pub(crate) unknown: Vec<Text>,
    /// The retry limit that consumers last sent, for each broker that provided a diagnosis.
    #[serde(skip)]
    pub(super) client_retry_limits: BTreeMap<String, Option<i32>>,
}

/// One finding of one broker.
#[derive(Serialize)]
pub(crate) struct Problem {
    pub(crate) broker: String,
    pub(crate) severity: Severity,
    pub(crate) title: Text,
    #[serde(flatten)]
    pub(crate) finding: GroupFinding,
    #[serde(skip)]
    pub(crate) advice: Option<ChineseAdvice>,
}

/// One active filter on one broker.
#[derive(Serialize)]
pub(crate) struct Filter {
    pub(crate) broker: String,
    #[serde(flatten)]
    pub(crate) usage: FilterUse,
}

impl Problem {
    fn new(broker: &str, group: &str, finding: GroupFinding) -> Self {
        let kind = Kind::from_name(&finding.kind);
        Self {
            broker: broker.to_owned(),
            severity: kind.map_or(Severity::Warning, Severity::of),
            title: kind
                .map_or_else(|| Text::verbatim(&finding.kind), |kind| title(kind, broker, group)),
            advice: kind.and_then(|kind| chinese_advice(kind, broker, group, &finding.fix)),
            finding,
        }
    }
}

/// Queries all leaders. A failure only makes a diagnosis unknown.
pub(super) async fn diagnose(cx: &Context, group: &str) -> Diagnosis {
    let outcome = match cx.cluster.diagnose(group).await {
        Ok(outcome) => outcome,
        Err(error) => return Diagnosis { unknown: vec![error.message], ..Diagnosis::default() },
    };
    let mut all = Diagnosis::default();
    for missed in &outcome.missed {
        all.unknown.push(Error::from(missed).context(&missed.broker).message);
    }
    for (master, diagnosis) in outcome.reached {
        let broker = master.name;
        let Some(diagnosis) = diagnosis else {
            all.unknown.push(t!("{broker} provides no diagnosis", "{broker} 未提供诊断信息"));
            continue;
        };
        for finding in diagnosis.findings {
            all.findings.push(Problem::new(&broker, group, finding));
        }
        for usage in diagnosis.filters {
            all.filters.push(Filter { broker: broker.clone(), usage });
        }
        all.client_retry_limits.insert(broker, diagnosis.client_retry_limit);
    }
    all.findings.sort_by_key(|problem| problem.severity);
    all
}
