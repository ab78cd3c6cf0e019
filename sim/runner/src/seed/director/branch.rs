//! Prepares the branches of a plan without changing the history before their probes.

use sim_capsule::Strike;

use super::Director;
use crate::seed::servers::News;

impl Director {
    /// Counts the brokers' probes until the heal, and arms the faults that branch the run.
    ///
    /// It must not spawn a task or set a timer, because either would change the schedule.
    pub(super) fn arm_branches(&self, strikes: &[Strike]) {
        let brokers = self.servers.keys().filter(|node| self.broker_of(node).is_some());
        self.control.branches().count(brokers.cloned().collect(), self.healed.clone());
        for fault in strikes.iter().filter(|fault| fault.branch != 0) {
            let (news, strike) = (self.news.0.clone(), Box::new(fault.clone()));
            self.control.branches().arm(&fault.probe, fault.count, fault.branch, move |node| {
                // The receiver is gone when the run is over.
                let _ = news.send(News::AtProbe { node, strike });
            });
        }
    }
}
