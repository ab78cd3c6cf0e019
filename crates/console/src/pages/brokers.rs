//! The broker list, and the broker page with storage, replication and configuration.

use std::collections::BTreeMap;

use maud::{Markup, html};
use protocol::replication::format_epoch;

use super::gateways::gateway_card;
use crate::context::Context;
use crate::fields::link;
use crate::format::{self, NONE};
use crate::locale::Text;
use crate::operations::brokers::{
    BrokerDetails, BrokerList, BrokerSummary, Replication, Role, StandbySummary, Tier,
};
use crate::view::alerts::{Details, alerts};
use crate::view::components::{
    Tone, badge, card, card_with, empty, pairs, table, tile, time, warnings, yes_or_no,
};
use crate::view::forms::{confirm, hidden, post};
use crate::view::layout::Page;

pub(crate) fn list(_: &Context, list: &BrokerList) -> Page {
    let body = html! {
        (alerts(&list.alerts, Details::OfBrokers))
        div .card { (broker_table(&list.items)) }
        @if !list.standbys.is_empty() {
            (card(t!("Standby site", "备用站点"), standby_table(&list.standbys)))
        }
        (gateway_card(&list.gateways))
    };
    Page::new(t!("Brokers", "Broker 节点"), body).with_auto_refresh()
}

/// Renders the lag of each broker name's standby, which is what a takeover would lose.
fn standby_table(standbys: &[StandbySummary]) -> Markup {
    let head = html! {
        th { "Broker" } th { (t!("Site", "站点")) } th { (t!("Status", "状态")) }
        th .number { (t!("Lag (s)", "延迟（秒）")) } th .number { (t!("Lag (size)", "延迟（大小）")) }
    };
    let rows = html! { @for standby in standbys { tr {
        td .name { (standby.broker) }
        td .name { (standby.site.as_deref().unwrap_or(NONE)) }
        td {
            @if standby.is_lagging { (badge(Tone::Warning, t!("Lagging", "滞后"))) }
            @else { (badge(Tone::Good, t!("In sync", "已同步"))) }
            " " small { (standby.out_of_sync.join(", ")) }
        }
        td .number {
            @match standby.lag_ms {
                Some(lag_ms) => (format!("{:.2}", lag_ms as f64 / 1_000.0)),
                None => (t!("Unknown", "未知")),
            }
        }
        td .number { (size(standby.lag_bytes)) }
    } } };
    table(head, rows)
}

/// Renders the broker list. Each master precedes its slaves.
pub(super) fn broker_table(brokers: &[BrokerSummary]) -> Markup {
    if brokers.is_empty() {
        return empty(t!("No brokers found.", "未找到 Broker。"), true);
    }
    let head = html! {
        th { (t!("Broker", "名称")) } th { (t!("Role", "角色")) } th { (t!("Address", "地址")) }
        th { (t!("Version", "版本")) } th .number { (t!("Produced/s", "生产速率/秒")) }
        th .number { (t!("Consumed/s", "消费速率/秒")) } th .number { (t!("Disk", "磁盘")) }
        th .number { (t!("Replica lag", "复制延迟")) }
    };
    table(
        head,
        html! { @for broker in brokers { tr .down[broker.error.is_some()] {
            td .stacked {
                a .name href=(link("/broker", &[("name", &broker.name), ("member", broker.label())])) {
                    (title(broker))
                }
                " " small .name { (broker.cluster) }
            }
            td { (role(broker)) }
            td .stacked {
                code .nowrap { @if broker.address.is_empty() { (NONE) } @else { (broker.address) } }
                @if broker.role == Role::Down && broker.member.is_some() {
                    small { (t!("Peer address", "复制地址")) }
                }
                @if let Some(site) = &broker.site { " " small .name { (site) } }
                @if let Some(zone) = &broker.zone { " " small .name { (zone) } }
            }
            @if let Some(cause) = &broker.error { td colspan="4" {
                @if broker.is_stale { (badge(Tone::Warning, t!("Unknown", "未知"))) " " }
                @else if broker.role != Role::Down { (badge(Tone::Bad, t!("Unavailable", "不可用"))) " " }
                small .name { (cause) }
            } } @else {
                td .stacked .nowrap {
                    (format::short(broker.version.as_deref()))
                    @if let Some(commit) = &broker.commit { small { code { (commit) } } }
                }
                td .number { (format::rate(broker.produce_rate)) }
                td .number { (format::rate(broker.consume_rate)) }
                td .number { (disk(broker.disk_usage)) }
            }
            td .number { (size(broker.replica_lag_bytes)) }
        } } },
    )
}

/// Returns the broker name, followed by the member name in a replica group.
fn title(BrokerSummary { name, member, .. }: &BrokerSummary) -> String {
    member.as_ref().map_or_else(|| name.clone(), |member| format!("{name} {member}"))
}

