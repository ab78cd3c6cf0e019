//! Tracks the timeline's bands (downtime, partitions, disk faults and clock faults) and the state
//! of each process over time.

use std::collections::{BTreeMap, BTreeSet};

use timeline::{Band, State, Strip};

/// The bands and states of all lanes.
#[derive(Default)]
pub(super) struct Bands {
    open: BTreeMap<(u32, Strip, &'static str), (u64, String)>,
    /// The active causes of each open band. The band ends when its last cause ends.
    causes: BTreeMap<(u32, Strip, &'static str), BTreeSet<String>>,
    /// The peers that each lane cannot send to.
    cut: BTreeMap<u32, BTreeSet<String>>,
    /// Each lane's clock skew in ms and drift in ppm.
    clocks: BTreeMap<u32, (i64, i64)>,
    starts: BTreeMap<u32, u64>,
    connections: BTreeMap<u32, BTreeSet<u64>>,
    pub(super) bands: Vec<Band>,
    pub(super) states: Vec<State>,
}

/// The band styles for a process that is not running normally. A running process has no band.
const LIVES: [&str; 4] = ["dead", "dark", "paused", "starting"];

/// The fields of a trace event that affect bands.
pub(super) struct LaneEvent<'a> {
    pub(super) lane: u32,
    pub(super) at: u64,
    pub(super) what: &'a str,
    pub(super) numbers: [u64; 2],
    pub(super) detail: &'a str,
    /// Whether the lane is a server, which counts as starting until it listens.
    pub(super) server: bool,
}

impl LaneEvent<'_> {
    /// Returns a key for the condition that this event starts or ends. Conditions with the same
    /// band style can overlap and end at different times.
    fn cause(&self) -> String {
        let what = match self.what {
            "disk-release" => "disk-stall",
            "bad-sectors-mended" => "bad-sector",
            "usual-reader" => "slow-reader",
            "clock-jump" | "clock-drift" => "clock",
            "cut" | "heal" => return "cut".to_owned(),
            "node" | "kill" | "power-off" | "restart" | "listen" | "pause" | "resume"
            | "inspection" => "life",
            what => what,
        };
        // A link fault is a separate cause for each peer.
        let peer = match what {
            "clog" | "refuse" | "loss" | "latency" | "bandwidth" => self.detail,
            _ => "",
        };
        format!("{what} {peer}")
    }
}

impl Bands {
    /// Updates the bands and states for one event.
    pub(super) fn take(&mut self, event: &LaneEvent<'_>) {
        let [first, second] = event.numbers;
        match event.what {
            "node" | "kill" | "power-off" | "restart" | "listen" | "pause" | "resume"
            | "inspection" => {
                self.update_life(event);
            }
            "cut" | "heal" => self.update_partition(event),
            "clog" => self.set(event, Strip::Net, "slow", (first > 0, "slow links")),
            "refuse" => self.set(event, Strip::Net, "failing", (first > 0, "refused connections")),
            "loss" => self.set(event, Strip::Net, "failing", (first > 0, "loses packets")),
            "latency" | "bandwidth" => {
                self.set(event, Strip::Net, "slow", (first > 0, "slow links"));
            }
            "slow-reader" => self.set(event, Strip::Net, "slow", (true, "reads slowly")),
            "usual-reader" => self.set(event, Strip::Net, "slow", (false, "")),
            "accept-error-chance" => {
                self.set(event, Strip::Net, "failing", (first > 0, "accepts fail"));
            }
            "disk-slow" => {
                self.set(event, Strip::Disk, "slow", (first > 1, &format!("disk slow ×{first}")));
            }
            "disk-slow-files" => {
                let words = format!("{}, {first} ms", event.detail);
                self.set(event, Strip::Disk, "slow", (first > 0, &words));
            }
            "disk-stall" => self.set(event, Strip::Disk, "slow", (true, "disk stalled")),
            "disk-release" => self.set(event, Strip::Disk, "slow", (false, "")),
            "disk-capacity" => self.set(event, Strip::Disk, "full", (first == 0, "disk full")),
            "read-error-chance"
            | "write-error-chance"
            | "writeback-error-chance"
            | "sync-error-chance" => {
                let words = format!("{} {first} %", event.what.trim_end_matches("-chance"));
                self.set(event, Strip::Disk, "failing", (first > 0, &words));
            }
            "bad-sector" => self.set(event, Strip::Disk, "failing", (true, "bad sector")),
            "bad-sectors-mended" => self.set(event, Strip::Disk, "failing", (false, "")),
            "clock-jump" | "clock-drift" => {
                let by = if second == 1 { -(first as i64) } else { first as i64 };
                self.clock(event, by);
            }
            "accept" => {
                self.connection(event.lane, event.at, first, true);
            }
            "close" => self.connection(event.lane, event.at, first, false),
            _ => {}
        }
    }

