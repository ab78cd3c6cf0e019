//! Renders the steps of a message's life in chronological order.

use hotfire_client::lookup::{Event, Step};
use maud::{Markup, html};

use crate::format;
use crate::locale::Text;
use crate::operations::lifecycle::Lifecycle;
use crate::view::components::{Tone, exact_time, group_link, topic_link};

pub(super) fn render(life: &Lifecycle) -> Markup {
    let sent_ms = life.message.born_ms;
    html! {
        ol .timeline { @for Event { at_ms, step, .. } in &life.report.events {
            @let (tone, title, details) = describe(step);
            li .(tone.class()) {
                div { strong { (title) } " " (details) }
                small { (exact_time(*at_ms)) @if *at_ms > sent_ms { " · +" (format::duration(at_ms - sent_ms)) } }
            }
        } }
        @if life.report.groups.iter().any(|it| it.is_pop) { p .note { (t!(
            "The broker keeps only recent POP and gRPC deliveries, until it restarts or its role changes.",
            "Broker 只保留最近的 POP 和 gRPC 投递记录，重启或主从切换后清空。"
        )) } }
        @match life.report.traced {
            Some(true) => {}
            Some(false) if !life.report.groups.is_empty() && life.report.groups.iter().all(|it| it.is_pop) => {}
            Some(false) => p .note { (t!(
                "No client traces were found. Enable message traces in the clients to see each delivery.",
                "未找到客户端轨迹。在客户端启用消息轨迹后，可以看到每一次投递。"
            )) },
            None => p .note { (t!(
                "Client traces are not shown, because the trace topic could not be read.",
                "无法读取轨迹主题，因此未显示客户端轨迹。"
            )) },
        }
    }
}

fn describe(step: &Step) -> (Tone, Text, Markup) {
    let failed = |group: &str, failures: &u32| {
        html! { (group_link(group)) " · " span .nowrap { (t!(
            "failed attempts: {failures}",
            "已失败 {failures} 次"
        )) } }
    };
    let attempted = |group: &str, attempt: &u32| {
        html! { (group_link(group)) " · " (t!("attempt {attempt}", "第 {attempt} 次")) }
    };
    let took = |ms: &Option<u64>| {
        html! {
            @if let Some(ms) = ms { " · " span .nowrap { (format::duration(*ms)) } }
        }
    };
    match step {
        Step::Sent { host, producer_group, duration_ms } => (
            Tone::Neutral,
            t!("Sent", "已发送"),
            html! {
                @if let Some(group) = producer_group { span .name { (group) } " · " }
                code { (host) } (took(duration_ms))
            },
        ),
        Step::HalfStored => {
            (Tone::Neutral, t!("Stored as a half message", "存为半事务消息"), html! {})
        }
        Step::ChecksStopped => {
            (Tone::Bad, t!("Transaction checks stopped", "事务回查已停止"), html! {})
        }
        Step::TransactionEnded { state } => (
            Tone::Neutral,
            t!("Local transaction ended", "本地事务结束"),
            html! { code { (state) } },
        ),
        Step::Committed => (Tone::Good, t!("Committed", "已提交"), html! {}),
        Step::Delayed => {
            (Tone::Neutral, t!("Scheduled for delayed delivery", "进入延时队列"), html! {})
        }
        Step::Stored { topic, broker, queue, offset } => (
            Tone::Good,
            t!("Stored", "已存储"),
            html! {
                (topic_link(topic)) " · " span .name {
                    (broker) ":" (queue)
                } " · " (t!("offset {offset}", "位点 {offset}"))
            },
        ),
        Step::Delivered(delivery) => {
            let (tone, title) = match delivery.succeeded {
                Some(true) => (Tone::Good, t!("Consumed", "消费成功")),
                Some(false) => (Tone::Warning, t!("Consumption failed", "消费失败")),
                None => (Tone::Neutral, t!("Delivered", "已投递")),
            };
            (
                tone,
                title,
                html! {
                    (attempted(&delivery.group, &delivery.attempt))
                    @if let Some(client) = &delivery.client {
                        " · " code { (client) }
                    } (took(&delivery.duration_ms))
                },
            )
        }
        Step::Returned { group, attempt } => {
            (Tone::Warning, t!("Returned for a retry", "已退回重试"), attempted(group, attempt))
        }
        Step::Acknowledged { group, attempt } => {
            (Tone::Good, t!("Acknowledged", "已确认"), attempted(group, attempt))
        }
        Step::RetryScheduled { group, failures } => {
            (Tone::Warning, t!("Retry scheduled", "已安排重试"), failed(group, failures))
        }
        Step::RetryQueued { group, .. } => {
            (Tone::Neutral, t!("Queued for redelivery", "进入重试队列"), group_link(group))
        }
        Step::DeadLettered { group, failures } => (
            Tone::Bad,
            t!("Moved to the dead-letter queue", "进入死信队列"),
            failed(group, failures),
        ),
        _ => (Tone::Neutral, t!("Unknown", "未知"), html! {}),
    }
}