fn role(broker: &BrokerSummary) -> Markup {
    let leading = if broker.error.is_none() { Tone::Good } else { Tone::Neutral };
    match (broker.role, broker.membership) {
        (Role::Master, _) => badge(leading, t!("Master", "主节点")),
        (Role::Leader, _) if broker.has_quorum == Some(false) => {
            badge(Tone::Bad, t!("No quorum", "无多数派"))
        }
        (Role::Leader, _) => badge(leading, t!("Leader", "领导者")),
        (Role::Slave, _) => badge(Tone::Neutral, t!("Slave", "从节点")),
        (Role::Follower, _) if broker.is_standby => badge(Tone::Neutral, t!("Standby", "备用")),
        (Role::Follower, Some("learner")) => badge(Tone::Neutral, t!("Learner", "学习者")),
        (Role::Follower, Some("joining")) => badge(Tone::Warning, t!("Joining", "加入中")),
        (Role::Follower, _) => badge(Tone::Neutral, t!("Follower", "跟随者")),
        (Role::Down, _) => badge(Tone::Bad, t!("Down", "离线")),
    }
}

/// Renders the dialog that selects a new leader, if any follower can lead.
fn transfer_form(cx: &Context, broker: &BrokerDetails) -> Markup {
    let can_lead = |it: &&BrokerSummary| {
        it.role == Role::Follower && it.error.is_none() && it.membership == Some("voter")
    };
    let (name, followers) =
        (&broker.summary.name, Vec::from_iter(broker.members.iter().filter(can_lead)));
    html! { @if cx.offers_cluster_changes() && !followers.is_empty() { (post(cx, "/broker/transfer", html! {
        (hidden("name", name))
        (confirm("transfer", t!("Transfer leadership…", "转移领导权…"),
            t!("Select the new leader of {name}.", "请选择 {name} 的新领导者。"),
            html! { @for it in &followers { button .primary name="member" value=(it.label()) { (it.label()) } } }))
    })) } }
}

fn disk(usage: Option<f64>) -> Markup {
    html! { @match usage {
        Some(usage) => {
            meter value=(usage) low="0.75" high="0.85" optimum="0" {} (format!("{:.0}%", usage * 100.0))
        }
        None => (NONE),
    } }
}

/// Formats the statistic `Total : 252.0 GiB, Free : 74.1 GiB.`
fn disk_space(statistics: &BTreeMap<String, String>) -> Text {
    let capacity = statistics.get("commitLogDirCapacity").map(|it| it.trim_end_matches('.'));
    match capacity.and_then(|it| it.strip_prefix("Total : ")?.split_once(", Free : ")) {
        Some((total, free)) => t!("{free} free of {total}", "可用 {free}，共 {total}"),
        None => Text::verbatim(NONE),
    }
}

fn size(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| NONE.to_owned(), format::size)
}

pub(crate) fn show(cx: &Context, broker: &BrokerDetails) -> Page {
    let BrokerDetails { summary, settings, statistics, .. } = broker;
    let flush_mode = settings.get("flushDiskType").map_or(NONE, String::as_str);
    let uptime = broker.started_ms.map(|ms| format::duration(cx.now_ms().saturating_sub(ms)));
    let retention = settings.get("fileReservedTime").and_then(|hours| hours.parse::<u32>().ok());
    let details = html! {
        div .tiles {
            (tile(t!("Produced/s", "生产速率/秒"), format::rate(summary.produce_rate), None))
            (tile(t!("Consumed/s", "消费速率/秒"), format::rate(summary.consume_rate), None))
            (tile(t!("Connections", "连接数"), format::count(broker.connections), None))
            (tile(t!("Pending transactions", "未决事务"),
                format::count(broker.pending_transactions), Some("/transactions")))
            (tile(t!("Uptime", "运行时长"), uptime.unwrap_or(Text::verbatim(NONE)), None))
        }
        div .columns {
            (card(t!("Identity", "基本信息"), html! { dl {
                dt { (t!("Role", "角色")) } dd { (role(summary)) }
                dt { (t!("Broker ID", "节点 ID")) } dd { (format::count(summary.id)) }
                dt { (t!("Cluster", "集群")) } dd .name { (summary.cluster) }
                dt { (t!("Address", "地址")) } dd { code { (summary.address) } }
                dt { (t!("Version", "版本")) } dd { (format::short(summary.version.as_deref())) }
                dt { (t!("Commit", "提交")) } dd { code { (format::short(summary.commit.as_deref())) } }
                dt { (t!("Started", "启动时间")) } dd { (time(broker.started_ms)) }
                @if !cx.is_team_view { dt { (t!("Flush mode", "刷盘方式")) } dd { code { (flush_mode) } } }
            } }))
            (card(t!("Storage", "存储"), html! { dl {
                dt { (t!("Disk usage", "磁盘使用率")) } dd { (disk(summary.disk_usage)) }
                dt { (t!("Disk space", "磁盘空间")) } dd { (disk_space(statistics)) }
                dt { (t!("Log size", "日志大小")) } dd { (size(broker.log_bytes)) }
                dt { (t!("Not yet flushed", "待刷盘")) } dd { (size(broker.unflushed_bytes)) }
                dt { (t!("Not yet dispatched", "待分发")) } dd { (size(broker.undispatched_bytes)) }
                dt { (t!("Oldest message", "最早的消息")) } dd { (time(broker.oldest_message_ms)) }
                @if !cx.is_team_view {
                    dt { (t!("Retention", "保留时长")) }
                    dd { @match retention { Some(hours) => (t!("{hours} h", "{hours} 小时")), None => (NONE) } }
                }
            } }))
        }
        @if let Some(status) = &broker.replication { (card(t!("Replication", "复制"), replication(status, &broker.members))) }
        @if let Some(status) = &broker.tier { (card(t!("Backup and tiered storage", "备份与分层存储"), tier(status))) }
        (key_list(t!("Configuration", "配置"), settings))
        (key_list(t!("Runtime statistics", "运行时统计"), statistics))
    };
    let body = html! {
        // The table of replicas already shows the error.
        @if summary.error.is_none() { (warnings(&broker.warnings)) }
        (alerts(&broker.alerts, Details::OfBrokers))
        @if broker.members.len() > 1 || summary.error.is_some() {
            (card_with(t!("Replicas", "副本"), transfer_form(cx, broker), broker_table(&broker.members)))
        }
        @if summary.error.is_none() { (details) }
    };
    Page::new(title(summary), body).below(t!("Brokers", "Broker 节点"), "/brokers")
}

