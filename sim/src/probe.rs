//! Observes the product's probes: counts `sometimes!` probes, decides when `buggify!` sites fire,
//! and compares the states that replicas report.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use runtime::Rng;
use runtime::probe::{BudgetGauge, Observer, Occasion, StateReport};

use crate::control::Control;

/// How often a probe was reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProbeCount {
    /// The number of times that the probe was evaluated.
    pub reached: u64,
    /// The number of times that a `sometimes!` condition was true or a `buggify!` site fired.
    pub held: u64,
}

/// The probes of one world. Each `buggify!` site has its own random stream and is enabled or
/// disabled for the whole run. An enabled site fires at random.
pub struct Probes {
    root: Rng,
    control: Control,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    buggify: bool,
    /// Whether failed assertions are recorded instead of panicking.
    records_assertions: bool,
    failed_assertion: Option<String>,
    goals: ByName<ProbeCount>,
    sites: ByName<Site>,
    replicas: ReplicaStates,
    /// The text that marks a state in which the run has injected a divergence.
    injected: Option<&'static str>,
}

/// Values by the name of a probe. A lookup compares the names' addresses instead of their bytes.
struct ByName<T> {
    values: Vec<(&'static str, T)>,
    /// The index in `values` for each address and length. One name can have several addresses.
    indexes: BTreeMap<(usize, usize), usize>,
}

impl<T> Default for ByName<T> {
    fn default() -> Self {
        Self { values: Vec::new(), indexes: BTreeMap::new() }
    }
}

impl<T> ByName<T> {
    fn get_or_insert_with(&mut self, name: &'static str, create: impl FnOnce() -> T) -> &mut T {
        let index = self.indexes.entry((name.as_ptr().addr(), name.len())).or_insert_with(|| {
            self.values.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
                self.values.push((name, create()));
                self.values.len() - 1
            })
        });
        &mut self.values[*index].1
    }

    fn iter(&self) -> impl Iterator<Item = (&'static str, &T)> {
        self.values.iter().map(|(name, value)| (*name, value))
    }
}