    /// Records that a connection of `lane` opened or closed.
    pub(super) fn connection(&mut self, lane: u32, at: u64, number: u64, begins: bool) {
        let open = self.connections.entry(lane).or_default();
        if begins {
            open.insert(number);
        } else {
            open.remove(&number);
        }
        let value = match open.len() {
            0 => String::new(),
            count => count.to_string(),
        };
        self.state(lane, at, "connections", value);
    }

    /// Records that the state `key` of `lane` has `value` from time `at`.
    pub(super) fn state(&mut self, lane: u32, at: u64, key: &str, value: String) {
        self.states.push(State { at, lane, key: key.to_owned(), value });
    }

    /// Closes the open bands at `end` and returns all bands and states.
    pub(super) fn finish(mut self, end: u64) -> (Vec<Band>, Vec<State>) {
        for ((lane, strip, look), (begin, text)) in std::mem::take(&mut self.open) {
            self.close(lane, strip, look, (begin, end, text));
        }
        self.bands.sort_by_key(|band| (band.begin, band.lane));
        (self.bands, self.states)
    }

    fn update_life(&mut self, event: &LaneEvent<'_>) {
        let (look, words) = match event.what {
            "kill" => ("dead", "dead"),
            "power-off" => ("dark", "no power"),
            "pause" => ("paused", "paused"),
            "node" | "restart" if event.server => ("starting", "starting"),
            "inspection" => ("starting", "inspected by the runner"),
            "listen" => ("", "serving"),
            "resume" if event.server => ("", "serving"),
            _ => ("", "running"),
        };
        if matches!(event.what, "node" | "restart" | "inspection") {
            let starts = self.starts.entry(event.lane).or_default();
            // The process of an inspection runs no broker.
            *starts =
                if event.what == "inspection" { starts.saturating_sub(1) } else { *starts + 1 };
            let starts = starts.to_string();
            self.state(event.lane, event.at, "start", starts);
        }
        for other in LIVES {
            self.set(event, Strip::Life, other, (other == look, words));
        }
        self.state(event.lane, event.at, "life", words.to_owned());
    }

    fn update_partition(&mut self, event: &LaneEvent<'_>) {
        let peer = event.detail.trim_start_matches("to ").to_owned();
        let cut = self.cut.entry(event.lane).or_default();
        if event.what == "cut" {
            cut.insert(peer);
        } else {
            cut.remove(&peer);
        }
        let words: Vec<&str> = cut.iter().map(String::as_str).collect();
        let words = format!("partitioned from {}", words.join(", "));
        let on = !self.cut[&event.lane].is_empty();
        self.set(event, Strip::Net, "cut", (on, &words));
        self.state(event.lane, event.at, "net", if on { words } else { String::new() });
    }

