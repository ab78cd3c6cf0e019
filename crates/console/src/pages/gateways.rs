//! The table of gateways on the overview and on the broker list.

use maud::{Markup, html};

use crate::format::{self, NONE};
use crate::operations::gateways::GatewaySummary;
use crate::view::components::{Tone, badge, card, short_cell, table};

/// Renders the gateways, or nothing if the cluster has no gateway.
pub(super) fn gateway_card(gateways: &[GatewaySummary]) -> Markup {
    let head = html! {
        th { (t!("Address", "地址")) } th { (t!("State", "状态")) } th { (t!("Version", "版本")) }
        th { (t!("Brokers", "Broker 名称")) } th .number { (t!("Connections", "连接数")) }
        th .number { (t!("Report age", "距上次上报")) }
    };
    let rows = html! { @for gateway in gateways { tr {
        td { code .nowrap { (gateway.address) } }
        td { (state(gateway.state)) }
        (short_cell(Some(gateway.version.as_str())))
        (short_cell(Some(gateway.brokers.join(", ").as_str())))
        td .number { (format::count(gateway.connections)) }
        td .number { @if let Some(ms) = gateway.report_age_ms { (format::duration(ms)) } @else { (NONE) } }
    } } };
    html! { @if !gateways.is_empty() { (card(t!("Gateways", "网关"), table(head, rows))) } }
}

fn state(name: &str) -> Markup {
    match name {
        "ready" => badge(Tone::Good, t!("Ready", "就绪")),
        "not-ready" => badge(Tone::Bad, t!("Not ready", "未就绪")),
        "silent" => badge(Tone::Bad, t!("Silent", "失联")),
        _ => badge(Tone::Warning, t!("Unknown", "未知")),
    }
}
