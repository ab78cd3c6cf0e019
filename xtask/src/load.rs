//! The workload of the crash tests: producers of numbered lines, and a check that reads them back.
//!
//! It uses only the tools that a user has. When its broker dies, `hotfire produce` reports the
//! first line that was not acknowledged. `hotfire consume` must then return every earlier line.

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::harness::hotfire::Cluster;
use crate::harness::process::Process;
use crate::harness::{Harness, wait};

/// More lines than a producer and its stdin pipe can buffer. Once a producer has accepted this
/// many, the broker has acknowledged some of them.
const WARM_UP_LINES: usize = 5_000;

/// The time without any message after which the remaining messages are considered lost.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends the lines `round-R-producer-P-line-N` and tracks which ones were acknowledged.
pub(crate) struct Load<'a> {
    harness: &'a Harness,
    cluster: &'a Cluster,
    topic: &'a str,
    producers: usize,
    /// The number of acknowledged lines for each prefix `round-R-producer-P`.
    acknowledged: BTreeMap<String, usize>,
}

impl<'a> Load<'a> {
    pub(crate) fn new(
        harness: &'a Harness,
        cluster: &'a Cluster,
        topic: &'a str,
        producers: usize,
    ) -> Self {
        Self { harness, cluster, topic, producers, acknowledged: BTreeMap::new() }
    }

    /// Starts the producers and kills `broker` at a random moment while they are sending. Returns
    /// the number of messages that were acknowledged in this round.
    pub(crate) fn kill_under_load(&mut self, round: usize, broker: &mut Process) -> Result<usize> {
        let mut producers = Vec::new();
        for number in 1..=self.producers {
            producers.push(self.start_producer(round, number)?);
        }
        for producer in &mut producers {
            let written = &producer.written;
            producer.process.await_ready(|| Ok(written.load(Ordering::Relaxed) > WARM_UP_LINES))?;
        }
        std::thread::sleep(Duration::from_millis(fastrand::u64(500..1_500)));
        broker.kill()?;
        let mut total = 0;
        for Producer { name, prefix, mut process, .. } in producers {
            process.wait(wait::TIMEOUT)?;
            let log = self.harness.log_path(&name);
            let count = acknowledged_lines(&std::fs::read_to_string(&log)?)
                .with_context(|| format!("{name} did not report which line it failed to send"))?;
            // The next round reuses the log's name.
            std::fs::remove_file(log)?;
            self.acknowledged.insert(prefix, count);
            total += count;
        }
        ensure!(total > 0, "round {round}: no message was acknowledged before the kill");
        Ok(total)
    }

    /// Consumes the topic from offset 0, and fails unless it contains every message that was
    /// acknowledged in any round. Returns the number of those messages.
    pub(crate) fn verify(&self) -> Result<usize> {
        let mut command =
            self.cluster.command(&["consume", "--topic", self.topic, "--from", "first"]);
        let mut consumer = self.harness.spawn_piped("consumer", &mut command)?;
        let lines = consumer.take_lines();
        let mut missing = Missing::new(&self.acknowledged);
        let total = missing.count;
        while missing.count > 0 {
            let line = lines.recv_timeout(READ_TIMEOUT).with_context(|| {
                let (count, first) = (missing.count, missing.first().unwrap_or_default());
                format!("{count} of {total} acknowledged messages are missing, such as {first}")
            })?;
            missing.remove(&line);
        }
        Ok(total)
    }

    fn start_producer(&self, round: usize, number: usize) -> Result<Producer<'a>> {
        let name = format!("producer-{number}");
        let prefix = format!("round-{round}-{name}");
        let mut command = self.cluster.command(&["produce", "--topic", self.topic]);
        let mut process = self.harness.spawn_piped(&name, &mut command)?;
        let written = Arc::new(AtomicUsize::new(0));
        let mut stdin = BufWriter::new(process.take_stdin());
        let (counter, text) = (written.clone(), prefix.clone());
        // The thread ends when the producer exits and the pipe breaks.
        std::thread::spawn(move || {
            (1..).try_for_each(|line| {
                counter.store(line, Ordering::Relaxed);
                writeln!(stdin, "{text}-line-{line}")
            })
        });
        Ok(Producer { name, prefix, process, written })
    }
}

struct Producer<'a> {
    name: String,
    prefix: String,
    process: Process<'a>,
    /// The number of lines written to the producer's stdin.
    written: Arc<AtomicUsize>,
}

/// Returns the number of acknowledged lines, given the stderr of a failed `hotfire produce`. Its
/// error names the first unacknowledged line as `line N`.
fn acknowledged_lines(stderr: &str) -> Option<usize> {
    let error = stderr.lines().find(|line| line.starts_with("error"))?;
    let (_, rest) = error.split_once("line ")?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse::<usize>().ok()?.checked_sub(1)
}

/// The acknowledged lines that have not been read back yet.
struct Missing<'a> {
    /// For each prefix, one flag per line, which is true while the line is missing.
    lines: BTreeMap<&'a str, Vec<bool>>,
    count: usize,
}

impl<'a> Missing<'a> {
    fn new(acknowledged: &'a BTreeMap<String, usize>) -> Self {
        let lines = acknowledged.iter().map(|(prefix, &count)| (&**prefix, vec![true; count]));
        Self { lines: lines.collect(), count: acknowledged.values().sum() }
    }

    /// Marks `line` as read. Duplicates and unacknowledged lines are ignored.
    fn remove(&mut self, line: &str) {
        let flag = line.split_once("-line-").and_then(|(prefix, number)| {
            self.lines.get_mut(prefix)?.get_mut(number.parse::<usize>().ok()?.checked_sub(1)?)
        });
        self.count -= usize::from(flag.is_some_and(std::mem::take));
    }

    fn first(&self) -> Option<String> {
        self.lines.iter().find_map(|(prefix, flags)| {
            Some(format!("{prefix}-line-{}", flags.iter().position(|&missing| missing)? + 1))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_before_the_failed_line_are_acknowledged() {
        let stderr = "WARN queue changed at line 7\nerror: failed to send line 129 to Kill9: reset";
        assert_eq!(acknowledged_lines(stderr), Some(128));
        assert_eq!(acknowledged_lines("error: failed to start the producer"), None);
    }

    #[test]
    fn duplicates_and_unacknowledged_lines_do_not_hide_a_lost_line() {
        let acknowledged = BTreeMap::from([("a".to_owned(), 3)]);
        let mut missing = Missing::new(&acknowledged);
        for line in ["a-line-1", "a-line-1", "a-line-3", "a-line-4", "b-line-2", "first"] {
            missing.remove(line);
        }
        assert_eq!((missing.count, missing.first().as_deref()), (1, Some("a-line-2")));
    }
}
