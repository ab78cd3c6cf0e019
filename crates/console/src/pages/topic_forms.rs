//! The forms that create, edit, purge and delete a topic, and the form that sends a message.

use hotfire_client::plan::{MESSAGE_TYPES, QUEUES_DEFAULT, QUEUES_MAX};
use maud::{Markup, html};

use super::topics::permission;
use crate::context::Context;
use crate::fields::link;
use crate::format;
use crate::operations::brokers::BrokerList;
use crate::operations::send::Destination;
use crate::operations::topics::{TopicDetails, TopicSettings};
use crate::view::components::{group_link, warnings};
use crate::view::forms::{
    checkbox, delete_form, field, hidden, loss_checkbox, number, options, page_form, textarea,
    value,
};
use crate::view::layout::Page;

/// Renders the controls that both topic forms have. `brokers` pairs each name with its initial
/// selection.
fn settings(cx: &Context, current: Option<&TopicSettings>, brokers: &[(&String, bool)]) -> Markup {
    let queues = current.map_or(QUEUES_DEFAULT, |it| it.queues);
    let write_queues =
        current.filter(|it| it.write_queues != it.queues).map(|it| it.write_queues.to_string());
    let message_type = current.and_then(|it| it.message_type.as_deref()).unwrap_or_default();
    let retention = current.and_then(|it| it.retention.as_deref()).unwrap_or_default();
    let permissions = ["rw", "r", "w", "-"].map(|letters| (letters, permission(letters)));
    html! {
        div .row {
            (field(t!("Queues per broker", "每个 Broker 的队列数"), number(cx, "queues", queues, (1, QUEUES_MAX)),
                Some(t!("Limits the number of parallel consumers in a group.", "决定一个消费者组最多有多少个消费者并行消费。"))))
            (field(t!("Write queues (optional)", "写队列数（可选）"),
                number(cx, "writeQueues", write_queues.unwrap_or_default(), (1, QUEUES_MAX)),
                Some(t!("Lower this to drain queues before removing them.", "移除队列前，可先调低此值以排空队列。"))))
        }
        div .row {
            (field(t!("Permissions", "权限"), html! { select name="permission" {
                (options(&value(cx, "permission", current.map_or("rw", |it| it.permission)), permissions))
            } }, None))
            (field(t!("Message type (RocketMQ 5)", "消息类型（RocketMQ 5）"), html! { select name="messageType" {
                @if message_type.is_empty() { option value="" { (t!("Not set", "不设置")) } }
                (options(&value(cx, "messageType", message_type), MESSAGE_TYPES.map(|it| (it, it))))
            } }, Some(t!("A PRIORITY topic has one priority level for each queue.", "PRIORITY 主题的每个队列对应一个优先级。"))))
        }
        (field(t!("Retention (optional)", "保留时长（可选）"),
            html! { input name="retention" value=(value(cx, "retention", retention)); },
            Some(t!("For example 90m or 365d. Enter default to use the broker's retention.", "例如 90m 或 365d。输入 default 则使用 Broker 的保留时长。"))))
        fieldset {
            legend { (t!("Apply to brokers", "应用到 Broker")) }
            // Without this field, a form with no selected broker would apply to all brokers.
            (hidden("brokers", ""))
            @for (name, initial) in brokers {
                @let is_selected = if cx.is_post {
                    cx.fields.all("brokers").any(|it| it == *name)
                } else { *initial };
                label .check .name {
                    input type="checkbox" name="brokers" value=(name) checked[is_selected]; (name)
                }
            }
        }
    }
}

pub(crate) fn create(cx: &Context, brokers: &BrokerList) -> Page {
    let mut names: Vec<(&String, bool)> = brokers.items.iter().map(|it| (&it.name, true)).collect();
    names.dedup();
    let inside = html! {
        (field(t!("Name", "名称"), html! {
            input name="name" value=(value(cx,
                "name", "")) required autofocus maxlength=(message::topic::LEN_MAX) spellcheck="false";
        }, Some(t!("Letters, digits, %, |, _ and -.", "可使用字母、数字以及 %、|、_、-。"))))
        (settings(cx, None, &names))
    };
    let form =
        page_form(cx, inside, html! { button .primary { (t!("Create", "创建")) } }, "/topics");
    Page::new(t!("Create topic", "创建主题"), html! { (warnings(&brokers.warnings)) (form) })
        .below(t!("Topics", "主题"), "/topics")
}

