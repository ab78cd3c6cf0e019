//! Collects this broker's findings, and encodes them as runtime statistics.

use acl::Principal;
use protocol::certificate;
use rejections::{Cause, Report, Source};

use crate::base::finding::Finding;
use crate::handlers::context::Context;
use crate::services::consume::lost_tail_lifetime;
use crate::services::{health, holds, retention};

/// The reader of the findings, which determines the teams whose problems they include.
pub(crate) enum Reader<'a> {
    /// The metrics endpoint, or any client of a broker without access control.
    Unrestricted,
    Account(Principal<'a>),
    /// A client whose account no longer exists.
    Unknown,
}

impl Reader<'_> {
    /// Returns true if the reader is unrestricted, or if its account passes `check`.
    pub(crate) fn may(&self, check: impl FnOnce(&Principal<'_>) -> bool) -> bool {
        match self {
            Self::Unrestricted => true,
            Self::Account(account) => check(account),
            Self::Unknown => false,
        }
    }
}

/// Returns the findings that `reader` may see.
pub(crate) async fn collect(cx: &Context, reader: &Reader<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(cx.store.set_aside().into_iter().map(set_aside));
    findings.extend(crate::services::backup::findings::collect(cx));
    findings.extend(retention::missing_segments(cx));
    findings.extend(holds::findings::collect(cx));
    findings.extend(lost_tail_lifetime::finding(cx));
    findings.extend(health::findings::collect(&cx.shared.health, cx));
    let may_get_cluster = reader.may(|account| account.may_get_cluster());
    findings.extend(health::disk_space::filling(cx, may_get_cluster));
    let is_visible = |group: &str| reader.may(|account| account.may_list_findings(group));
    findings.extend(health::disk_space::losses(cx, is_visible));
    findings.extend(rejected_clients(cx, reader));
    if may_get_cluster {
        // Every client registers with the leader, so followers would only repeat the finding.
        let namespaces = cx.clients.namespaces.finding(cx.clock.monotonic());
        findings.extend(namespaces.filter(|_| cx.is_leader()));
    }
    let expiry_ms = cx.config().certificate_expiry.as_ref().and_then(|expiry| expiry.at_ms());
    findings.extend(expiry_ms.and_then(|at_ms| expiring_certificate(at_ms, cx.clock.now_ms())));
    findings
}

/// Returns the findings about the applications of `reader` whose requests keep failing.
fn rejected_clients(cx: &Context, reader: &Reader<'_>) -> impl Iterator<Item = Finding> {
    let is_shown = |cause: Cause, Source { account, topic, .. }: &Source| {
        let is_repaired = cause == Cause::MissingTopic && cx.tables.topic(topic).is_some();
        !is_repaired && reader.may(|reader| reader.may_list_rejections(account, topic))
    };
    let reports = cx.machine.rejections.reports(cx.clock.monotonic(), is_shown).into_iter();
    reports.map(|Report { kind, name, detail, fix, .. }| Finding { kind, name, detail, fix })
}

fn expiring_certificate(at_ms: u64, now_ms: u64) -> Option<Finding> {
    let detail = certificate::expiry_warning(at_ms.saturating_sub(now_ms))?;
    let fix = certificate::RENEWAL.to_owned();
    Some(Finding { kind: "certificate-expiring", name: String::new(), detail, fix })
}

fn set_aside((directory, note): (String, store::SetAside)) -> Finding {
    let finding = Finding {
        kind: "data-set-aside",
        name: String::new(),
        detail: format!("the log from offset {} was set aside, because {}", note.from, note.reason),
        fix: format!(
            "within seven days, run `hotfire store resend {directory}` in the replica's store \
             directory; delete the set-aside directory once you have recovered its messages"
        ),
    };
    if !note.is_deleted {
        return finding;
    }
    Finding {
        detail: format!("{}; a full disk has since forced its deletion", finding.detail),
        fix: format!("let the producers resend the messages, and then delete {directory}"),
        ..finding
    }
}

/// Returns the statistics `finding.N.kind`, `name`, `detail` and `fix`, where N counts from 0.
pub(crate) async fn statistics(cx: &Context, reader: &Reader<'_>) -> Vec<(String, String)> {
    let encode = |(index, finding): (usize, Finding)| {
        let Finding { kind, name, detail, fix } = finding;
        let fields = [("kind", kind.to_owned()), ("name", name), ("detail", detail), ("fix", fix)];
        fields.map(|(field, value)| (format!("finding.{index}.{field}"), value))
    };
    collect(cx, reader).await.into_iter().enumerate().flat_map(encode).collect()
}
