//! Observes the product's probes: counts `sometimes!` probes and decides when `buggify!` sites
//! fire.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use runtime::Rng;
use runtime::probe::Observer;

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
    goals: BTreeMap<&'static str, ProbeCount>,
    sites: BTreeMap<&'static str, Site>,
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

    /// Makes failed `always!` assertions continue instead of panicking. The caller must check
    /// [`Probes::failed_assertion`] at the end of the run.
    pub fn record_assertions(&self) {
        self.state.borrow_mut().records_assertions = true;
    }

    /// Returns the message of the first `always!` assertion that failed.
    pub fn failed_assertion(&self) -> Option<String> {
        self.state.borrow().failed_assertion.clone()
    }

    /// Returns the counts of the `sometimes!` probes reached so far, by name.
    pub fn goals(&self) -> BTreeMap<&'static str, ProbeCount> {
        self.state.borrow().goals.clone()
    }

    /// Returns the counts of the `buggify!` sites reached so far, by name.
    pub fn sites(&self) -> BTreeMap<&'static str, ProbeCount> {
        self.state.borrow().sites.iter().map(|(name, site)| (*name, site.count)).collect()
    }
}

impl Observer for Probes {
    fn sometimes(&self, name: &'static str, held: bool) {
        let mut state = self.state.borrow_mut();
        let count = state.goals.entry(name).or_default();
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

    fn buggify(&self, name: &'static str) -> bool {
        let mut state = self.state.borrow_mut();
        let on = state.buggify;
        let site = state.sites.entry(name).or_insert_with(|| {
            let rng = self.root.stream(&format!("buggify/{name}"));
            Site { enabled: rng.chance(ENABLE_CHANCE), rng, count: ProbeCount::default() }
        });
        let fires = on && site.enabled && site.rng.chance(FIRE_CHANCE);
        site.count.reached += 1;
        site.count.held += u64::from(fires);
        fires
    }
}
