//! Folds the repeated lines of a report.

use std::collections::BTreeMap;

/// The number of lines in the longest cycle that is folded.
const CYCLE_MAX: usize = 4;

/// Keeps the first of the lines that are equal apart from a leading time such as `12.345 s`, and
/// appends their count and the last time.
pub(crate) fn repeated(lines: &[String]) -> Vec<String> {
    let mut groups: Vec<Vec<&str>> = Vec::new();
    let mut positions = BTreeMap::new();
    for line in lines {
        let position = *positions.entry(split_time(line).1).or_insert(groups.len());
        groups.resize_with(groups.len().max(position + 1), Vec::new);
        groups[position].push(line);
    }
    groups.iter().map(|group| summarize(group)).collect()
}

/// Like [`repeated`], but folds only the immediate repetitions of a line or of a short cycle of
/// lines, such as a crash loop. The order of events therefore stays visible.
pub(crate) fn adjacent(mut lines: &[String]) -> Vec<String> {
    let mut folded = Vec::new();
    while !lines.is_empty() {
        let len = (1..=CYCLE_MAX).find_map(|period| repeating_len(lines, period)).unwrap_or(1);
        folded.extend(repeated(&lines[..len]));
        lines = &lines[len..];
    }
    folded
}

/// Returns the number of leading lines that are complete cycles of `period` lines, if there are more
/// than `period` cycles.
fn repeating_len(lines: &[String], period: usize) -> Option<usize> {
    let pairs = lines.iter().zip(lines.get(period..)?);
    let equal = pairs.take_while(|(line, later)| split_time(line).1 == split_time(later).1);
    let cycles = 1 + equal.count() / period;
    (cycles > period).then_some(cycles * period)
}

fn summarize(group: &[&str]) -> String {
    let [first, .., last] = group else { return group.concat() };
    match split_time(last).0 {
        Some(time) => format!("{first} ({} times, until {time} s)", group.len()),
        None => format!("{first} ({} times)", group.len()),
    }
}

fn split_time(line: &str) -> (Option<&str>, &str) {
    // An entry of the fault log has its index before the time.
    let entry = line.strip_prefix("fault ").and_then(|entry| entry.split_once(" at "));
    match entry.map_or(line, |(_, rest)| rest).trim_start().split_once(" s ") {
        Some((time, text)) if time.parse::<f64>().is_ok() => (Some(time), text),
        _ => (None, line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_differ_only_in_their_time_are_folded() {
        let lines =
            [" 9.000 s  a", "10.500 s  a", "waits 1 s more", "waits 2 s more", "11.000 s  a"];
        let lines = lines.map(str::to_owned);
        assert_eq!(
            repeated(&lines),
            [" 9.000 s  a (3 times, until 11.000 s)", "waits 1 s more", "waits 2 s more"]
        );
        assert_eq!(adjacent(&lines)[0], " 9.000 s  a (2 times, until 10.500 s)");
        assert_eq!(adjacent(&lines)[1..], lines[2..]);
    }

    #[test]
    fn a_crash_loop_is_folded() {
        let lines = ["up", "down", "up", "down", "up", "down", "up", "ready"].map(str::to_owned);
        assert_eq!(adjacent(&lines), ["up (3 times)", "down (3 times)", "up", "ready"]);
        assert_eq!(adjacent(&lines[2..]), lines[2..]);
    }
}
