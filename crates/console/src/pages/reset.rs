//! The page that previews and confirms an offset reset.

use maud::{Markup, html};

use crate::context::Context;
use crate::fields::link;
use crate::format;
use crate::operations::reset::ResetPreview;
use crate::view::components::{card_with, table, tile, warnings};
use crate::view::forms::{hidden, post};
use crate::view::layout::Page;

pub(crate) fn preview(cx: &Context, preview: &ResetPreview) -> Page {
    let ResetPreview { group, topic, .. } = preview;
    let target = |to: &str| link("/group/reset", &[("group", group), ("topic", topic), ("to", to)]);
    let body = html! {
        (warnings(&preview.warnings))
        form .card .form action="/group/reset" {
            p { (t!(
                "Move the offsets of group {group} in topic {topic} to:",
                "将消费者组 {group} 在主题 {topic} 中的位点移动到："
            )) }
            (hidden("group", group)) (hidden("topic", topic))
            div .actions {
                a .button href=(target("first")) { (t!("Oldest message", "最早的消息")) }
                a .button href=(target("1h")) { (t!("1 hour ago", "1 小时前")) }
                a .button href=(target("last")) { (t!("End (skip all)", "末尾（全部跳过）")) }
            }
            div .joined {
                input name="to" value=(cx.fields.verbatim("to")) required aria-label=(t!("Target position",
                    "目标位置"))
                    placeholder="15m, 2h, 2026-12-20 09:30";
                button .primary { (t!("Preview", "预览")) }
            }
        }
        @if let Some(to) = &preview.to {
            div .tiles {
                (tile(t!("Messages skipped", "将跳过的消息"), format::count(Some(preview.skipped)), None))
                (tile(t!("Messages redelivered", "将重新投递的消息"), format::count(Some(preview.redelivered)), None))
            }
            (card_with(t!("Preview", "预览"), post(cx, "/group/reset", html! {
                (hidden("group", group)) (hidden("topic", topic)) (hidden("to", to))
                button .danger { (t!("Reset offsets", "重置位点")) }
            }), queues(preview)))
        }
    };
    Page::new(t!("Reset consumer offsets", "重置消费位点"), body)
        .below(group, link("/group", &[("name", group)]))
}

fn queues(preview: &ResetPreview) -> Markup {
    let head = html! {
        th { (t!("Queue", "队列")) } th .number { (t!("Current offset", "当前位点")) }
        th .number { (t!("New offset", "新位点")) } th { (t!("Effect", "效果")) }
    };
    table(
        head,
        html! { @for it in &preview.queues { tr {
            td .name .nowrap { (it.broker) ":" (it.queue) }
            td .number { (format::count(it.from)) }
            td .number { (format::count(Some(it.to))) }
            @let count = format::count(Some(it.distance.abs()));
            td .nowrap { (match it.distance {
                0 => t!("no change", "无变化"),
                1.. => t!("skips {count}", "跳过 {count} 条"),
                _ => t!("redelivers {count}", "重新投递 {count} 条"),
            }) }
        } } },
    )
}
