//! The forms that create, edit and delete a consumer group.

use hotfire_client::OnMismatch;
use hotfire_client::plan::QUEUES_MAX;
use maud::{Markup, html};
use protocol::body::SubscriptionGroupConfig;

use crate::context::Context;
use crate::fields::link;
use crate::format;
use crate::operations::brokers::BrokerList;
use crate::operations::groups::{GroupDetails, GroupSettings};
use crate::view::components::warnings;
use crate::view::forms::{
    checkbox, delete_form, field, hidden, loss_checkbox, number, options, page_form, textarea,
    value,
};
use crate::view::layout::Page;

fn settings(cx: &Context, group: Option<&GroupDetails>) -> Markup {
    let defaults = GroupSettings::new("", &SubscriptionGroupConfig::default());
    let current = group.and_then(|it| it.brokers.first()).unwrap_or(&defaults);
    // Unknown modes get no field, because an empty field would switch all topics to pull mode.
    let pop_topics: Option<String> = match group {
        Some(group) => group.pop_topics.clone().map(|it| Vec::from_iter(it).join("\n")),
        None => Some(String::new()),
    };
    // An unknown value gets no field either, because saving the form would overwrite it.
    let on_mismatch =
        if group.is_some() { current.on_mismatch } else { Some(OnMismatch::default().name()) };
    html! {
        div .row {
            (field(t!("Max retries", "最大重试次数"),
                number(cx, "maxRetries", current.max_retries, (0, i32::MAX.unsigned_abs())),
                Some(t!(
                    "A message then becomes a dead letter. A client's own limit takes precedence.",
                    "超过后消息进入死信队列。客户端自己的设置优先。"
                ))))
            (field(t!("Retry queues", "重试队列数"), number(cx, "retryQueues", current.retry_queues, (0, QUEUES_MAX)),
                Some(t!("With 0, failed messages are dropped.", "设为 0 时，消费失败的消息会被丢弃。"))))
        }
        label {
            span { (t!("Retry policy", "重试策略")) }
            input name="retryPolicy" value=(value(cx, "retryPolicy", &current.retry_policy)) required spellcheck="false";
            small {
                (t!("The delays between retries. Examples:", "两次重试之间的间隔。示例：")) " "
                code { "default" } " · " code { "1s,10s,5m" } " · " code { "exponential:1s,10m" }
            }
        }
        @if let Some(topics) = &pop_topics {
            (field(t!("Topics in POP mode", "POP 模式的主题"), textarea(cx, "popTopics", topics, 2, ""), Some(t!(
                "One topic per line. Applies to consumers that let the broker assign their queues. gRPC consumers always pop.",
                "每行一个主题。适用于由 Broker 分配队列的消费者。gRPC 消费者始终使用 POP。"
            ))))
        }
        @if let Some(action) = on_mismatch { (mismatch_field(cx, action)) }
        (checkbox(cx, "consumeEnabled", t!("Allow consumption", "允许消费"), current.consume_enabled))
        (checkbox(cx, "broadcastEnabled", t!("Allow broadcast consumption", "允许广播消费"), current.broadcast_enabled))
        (checkbox(cx, "ordered", t!(
            "Ordered consumption (RocketMQ 5 clients)",
            "顺序消费（RocketMQ 5 客户端）"
        ), current.ordered))
        p .note { (t!("The settings apply to all brokers.", "这些设置会应用到所有 Broker。")) }
    }
}

fn mismatch_field(cx: &Context, current: &str) -> Markup {
    let choices = [
        (OnMismatch::Keep.name(), t!("Keep: transfer the message", "保留：转交给匹配的消费者")),
        (
            OnMismatch::Wait.name(),
            t!("Wait: transfer the message, or stop", "等待：无法转交时暂停该队列"),
        ),
        (OnMismatch::Skip.name(), t!("Skip, as RocketMQ does", "跳过：与 RocketMQ 相同")),
    ];
    let choices = options(&value(cx, "onMismatch", current), choices);
    let help = t!(
        "Applies to a message that matches only another consumer's filter. Ordered and pull consumers skip that message unless you select Wait.",
        "适用于只匹配组内其他消费者过滤条件的消息。除非选择“等待”，否则顺序消费者和拉取消费者会跳过这类消息。"
    );
    let control = html! { select name="onMismatch" { (choices) } };
    field(t!("On mismatch", "过滤条件不一致时"), control, Some(help))
}

pub(crate) fn create(cx: &Context, brokers: &BrokerList) -> Page {
    let inside = html! {
        (field(t!("Name", "名称"), html! {
            input name="name" value=(value(cx, "name", "")) required autofocus spellcheck="false";
        }, None))
        (settings(cx, None))
    };
    let form =
        page_form(cx, inside, html! { button .primary { (t!("Create", "创建")) } }, "/groups");
    Page::new(
        t!("Create consumer group", "创建消费者组"),
        html! { (warnings(&brokers.warnings)) (form) },
    )
    .below(t!("Consumer groups", "消费者组"), "/groups")
}

pub(crate) fn update(cx: &Context, group: &GroupDetails) -> Page {
    let page = link("/group", &[("name", &group.name)]);
    let inside =
        html! { (hidden("name", &group.name)) (settings(cx, Some(group))) (loss_checkbox(cx)) };
    let form = page_form(cx, inside, html! { button .primary { (t!("Save", "保存")) } }, &page);
    Page::new(
        t!("Edit consumer group", "编辑消费者组"),
        html! { (warnings(&group.warnings)) (form) },
    )
    .below(&group.name, page)
}

pub(crate) fn delete(cx: &Context, group: &GroupDetails) -> Page {
    let (name, dead, consumers) =
        (&group.name, format::count(group.dead_letters), group.consumers.len());
    let page = link("/group", &[("name", name)]);
    let consequences = html! {
        p { (t!(
            "This deletes consumer group {name} from all brokers, with its offsets, its retry topic and its dead letters ({dead}).",
            "将从所有 Broker 删除消费者组 {name}，包括它的消费位点、重试主题和死信（{dead} 条）。"
        )) }
        @if consumers > 0 { p .notice .warning { (t!(
            "Connected consumers: {consumers}. Stop them first, because they can create the group again.",
            "仍有 {consumers} 个消费者在线。请先停止它们，否则它们可能重新创建该组。"
        )) } }
    };
    let body = html! { (warnings(&group.warnings)) (delete_form(cx, name, consequences, &page)) };
    Page::new(t!("Delete consumer group", "删除消费者组"), body).below(name, page)
}
