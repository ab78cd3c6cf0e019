//! `hotfire top`: a live view of broker throughput and consumer lag.

use std::collections::{BTreeMap, VecDeque};
use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use runtime::sync::{Either, race};
use runtime_tokio::stop_requested;
use text::{duration, grouped};

use super::cluster::{percent, rate};
use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::lag::{GroupLag, behind, progress, row};
use crate::failure::Failure;
use crate::term::colour::Colours;
use crate::term::output;
use crate::term::table::table;

/// The maximum number of consumer groups shown, chosen to fit on one screen with the brokers.
const GROUPS_MAX: usize = 15;
/// The number of rate samples in each sparkline.
const RATES_MAX: usize = 24;
/// Escape sequences that enter and leave the terminal's alternate screen, with the cursor hidden.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// Arguments of `top`.
#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Refresh at this interval
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2s")]
    pub(crate) every: Duration,
    /// Exit after this many refreshes [default: unlimited on a terminal, otherwise 1]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) count: Option<u64>,
}

/// Refreshes the view until interrupted. If standard output is not a terminal, prints the view once
/// by default.
pub(crate) async fn run(args: TopArgs) -> Result<(), Failure> {
    let session = AdminSession::start(&args.servers)?;
    let is_terminal = std::io::stdout().is_terminal();
    let count = args.count.unwrap_or(if is_terminal { u64::MAX } else { 1 });
    let drawing = draw(&session, &args, (is_terminal, count));
    let drawn = match race(drawing, stop_requested()).await {
        Either::Left(drawn) => drawn,
        Either::Right(_) => Ok(()),
    };
    if is_terminal {
        output::write_raw(LEAVE.as_bytes())?;
    }
    session.tool.client.shutdown().await;
    drawn
}

async fn draw(
    session: &AdminSession,
    args: &TopArgs,
    (is_terminal, count): (bool, u64),
) -> Result<(), Failure> {
    require_permission(session).await?;
    let mut rates = BTreeMap::new();
    for number in 0..count {
        if number > 0 {
            session.tool.runtime.clock.sleep(args.every).await;
        }
        let result = frame(session, &mut rates).await;
        let complete = session.check_complete();
        let (mut frame, failure) = match result {
            Ok(frame) => (frame, complete.err()),
            Err(failure) => (String::new(), Some(failure)),
        };
        // Show the error and keep running, because the cluster may become reachable again.
        let is_last = !is_terminal && number + 1 == count;
        if let Some(failure) = failure.as_ref().filter(|_| !is_last) {
            frame += &failure.render(is_terminal);
        }
        let start = match (is_terminal, number) {
            (false, _) => "",
            (true, 0) => ENTER,
            (true, _) => "",
        };
        // Move the cursor home, clear the rest of each line, and clear the screen below the frame.
        let frame = match is_terminal {
            true => format!("{start}\x1b[H{}\x1b[J", frame.replace('\n', "\x1b[K\n")),
            false => frame,
        };
        if !output::write_raw(frame.as_bytes())? {
            return Ok(());
        }
        if let Some(failure) = failure.filter(|_| is_last) {
            return Err(failure);
        }
    }
    Ok(())
}

/// Fails if the first master denies the requests of the view, because retrying cannot help.
async fn require_permission(session: &AdminSession) -> Result<(), Failure> {
    let masters = session.admin.masters().await.unwrap_or_default();
    let Some(master) = masters.first() else { return Ok(()) };
    let stats = session.admin.figures_at(&master.address).await.err();
    let progress = session.admin.progress_at(&master.address).await.err();
    match stats.into_iter().chain(progress).find(hotfire_client::ClientError::is_denied) {
        Some(error) => {
            Err(session.tool.failed(format!("{} denied the request", master.name), &error))
        }
        None => Ok(()),
    }
}

/// Recent send rates by broker address, oldest first. `None` means that the broker did not respond.
type Rates = BTreeMap<String, VecDeque<Option<f64>>>;

async fn frame(session: &AdminSession, rates: &mut Rates) -> Result<String, Failure> {
    let Colours { dim, off, .. } = Colours::of_stdout();
    let survey = session.survey(None).await?;
    session.record_missed(&survey.missed());
    let mut rows = Vec::new();
    for replica in &survey.replicas {
        let stat = |name: &str| replica.stat(name).map(str::to_owned);
        let number = |name: &str| stat(name).and_then(|text| text.parse::<u64>().ok());
        let or_dash = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), grouped);
        let taken = stat("putTps").and_then(|text| text.split(' ').next()?.parse().ok());
        let line = rates.entry(replica.address.clone()).or_default();
        line.push_back(taken);
        line.drain(..line.len().saturating_sub(RATES_MAX));
        rows.push(vec![
            replica.broker.clone(),
            replica.member.as_deref().unwrap_or("-").to_owned(),
            replica.role_label().to_owned(),
            replica.address.clone(),
            rate(stat("putTps")),
            rate(stat("getTransferedTps")),
            or_dash(number("connections")),
            or_dash(number("transactionsUndecided")),
            percent(stat("commitLogDiskRatio")),
            sparkline(line),
        ]);
    }
    let headings = [
        "BROKER",
        "MEMBER",
        "ROLE",
        "ADDRESS",
        "IN/S",
        "OUT/S",
        "CLIENTS",
        "PENDING TX",
        "DISK",
        "IN/S HISTORY",
    ];
    let brokers = table(&headings, rows);
    let lags = behind(progress(session).await?, false);
    let groups =
        if lags.is_empty() && !session.is_complete() { String::new() } else { groups(lags) };
    Ok(format!("{dim}{}{off}\n{brokers}\n{groups}", session.tool.namesrv))
}

fn groups(behind: Vec<GroupLag>) -> String {
    if behind.is_empty() {
        return "no consumer group has lag\n".to_owned();
    }
    let more = behind.len().saturating_sub(GROUPS_MAX);
    let rows = behind.into_iter().take(GROUPS_MAX).map(row);
    let mut text = table(&["GROUP", "TOPIC", "LAG", "LAST CONSUMED"], rows);
    if more > 0 {
        text += &format!("and {more} more; run `hotfire lag` to list all\n");
    }
    text
}

/// Renders rates as a sparkline, scaled so that the highest rate is a full bar.
fn sparkline(rates: &VecDeque<Option<f64>>) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let most = rates.iter().flatten().copied().fold(0.0, f64::max);
    let bar = |rate: &Option<f64>| match rate {
        None => '?',
        Some(rate) if most > 0.0 => BARS[((rate / most * 7.0).round() as usize).min(7)],
        Some(_) => BARS[0],
    };
    rates.iter().map(bar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparkline_scales_to_the_maximum_and_marks_gaps() {
        assert_eq!(sparkline(&[Some(0.0), Some(50.0), None, Some(100.0)].into()), "▁▅?█");
        assert_eq!(sparkline(&[Some(0.0), Some(0.0)].into()), "▁▁");
    }
}
