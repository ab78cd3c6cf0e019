//! The typed calls from the gRPC endpoint to its own broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker::BrokerConfig;
use futures_util::future::{join, join_all};
use grpc::proto::Code;
use namesrv::NamesrvConfig;
use runtime::sync::Mutex;
use runtime::{Boxed, Runtime, TaskBackend, Tasks};

use crate::deployment::{Deployment, run};
use crate::grpc::run_with_sdk;
use crate::scene::SECOND;
use crate::sdk::{Sdk, message};

/// The name of each spawned task, and whether the task is grouped.
type Spawned = Arc<Mutex<Vec<(&'static str, bool)>>>;

struct TaskRecorder {
    tasks: Tasks,
    spawned: Spawned,
}

impl TaskBackend for TaskRecorder {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.spawned.lock().push((name, false));
        self.tasks.detach(name, task);
    }

    fn spawn_grouped(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.spawned.lock().push((name, true));
        self.tasks.detach(name, task);
    }
}

/// Starts the first `count` replicas of a synchronous pair, and connects to the master.
async fn start_pair(cluster: &Deployment, count: usize) -> Sdk {
    cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
    for at in 0..count {
        let grpc_listen = Some(cluster.address(at, 8081));
        cluster.start(at, BrokerConfig { grpc_listen, ..cluster.replica(at) });
    }
    cluster.sleep(20).await;
    Sdk::connect(&cluster.control, &cluster.address(0, 8081), None).await
}

#[test]
fn calls_to_the_local_leader_run_in_one_grouped_task() {
    run(1, async |cluster| {
        let spawned = Spawned::default();
        let recorded = spawned.clone();
        cluster.control.wrap_runtimes(move |_, _, runtime| {
            let recorder = TaskRecorder { tasks: runtime.tasks.clone(), spawned: recorded.clone() };
            Runtime { tasks: Tasks::new(recorder), ..runtime }
        });
        let sdk = start_pair(&cluster, 2).await;
        sdk.send(message("first", |_| ())).await;
        assert!(std::mem::take(&mut *spawned.lock()).contains(&("grpc.connection", true)));
        for _ in 0..30 {
            assert_eq!(sdk.ack(&sdk.receive(1).await[0]).await, Code::OK);
            sdk.send(message("next", |_| ())).await;
        }
        // Registrations and queries for settings remain.
        let requests = spawned.lock().iter().filter(|(name, _)| *name == "request").count();
        assert!(requests < 15, "90 calls caused {requests} requests");
    });
}

#[test]
fn typed_sends_of_one_read_share_a_write_and_keep_their_order() {
    run_with_sdk(2, async |scene, sdk| {
        sdk.send(message("first", |_| ())).await;
        let writes = Arc::new(AtomicU64::new(0));
        let counter = writes.clone();
        scene.control.trace().watch(move |event| {
            if event.what == "write" && event.detail.to_string().contains("commitlog") {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        });
        scene.control.pause(&scene.broker);
        let send = async |number: u32| {
            scene.control.sleep(SECOND / 100 * number).await;
            sdk.send(message("next", |_| ())).await.offset
        };
        let resume = async {
            scene.control.sleep(SECOND).await;
            scene.control.resume(&scene.broker);
        };
        let (offsets, ()) = join(join_all((0..40).map(send)), resume).await;
        assert_eq!(offsets, Vec::from_iter(1..=40));
        let writes = writes.load(Ordering::Relaxed);
        assert!((1..10).contains(&writes), "{writes} writes");
    });
}

#[test]
fn typed_send_reports_a_missing_slave() {
    run(3, async |cluster| {
        let sdk = start_pair(&cluster, 1).await;
        for _ in 0..2 {
            assert_eq!(sdk.try_send(message("a", |_| ())).await, Code::HA_NOT_AVAILABLE);
        }
    });
}

#[test]
fn typed_calls_report_an_unknown_outcome_at_their_deadline() {
    run_with_sdk(4, async |scene, sdk| {
        sdk.send(message("a", |_| ())).await;
        let received = sdk.receive(1).await.remove(0);
        sim::fault::slow_disk::stall(&scene.control, &scene.broker);
        let codes = join(sdk.try_send(message("b", |_| ())), sdk.ack(&received)).await;
        assert_eq!(codes, (Code::INTERNAL_SERVER_ERROR, Code::INTERNAL_SERVER_ERROR));
        sim::fault::slow_disk::release(&scene.control, &scene.broker);
        assert_eq!(sdk.send(message("c", |_| ())).await.offset, 2);
    });
}
