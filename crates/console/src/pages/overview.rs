//! The overview page: problems, totals, charts, brokers and the groups with the highest lag.

use maud::{Markup, html};

use super::gateways::gateway_card;
use super::{brokers, groups};
use crate::context::Context;
use crate::format;
use crate::operations::overview::Overview;
use crate::view::alerts::{Details, alerts};
use crate::view::chart::{chart, range_links};
use crate::view::components::{card, card_with, empty, table, tile};
use crate::view::layout::Page;

pub(crate) fn show(cx: &Context, overview: &Overview) -> Page {
    let total = |count: i64| format::count(overview.complete.then_some(count));
    let dead_letters = format::count(overview.dead_letters.filter(|_| overview.complete));
    let throughput = [
        (t!("Produced", "生产"), &overview.produced_history),
        (t!("Consumed", "消费"), &overview.consumed_history),
    ];
    let lag = [(t!("All groups", "全部消费者组"), &overview.lag_history)];
    let available = overview.brokers.iter().filter(|broker| broker.error.is_none()).count();
    let available =
        format::count(overview.brokers.iter().all(|it| !it.is_stale).then_some(available));
    // The number of replicas is unknown for a broker that is missing entirely.
    let more = if overview.brokers.iter().any(|it| it.address.is_empty()) { "+" } else { "" };
    let dead_letter_label = if cx.is_team_view {
        t!("Your dead letters", "你的死信")
    } else {
        t!("Dead letters", "死信")
    };
    let body = html! {
        @if cx.is_team_view { p .intro { (t!(
            "Alerts cover the brokers and the groups that your account can read. An administrator also sees abandoned transactions.",
            "告警涵盖 Broker 和你的账号可读取的消费者组。管理员还能看到已停止回查的事务。"
        )) } }
        @if overview.alerts.is_empty() {
            p .notice .good { (t!("Nothing needs attention.", "一切正常，没有需要关注的问题。")) }
        }
        (alerts(&overview.alerts, Details::OfDifferences))
        div .tiles {
            (tile(t!("Brokers online", "在线 Broker"),
                format!("{available} / {}{more}", overview.brokers.len()), Some("/brokers")))
            (tile(t!("Topics", "主题"), total(overview.topics as i64), Some("/topics")))
            (tile(t!("Consumer groups", "消费者组"), total(overview.groups as i64), Some("/groups")))
            (tile(t!("Total lag", "总堆积"), total(overview.lag), Some("/groups")))
            (tile(dead_letter_label, dead_letters, Some("/dead-letters")))
        }
        div .columns {
            (chart(t!("Messages per second", "每秒消息数"), overview.range, &throughput))
            (chart(t!("Consumer lag", "消费堆积"), overview.range, &lag))
        }
        (card(t!("Brokers", "Broker 节点"), brokers::broker_table(&overview.brokers)))
        (gateway_card(&overview.gateways))
        (card_with(t!("Top consumer groups by lag", "堆积最多的消费者组"),
            html! { a href="/groups" { (t!("All groups", "全部消费者组")) } },
            lagging_groups(overview)))
    };
    Page::new(t!("Overview", "概览"), body)
        .with_actions(range_links(cx, overview.range))
        .with_auto_refresh()
}

fn lagging_groups(overview: &Overview) -> Markup {
    if overview.lagging_groups.is_empty() {
        return empty(t!("No consumer lag.", "没有消费堆积。"), overview.complete);
    }
    let head = html! {
        th { (t!("Consumer group", "消费者组")) } th .number { (t!("Lag", "堆积")) }
        th .number { (t!("Awaiting retry", "等待重试")) }
        th .number { (t!("Consumed/s", "消费速率/秒")) } th .number { (t!("Consumers", "消费者")) }
        th { (t!("Topics", "主题")) }
    };
    table(head, groups::rows(&overview.lagging_groups))
}
