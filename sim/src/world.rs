//! One simulated run: a seed, its nodes, and the executor that drives them.

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;

use madsim::Config;
use madsim::time::TimeHandle;

use crate::control::Control;
use crate::env::SimEnv;
use crate::incident::Incidents;
use crate::probe::Probes;
use crate::removal::Removals;
use crate::rng;
use crate::running::{describe_panic, panic_message};
use crate::timer::Timers;
use crate::trace::Trace;

/// A simulated world. It must stay on one thread, and a thread can run several worlds in sequence.
///
/// It dereferences to [`Control`], which has the operations on nodes.
pub struct World {
    seed: u64,
    madsim: madsim::runtime::Runtime,
    control: Control,
    probes: Rc<Probes>,
}

impl World {
    /// Creates a world without nodes and installs it as the probe observer of this thread.
    pub fn new(seed: u64) -> Self {
        let madsim = madsim::runtime::Runtime::with_seed_and_config(seed, Config::default());
        let time = madsim.block_on(async { TimeHandle::current() });
        let timers = Timers::new(time);
        let background = madsim.create_node().name("world").build();
        drop(background.spawn(timers.clone().drive()));
        let root = rng::root(seed);
        let (trace, incidents) = (Trace::default(), Incidents::default());
        let removals = Removals::default();
        let env = SimEnv {
            timers,
            trace,
            root: root.clone(),
            incidents,
            removals,
            journal: Default::default(),
            background,
        };
        let control = Control::new(env, madsim.handle().clone());
        let probes = Probes::new(root, control.clone());
        runtime::probe::install(Some(probes.clone()));
        Self { seed, madsim, control, probes }
    }

    /// Returns the world's seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns a control handle that can be moved into tasks.
    pub fn control(&self) -> Control {
        self.control.clone()
    }

    /// Returns the counts and settings of the product's probes.
    pub fn probes(&self) -> &Probes {
        &self.probes
    }

    /// Runs the simulation until `future` completes.
    ///
    /// # Panics
    /// Panics if `future` or any task panics, or if all tasks are blocked forever. The message
    /// includes the seed, the true time, and the node and task that panicked.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        match catch_unwind(AssertUnwindSafe(|| self.madsim.block_on(future))) {
            Ok(output) => output,
            Err(payload) => {
                let words = describe_panic(self.seed, self.control.elapsed(), &*payload);
                resume_unwind(Box::new(announce(words)))
            }
        }
    }
}

/// Prints `words` through the panic hook and returns them.
fn announce(words: String) -> String {
    let shown = catch_unwind(|| panic!("{words}"));
    shown.err().map_or(words, |payload| panic_message(&*payload).to_owned())
}

impl Deref for World {
    type Target = Control;

    fn deref(&self) -> &Control {
        &self.control
    }
}

impl Drop for World {
    fn drop(&mut self) {
        runtime::probe::install(None);
        if std::thread::panicking() {
            return;
        }
        // Kill all nodes and let the executor drop their tasks. Their wakers would otherwise leak
        // them, and one process can run thousands of worlds.
        let control = self.control.clone();
        let dropped = catch_unwind(AssertUnwindSafe(|| {
            for node in control.nodes() {
                control.power_fail(&node);
            }
            self.madsim.handle().kill(control.env().background.id());
            self.madsim.block_on(async {});
            control.env().timers.clear();
        }));
        if let Err(payload) = dropped {
            // This also unregisters the task, whose time the next world would otherwise read.
            announce(describe_panic(self.seed, self.control.elapsed(), &*payload));
        }
    }
}
