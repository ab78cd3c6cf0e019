//! The node on which a migration runs.

use runtime::Rng;
use runtime::sync::{Either, race};
use sim::{Control, Node};
use store::{Store, StoreConfig, StoreHandles};

/// The result of a step, with the description of a violation as the error.
pub(super) type Step<T = ()> = Result<T, String>;

/// The node that receives the migrated store.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) control: Control,
    pub(super) node: Node,
    pub(super) config: StoreConfig,
    pub(super) rng: Rng,
}

impl Target {
    /// Runs `step` on the node.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        step: impl Future<Output = Step<T>> + Send + 'static,
    ) -> Step<T> {
        self.control.on(&self.node, step).await.ok_or("the node died")?
    }

    /// Runs `step` until it ends or has started `operations` disk operations. Then cuts the power and
    /// restarts the node. Returns the result of a step that has ended.
    pub(super) async fn run_until_power_failure<T: Send + 'static>(
        &self,
        operations: u64,
        step: impl Future<Output = Step<T>> + Send + 'static,
    ) -> Step<Option<T>> {
        let ended =
            race(self.run(step), self.control.disk_operations(&self.node, operations)).await;
        self.control.power_fail(&self.node);
        self.control.restart(&self.node);
        match ended {
            Either::Left(result) => result.map(Some),
            Either::Right(()) => Ok(None),
        }
    }

    /// Opens the store and waits for its recovery.
    pub(super) async fn open(&self) -> Step<Store> {
        let runtime::Runtime { disk, clock, tasks, .. } = self.control.runtime(&self.node);
        let store = Store::open(StoreHandles { disk, clock, tasks }, self.config.clone()).await;
        let store = store.map_err(failed("open the store"))?;
        store.caught_up().await.map_err(failed("recover the store"))?;
        Ok(store)
    }
}

/// Returns a function that describes an error of `action`.
pub(super) fn failed<E: std::fmt::Display>(action: &str) -> impl FnOnce(E) -> String {
    move |error| format!("failed to {action}: {error}")
}