    fn clock(&mut self, event: &LaneEvent<'_>, by: i64) {
        let (off_ms, ppm) = self.clocks.entry(event.lane).or_default();
        if event.what == "clock-jump" {
            *off_ms += by;
        } else {
            *ppm = by;
        }
        let mut words = Vec::new();
        if *off_ms != 0 {
            words.push(format!("{:+.3} s", *off_ms as f64 / 1_000.0));
        }
        if *ppm != 0 {
            words.push(format!("drifts {ppm:+} ppm"));
        }
        let words = words.join(", ");
        self.set(event, Strip::Clock, "clock", (false, ""));
        let text = format!("clock {words}");
        self.set(event, Strip::Clock, "clock", (!words.is_empty(), &text));
        self.state(event.lane, event.at, "clock", words);
    }

    /// Starts, extends or ends a band.
    fn set(
        &mut self,
        event: &LaneEvent<'_>,
        strip: Strip,
        look: &'static str,
        (on, words): (bool, &str),
    ) {
        let key = (event.lane, strip, look);
        let causes = self.causes.entry(key).or_default();
        let cause = event.cause();
        let is_active = if on {
            causes.insert(cause);
            true
        } else {
            causes.remove(&cause);
            !causes.is_empty()
        };
        if on {
            let band = self.open.entry(key).or_insert_with(|| (event.at, words.to_owned()));
            // Keep the longest label, which lists the most peers.
            if band.1.len() < words.len() {
                band.1 = words.to_owned();
            }
        } else if !is_active && let Some((begin, text)) = self.open.remove(&key) {
            self.close(event.lane, strip, look, (begin, event.at, text));
        }
        if strip == Strip::Disk {
            let ill = |((lane, strip, _), (_, text)): (&(u32, Strip, &str), &(u64, String))| {
                let here = *lane == event.lane && *strip == Strip::Disk;
                here.then(|| text.trim_start_matches("disk ").to_owned())
            };
            let words: Vec<String> = self.open.iter().filter_map(ill).collect();
            self.state(event.lane, event.at, "disk", words.join(", "));
        }
    }

    fn close(
        &mut self,
        lane: u32,
        strip: Strip,
        look: &str,
        (begin, end, text): (u64, u64, String),
    ) {
        if begin < end {
            let lasted = (end - begin) as f64 / 1e6;
            let text = format!("{text} for {lasted:.1} s");
            self.bands.push(Band { lane, strip, look: look.to_owned(), begin, end, text });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(at: u64, what: &'static str, first: u64, detail: &'static str) -> LaneEvent<'static> {
        LaneEvent { lane: 0, at, what, numbers: [first, 0], detail, server: true }
    }

    fn bands(turns: &[LaneEvent<'_>]) -> Vec<(String, u64, u64)> {
        let mut bands = Bands::default();
        turns.iter().for_each(|event| bands.take(event));
        let bands = bands.finish(100).0.into_iter();
        bands.map(|band| (band.look, band.begin, band.end)).collect()
    }

    #[test]
    fn a_server_is_starting_until_it_listens_and_dead_until_it_restarts() {
        let found = bands(&[
            event(0, "node", 0, ""),
            event(5, "listen", 9876, ""),
            event(20, "kill", 0, ""),
            event(30, "restart", 0, ""),
        ]);
        let look = |look: &str, begin, end| (look.to_owned(), begin, end);
        assert_eq!(
            found,
            [look("starting", 0, 5), look("dead", 20, 30), look("starting", 30, 100)]
        );
    }

    #[test]
    fn a_band_lasts_as_long_as_one_of_its_causes() {
        let found = bands(&[
            event(1, "cut", 0, "to a"),
            event(2, "cut", 0, "to b"),
            event(3, "heal", 0, "to a"),
            event(9, "heal", 0, "to b"),
            event(10, "disk-slow", 4, "times"),
            event(11, "disk-stall", 0, ""),
            event(12, "disk-slow", 1, "times"),
            event(15, "disk-release", 0, ""),
        ]);
        assert_eq!(found, [("cut".to_owned(), 1, 9), ("slow".to_owned(), 10, 15)]);
    }
}
