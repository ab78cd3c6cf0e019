//! VIEW_BROKER_STATS_DATA (315): one statistic over the last minute, hour and day.

use protocol::header::ViewBrokerStatsDataRequestHeader;
use protocol::{RemotingCommand, ResponseCode};

use super::answer::{Answer, success};
use crate::refusal::Refusal;
use crate::state::State;

/// Returns one statistic over the last minute, hour and day, or an error if it was never recorded.
pub(crate) fn view(state: &State, request: &RemotingCommand) -> Answer {
    let header: ViewBrokerStatsDataRequestHeader = request.header()?;
    let (name, key) = (&header.stats_name, &header.stats_key);
    let data = state.statistics_now().view(name, key, state.clock.monotonic());
    let data = data.ok_or_else(|| {
        Refusal::new(ResponseCode::SYSTEM_ERROR, format!("The stats <{name}> <{key}> not exist"))
    })?;
    Ok(success(request).with_body(data.encode()).into())
}