pub(crate) fn update(cx: &Context, topic: &TopicDetails) -> Page {
    let (name, hosts) = (&topic.summary.name, &topic.summary.brokers);
    let page = link("/topic", &[("name", name)]);
    let same = |it: &TopicSettings| {
        (it.queues, it.write_queues, it.permission)
            == (hosts[0].queues, hosts[0].write_queues, hosts[0].permission)
    };
    let others = topic.other_brokers.iter().map(|name| (name, false));
    // The form shows the first broker's settings, so brokers with other settings are not selected.
    let brokers: Vec<_> = hosts.iter().map(|it| (&it.broker, same(it))).chain(others).collect();
    let inside = html! {
        (hidden("name", name))
        (settings(cx, hosts.first(), &brokers))
        // The checkbox appears only after the first submission has shown the number of messages.
        @if cx.is_post {
            (checkbox(cx, "confirmRetention", t!(
                "Apply the retention now, even if it deletes messages",
                "立即应用保留时长，即使会删除消息"
            ), false))
        }
        (checkbox(cx, "force", t!(
            "Force: remove queues even if they contain messages",
            "强制：即使队列中仍有消息也将其移除"
        ), false))
        (loss_checkbox(cx))
    };
    let form = page_form(cx, inside, html! { button .primary { (t!("Save", "保存")) } }, &page);
    Page::new(t!("Edit topic", "编辑主题"), html! { (warnings(&topic.warnings)) (form) })
        .below(name, page)
}

pub(crate) fn delete(cx: &Context, topic: &TopicDetails) -> Page {
    let name = &topic.summary.name;
    let page = link("/topic", &[("name", name)]);
    let messages =
        topic.summary.messages.map_or(t!("all of its messages", "全部消息"), format::messages);
    let consequences = html! {
        p { (t!(
            "This deletes topic {name} from all brokers, with {messages} and all consumer offsets for the topic.",
            "将从所有 Broker 删除主题 {name}，包括其中的 {messages}和该主题的所有消费位点。"
        )) }
        @if !topic.groups.is_empty() { p {
            (t!("Affected consumer groups:", "受影响的消费者组："))
            @for group in &topic.groups { " " (group_link(&group.name)) }
        } }
    };
    let body = html! { (warnings(&topic.warnings)) (delete_form(cx, name, consequences, &page)) };
    Page::new(t!("Delete topic", "删除主题"), body).below(name, page)
}

pub(crate) fn purge(cx: &Context, topic: &TopicDetails) -> Page {
    let (name, count) = (&topic.summary.name, format::count(topic.summary.messages));
    let page = link("/topic", &[("name", name)]);
    let consequences = html! { p { (t!(
        "This deletes the stored messages of {name} (currently {count}), its delayed messages and its pending transactions. The topic, its groups and their retry topics remain.",
        "将删除 {name} 中已存储的消息（{count} 条）、延时消息和未决事务。主题、消费者组及其重试主题会保留。"
    )) } };
    let body = html! { (warnings(&topic.warnings)) (delete_form(cx, name, consequences, &page)) };
    Page::new(t!("Purge topic", "清空主题"), body).below(name, page)
}

pub(crate) fn send(cx: &Context, Destination { topic }: &Destination) -> Page {
    let page = link("/topic", &[("name", topic)]);
    let input = |name: &str, placeholder: &str| {
        html! { input name=(name) value=(value(cx, name, "")) placeholder=(placeholder); }
    };
    let inside = html! {
        (hidden("topic", topic))
        (field(t!("Body", "消息体"), textarea(cx, "body", "", 8, ""), None))
        div .row {
            (field(t!("Tag", "标签（Tag）"), input("tag", ""), None))
            (field(t!("Keys (space-separated)", "键（Key，空格分隔）"), input("keys", ""), None))
            (field(t!("Delay", "延时"), input("delay", "30s, 15m, 2h"), None))
        }
        (field(t!("Properties", "属性"), textarea(cx, "properties", "", 3, ""),
            Some(t!("One NAME=VALUE per line.", "每行一个“名称=值”。"))))
    };
    let form = page_form(cx, inside, html! { button .primary { (t!("Send", "发送")) } }, &page);
    Page::new(t!("Send message", "发送消息"), form).below(topic, page)
}
