//! The list of connected producers.

use maud::html;

use crate::context::Context;
use crate::format;
use crate::operations::producers::ProducerList;
use crate::view::components::{empty, filter_form, pager, table, time, warnings};
use crate::view::layout::Page;

pub(crate) fn list(cx: &Context, producers: &ProducerList) -> Page {
    let (list, is_complete) = (&producers.list, producers.warnings.is_empty());
    let head = html! {
        th { (t!("Producer group", "生产者组")) } th { (t!("Client ID", "客户端 ID")) } th { (t!("Address", "地址")) }
        th { (t!("Language", "语言")) } th { (t!("Version", "版本")) } th { (t!("Last heartbeat", "最近心跳")) }
        th { (t!("Brokers", "所连 Broker")) }
    };
    let body = html! {
        (warnings(&producers.warnings))
        div .card {
            (filter_form(cx, t!("Filter by group or client ID", "按组名或客户端 ID 筛选"), html! {}))
            @if list.items.is_empty() {
                (empty(t!(
                    "No producers found. A producer appears after its first heartbeat, which can take 30 s.",
                    "未找到生产者。生产者在首次心跳后才会出现，最长约需 30 秒。"
                ), is_complete))
            } @else {
                (table(head, html! { @for it in &list.items { tr {
                    td { span .name { (it.group) } } td { code .clipped title=(it.client_id) { (it.client_id) } }
                    td { code .nowrap { (it.address) } } td { code { (it.language) } }
                    td { (format::short(it.version.as_deref())) } td { (time(it.last_heartbeat_ms)) }
                    td { span .clipped { (it.brokers.join(", ")) } }
                } } }))
            }
            (pager(cx, list, is_complete))
        }
    };
    Page::new(t!("Producers", "生产者"), body).with_auto_refresh()
}