fn replication(status: &Replication, members: &[BrokerSummary]) -> Markup {
    let head = html! {
        th { (t!("Replica", "副本")) } th .number { (t!("Lag (bytes)", "落后字节数")) }
        th .number { (t!("Lag (time)", "落后时长")) } th .number { (t!("Last seen", "距上次通信")) }
        th { (t!("In sync", "已同步")) }
    };
    html! {
        dl {
            dt { (t!("Log end offset", "日志末尾位点")) } dd { (format::count(Some(status.end_offset))) }
            dt { (t!("Epoch", "任期")) } dd { code { (format_epoch(status.epoch)) } }
            @if let Some(source) = &status.source {
                dt { (t!("Replicating from", "复制来源")) }
                dd {
                    code { (source) } " " @if status.connected == Some(false) {
                        (badge(Tone::Bad, t!("Not connected", "未连接")))
                    }
                }
            }
            @if let Some(error) = &status.error { dt { (t!("Error", "错误")) } dd { (error) } }
        }
        @if !status.replicas.is_empty() {
            (table(head, html! { @for it in &status.replicas { tr {
                @let member = members.iter().find(|member| member.address == it.address);
                td { code { (member.map_or(it.address.as_str(), BrokerSummary::label)) } }
                td .number { (format::size(it.lag_bytes)) }
                td .number { (format::duration(it.lag_ms)) }
                td .number { (format::duration(it.silent_ms)) }
                td { (yes_or_no(it.in_sync)) }
            } } }))
        }
    }
}

fn tier(status: &Tier) -> Markup {
    let state = match (status.fenced, &status.error, status.backed_up_to) {
        (true, ..) => badge(Tone::Bad, t!("Fenced", "已隔离")),
        (_, Some(_), _) => badge(Tone::Bad, t!("Failing", "异常")),
        (_, None, None) => badge(Tone::Warning, t!("Starting", "启动中")),
        (_, None, Some(_)) => badge(Tone::Good, t!("Healthy", "正常")),
    };
    html! { dl {
        dt { (t!("State", "状态")) } dd { (state) }
        dt { (t!("Location", "存储位置")) } dd .name { code { (status.url) } }
        dt { (t!("Store ID", "存储 ID")) } dd { code { (format::short(status.store_id.as_deref())) } }
        dt { (t!("Backed up to offset", "已备份位点")) } dd { (format::count(status.backed_up_to)) }
        dt { (t!("Not yet backed up", "待备份")) } dd { (size(status.backup_lag_bytes)) }
        dt { (t!("Packed to offset", "已打包位点")) } dd { (format::count(status.packed_to)) }
        dt { (t!("Size in the bucket", "存储桶用量")) } dd { (size(status.bytes)) }
        @if let Some(error) = &status.error { dt { (t!("Error", "错误")) } dd .name { (error) } }
    } }
}

/// Renders a collapsed list of raw keys and values, which the script can filter.
fn key_list(title: Text, entries: &BTreeMap<String, String>) -> Markup {
    let placeholder = t!("Filter by name or value", "按名称或值筛选");
    html! { @if !entries.is_empty() { details .card {
        summary { h2 { (title) } " " (badge(Tone::Neutral, entries.len())) }
        div .toolbar { input type="search" data-filter placeholder=(placeholder) aria-label=(placeholder); }
        (pairs(entries))
    } } }
}
