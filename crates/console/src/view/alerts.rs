//! The list of alerts. Each alert is a headline and a remedy in the reader's language.

use maud::{Markup, html};

use super::components::{card, severity_badge, with_code};
use crate::locale::Language;
use crate::operations::alerts::{Alert, Finding};

/// Selects the alerts whose details a page shows.
#[derive(Clone, Copy)]
pub(crate) enum Details {
    /// All findings of the brokers. The page is the target of their links.
    OfBrokers,
    /// Only the differences between brokers, whose linked pages do not describe them.
    OfDifferences,
}

/// Renders a list of alerts, or nothing if the list is empty. A symptom is listed under its cause.
pub(crate) fn alerts(alerts: &[Alert], details: Details) -> Markup {
    let has_details = |alert: &Alert| match details {
        // No page shows the size of a loss.
        _ if alert.finding.as_ref().is_some_and(Finding::is_loss) => true,
        Details::OfBrokers => alert.link.starts_with("/broker"),
        Details::OfDifferences => alert.is_difference,
    };
    let causes = alerts.iter().enumerate().filter(|(_, alert)| alert.symptom_of.is_none());
    let list = html! { ul .alerts { @for (index, alert) in causes { li {
        a href=(alert.link) {
            (severity_badge(alert.severity))
            span {
                strong { (with_code(alert.message.as_str())) }
                @if let Some(finding) = &alert.finding { span .remedy { (remedy(finding)) } }
                @for symptom in alerts.iter().filter(|other| other.symptom_of == Some(index)) {
                    small .symptom { (t!("Symptom: ", "连带问题：")) (with_code(symptom.message.as_str())) }
                    @if let (Some(own), Some(cause)) = (&symptom.finding, &alert.finding) {
                        @if own.has_fix_beside(cause) { span .remedy { (remedy(own)) } }
                    }
                }
            }
        }
        @if let Some(finding) = alert.finding.as_ref().filter(|_| has_details(alert)) { (cause(finding)) }
    } } } };
    html! { @if !alerts.is_empty() { (card(t!("Needs attention", "需要关注"), list)) } }
}

fn is_chinese() -> bool {
    Language::current() == Language::Chinese
}

fn remedy(finding: &Finding) -> Markup {
    match finding.advice.as_ref().filter(|_| is_chinese()) {
        Some(advice) => with_code(&advice.remedy),
        None => with_code(&sentence(&finding.fix)),
    }
}

fn cause(finding: &Finding) -> Markup {
    html! { div .cause { @match finding.advice.as_ref().filter(|_| is_chinese()) {
        Some(advice) => { (with_code(advice.cause)) (original_report(&finding.detail, &finding.fix)) },
        None => (with_code(&sentence(&finding.detail))),
    } } }
}

/// Renders a broker's own description and fix, collapsed. Only that text has facts such as an address.
pub(crate) fn original_report(detail: &str, fix: &str) -> Markup {
    html! { details .original {
        summary { (t!("Broker report", "英文原文")) }
        span lang="en" { (with_code(&sentence(detail))) " " (with_code(&sentence(fix))) }
    } }
}

/// Turns a clause of `hotfire cluster check` into a sentence. Its first word can be a name, whose case
/// must not change, so only a word of lower-case letters is capitalized.
fn sentence(clause: &str) -> String {
    let first = clause.split(' ').next().unwrap_or_default();
    let mut text = format!("{clause}.");
    if !first.is_empty() && first.bytes().all(|byte| byte.is_ascii_lowercase()) {
        text[..1].make_ascii_uppercase();
    }
    text
}
