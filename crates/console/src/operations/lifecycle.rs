//! The life of one message, as the client's lookup reports it, with translated warnings.

use hotfire_client::lookup::{Gap, Report};
use message::topic;
use serde::Serialize;

use super::lookup::{self, Finder};
use super::message_info::MessageInfo;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::locale::Text;

#[derive(Serialize)]
pub(crate) struct Lifecycle {
    pub(crate) warnings: Vec<Text>,
    pub(crate) message: MessageInfo,
    #[serde(flatten)]
    pub(crate) report: Report,
}

pub(crate) async fn show(cx: &Context) -> Result<Lifecycle> {
    let found = lookup::find(cx).await?;
    let finder = Finder::new(cx).await;
    let trace_topic = cx.fields.get("traceTopic").unwrap_or(topic::TRACE);
    let mut report = finder.lookup.with_traces(trace_topic).explain(&found).await;
    // An unavailable broker can have the traces.
    report.traced = report.traced.filter(|traced| *traced || finder.unavailable.is_empty());
    Ok(Lifecycle {
        warnings: report.gaps.iter().map(|gap| warning(gap, &report)).collect(),
        message: MessageInfo::new(&found.broker.name, &found.record, true),
        report,
    })
}

fn warning(gap: &Gap, report: &Report) -> Text {
    let (context, error) = match gap {
        Gap::Staged(error) => (
            t!(
                "delays, transactions and scheduled retries are not shown",
                "未显示延时、事务和待执行的重试"
            ),
            error,
        ),
        Gap::State(error) => (t!("failed to read the message's state", "读取消息状态失败"), error),
        Gap::Groups(error) => (t!("failed to list the consumer groups", "获取消费者组失败"), error),
        Gap::StagedDenied => return lookup::staged_denied(),
        Gap::TooManyGroups(count) => {
            let shown = report.groups.len();
            return t!(
                "Only {shown} of {count} consumer groups are shown.",
                "只显示了 {count} 个消费者组中的 {shown} 个。"
            );
        }
        _ => return Text::verbatim(gap),
    };
    Error::from(error).context(context).message
}
