//! The page that previews and confirms the skip of one blocking message.

use maud::html;

use crate::context::Context;
use crate::fields::link;
use crate::format;
use crate::operations::skip::SkipPreview;
use crate::view::components::topic_link;
use crate::view::forms::{hidden, page_form};
use crate::view::layout::Page;

pub(crate) fn preview(cx: &Context, preview: &SkipPreview) -> Page {
    let SkipPreview { group, topic, queue, offset, skipped } = preview;
    let group_page = link("/group", &[("name", group)]);
    let count = format::messages(*skipped);
    let next = offset + 1;
    let inside = html! {
        p { (t!(
            "Group {group} skips {count} and continues at offset {next}. Its other queues and all other groups are unaffected.",
            "消费者组 {group} 将跳过 {count}，并从位点 {next} 继续消费。该组的其他队列和其他消费者组不受影响。"
        )) }
        dl {
            dt { (t!("Topic", "主题")) } dd { (topic_link(topic)) }
            dt { (t!("Queue", "队列")) } dd .name { (queue) }
            dt { (t!("Offset", "位点")) } dd { (offset) }
        }
        p { (t!(
            "The message stays in its topic, and you can redeliver it from its page.",
            "该消息仍保留在主题中，可在其详情页重新投递。"
        )) }
        (hidden("group", group)) (hidden("topic", topic))
        (hidden("queue", queue)) (hidden("offset", &offset.to_string()))
        (hidden("skipped", &skipped.to_string()))
    };
    let submit = html! { button .danger { (t!("Skip this message", "跳过这条消息")) } };
    Page::new(t!("Skip a message", "跳过消息"), page_form(cx, inside, submit, &group_page))
        .below(group, group_page)
}