/// The position, occasion, part and broker name of the reports that must agree.
type ReportKey = (u64, Occasion, &'static str, Rc<str>);

/// The states that replicas have reported.
#[derive(Default)]
struct ReplicaStates {
    /// Every reported string. Most parts rarely change, so their reports share one allocation.
    strings: BTreeSet<Rc<str>>,
    /// The distinct values of each key. Only saved snapshots can have more than one.
    reports: BTreeMap<ReportKey, Vec<Reported>>,
    comparisons: u64,
    divergence: Option<String>,
}

struct Reported {
    value: Rc<str>,
    node: Rc<str>,
    at_seconds: f64,
}

impl ReplicaStates {
    fn intern(&mut self, string: &str) -> Rc<str> {
        self.strings.get(string).cloned().unwrap_or_else(|| {
            let shared = Rc::<str>::from(string);
            self.strings.insert(shared.clone());
            shared
        })
    }

    /// Compares `report` with the earlier reports of its key, or stores it if there are none.
    fn add(&mut self, report: &StateReport<'_>, node: &str, at_seconds: f64) {
        let StateReport { broker, position, occasion, part, value, .. } = *report;
        let is_loaded = occasion == Occasion::Loaded;
        let key = (
            position,
            if is_loaded { Occasion::Saved } else { occasion },
            part,
            self.intern(broker),
        );
        let known = self.reports.get(&key).map_or(&[][..], Vec::as_slice);
        let is_known = known.iter().any(|it| *it.value == *value);
        if let Some(other) = known.last().filter(|_| occasion != Occasion::Saved) {
            self.comparisons += 1;
            if !is_known && self.divergence.is_none() {
                self.divergence = Some(format!(
                    "the {part} of {broker} differ at log offset {position} ({occasion:x?}): {node} \
                     has `{}` at {at_seconds:.3} s, but {} had `{}` at {:.3} s",
                    excerpt(value, &other.value),
                    other.node,
                    excerpt(&other.value, value),
                    other.at_seconds
                ));
            }
        } else if !is_known && !is_loaded {
            let reported =
                Reported { value: self.intern(value), node: self.intern(node), at_seconds };
            self.reports.entry(key).or_default().push(reported);
        }
    }
}

/// Returns the characters of `value` around its first difference from `other`.
fn excerpt(value: &str, other: &str) -> String {
    const CONTEXT: usize = 160;
    let common = value.chars().zip(other.chars()).take_while(|(a, b)| a == b).count();
    value.chars().skip(common.saturating_sub(CONTEXT)).take(2 * CONTEXT).collect()
}

struct Site {
    rng: Rng,
    enabled: bool,
    count: ProbeCount,
}

/// The probability that a site is enabled for a seed, and that an enabled site fires when reached.
const ENABLE_CHANCE: f64 = 0.25;
const FIRE_CHANCE: f64 = 0.25;

impl Probes {
    pub(crate) fn new(root: Rng, control: Control) -> Rc<Self> {
        Rc::new(Self { root, control, state: RefCell::default() })
    }

    /// Enables or disables `buggify!` sites. They are initially disabled.
    pub fn set_buggify(&self, on: bool) {
        self.state.borrow_mut().buggify = on;
    }

    /// Keeps the `buggify!` site `name` disabled for the rest of the run.
    pub fn disable_site(&self, name: &'static str) {
        let mut state = self.state.borrow_mut();
        state.sites.get_or_insert_with(name, || self.draw_site(name)).enabled = false;
    }

    fn draw_site(&self, name: &str) -> Site {
        let rng = self.root.stream(&format!("buggify/{name}"));
        Site { enabled: rng.chance(ENABLE_CHANCE), rng, count: ProbeCount::default() }
    }

    /// Makes failed `always!` assertions continue instead of panicking. The caller must check
    /// [`Probes::failed_assertion`] at the end of the run.
    pub fn record_assertions(&self) {
        self.state.borrow_mut().records_assertions = true;
    }

    /// Returns the message of the first `always!` assertion that failed.
    pub fn failed_assertion(&self) -> Option<String> {
        self.state.borrow().failed_assertion.clone()
    }

    /// Describes the first difference between two states at the same log position. Faults beyond
    /// what the cluster tolerates can cause such a difference.
    pub fn divergence(&self) -> Option<String> {
        self.state.borrow().replicas.divergence.clone()
    }

    /// Excludes the states that contain `marker` from the comparison, because the caller injects it.
    pub fn expect_divergence(&self, marker: &'static str) {
        self.state.borrow_mut().injected = Some(marker);
    }

    /// Returns how many parts of a replica's state have been compared with an earlier report.
    pub fn state_comparisons(&self) -> u64 {
        self.state.borrow().replicas.comparisons
    }

    /// Returns the counts of the `sometimes!` probes reached so far, by name.
    pub fn goals(&self) -> BTreeMap<&'static str, ProbeCount> {
        self.state.borrow().goals.iter().map(|(name, count)| (name, *count)).collect()
    }

    /// Returns the counts of the `buggify!` sites reached so far, by name.
    pub fn sites(&self) -> BTreeMap<&'static str, ProbeCount> {
        self.state.borrow().sites.iter().map(|(name, site)| (name, site.count)).collect()
    }
}

impl Observer for Probes {
    fn sometimes(&self, name: &'static str, held: bool) {
        let mut state = self.state.borrow_mut();
        let count = state.goals.get_or_insert_with(name, ProbeCount::default);
        count.reached += 1;
        count.held += u64::from(held);
        if held {
            self.control.reach_probe(name);
        }
    }

    fn assertion_failed(&self, message: &str) -> bool {
        let mut state = self.state.borrow_mut();
        let at = self.control.elapsed().as_secs_f64();
        state.failed_assertion.get_or_insert_with(|| format!("at {at:.3} s: {message}"));
        state.records_assertions
    }

    fn budget_created(&self, name: &'static str, gauge: BudgetGauge) {
        self.control.register_budget(name, gauge);
    }

    fn enables_checks(&self) -> bool {
        true
    }

    fn replica_state(&self, report: &StateReport<'_>) {
        if self.state.borrow().injected.is_some_and(|marker| report.value.contains(marker)) {
            return;
        }
        let (node, at) = (self.control.here(), self.control.elapsed().as_secs_f64());
        if node.as_ref().is_some_and(|node| self.control.has_foreign_disk(node)) {
            return;
        }
        let name = node.as_ref().map_or("the world", |node| node.name());
        self.state.borrow_mut().replicas.add(report, name, at);
    }

    fn buggify(&self, name: &'static str) -> bool {
        let mut state = self.state.borrow_mut();
        let on = state.buggify;
        let site = state.sites.get_or_insert_with(name, || self.draw_site(name));
        let fires = on && site.enabled && site.rng.chance(FIRE_CHANCE);
        site.count.reached += 1;
        site.count.held += u64::from(fires);
        drop(state);
        if fires && self.control.trace().is_watched() {
            self.control.note_of(
                self.control.here().as_ref(),
                "buggify",
                [0, 0],
                format_args!("{name}"),
            );
        }
        fires
    }
}
