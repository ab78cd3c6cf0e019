//! Runs urgent work, such as elections, on a thread with its own timers and socket events.
//!
//! tokio has no priorities, so on a worker a heartbeat waits for every ready client connection.
//! Urgent work pauses while all workers hang, because its heartbeats would hide that failure.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::{Arc, LazyLock};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use runtime::Boxed;
use runtime::sync::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinSet};

/// Urgent work pauses if no worker has polled its caller for this long. By then, a leader has lost
/// its replication connections, and must not be elected again.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(4);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

thread_local! {
    static IS_URGENT: Cell<bool> = const { Cell::new(false) };
}

static THREAD: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let started = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("hotfire-urgent")
        .on_thread_start(|| IS_URGENT.set(true))
        .enable_all()
        .build();
    if let Err(error) = &started {
        tracing::warn!("failed to start a thread: {error}; a high load may cause elections");
    }
    started.ok()
});

/// The evidence that the workers still run tasks.
struct Lease {
    renewed_at: Instant,
    paused: Option<Waker>,
}

impl Lease {
    fn renew(&mut self) {
        self.renewed_at = Instant::now();
        if let Some(waker) = self.paused.take() {
            waker.wake();
        }
    }

    /// Returns true if the lease has expired. The next renewal then wakes `waker`.
    fn must_pause(&mut self, timeout: Duration, waker: &Waker) -> bool {
        self.paused = (self.renewed_at.elapsed() >= timeout).then(|| waker.clone());
        self.paused.is_some()
    }
}

/// Returns true on the urgent thread.
pub(crate) fn is_current() -> bool {
    IS_URGENT.get()
}

/// Runs `work` on the urgent thread, and propagates its panic.
pub(crate) async fn run(mut work: Boxed<'static, ()>, hang_timeout: Duration) {
    let Some(thread) = THREAD.as_ref() else { return work.await };
    let lease = Arc::new(Mutex::new(Lease { renewed_at: Instant::now(), paused: None }));
    let observed = lease.clone();
    let guarded = poll_fn(move |context| {
        if observed.lock().must_pause(hang_timeout, context.waker()) {
            return Poll::Pending;
        }
        work.as_mut().poll(context)
    });
    // Dropping the set aborts the task, so the work ends with its node.
    let mut running = JoinSet::new();
    running.spawn_on(guarded, thread.handle());
    while !running.is_empty() {
        let joined = tokio::time::timeout(RENEWAL_INTERVAL, running.join_next()).await;
        if let Ok(Some(result)) = joined
            && let Err(Ok(panic)) = result.map_err(JoinError::try_into_panic)
        {
            std::panic::resume_unwind(panic);
        }
        lease.lock().renew();
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::sync::mpsc;

    use runtime::NetBackend;
    use runtime::sync::race;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::net::TcpNet;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Returns a runtime that polls its tasks and sockets only within `block_on`.
    fn workers() -> Runtime {
        Builder::new_current_thread().enable_all().build().unwrap()
    }

    #[test]
    fn urgent_sockets_and_timers_need_no_worker() {
        let workers = workers();
        let listener = workers.block_on(TcpNet.listen("127.0.0.1:0")).unwrap();
        let mut peer = std::net::TcpStream::connect(listener.local_addr()).unwrap();
        peer.set_read_timeout(Some(TIMEOUT / 3)).unwrap();
        let mut stream = workers.block_on(listener.accept()).unwrap();
        let (sender, has_polled) = mpsc::channel();
        let echo = async move {
            // tokio reads an accepted socket without an event until a read finds no data.
            race(stream.read_u8(), async {}).await;
            sender.send(()).unwrap();
            while let Ok(byte) = stream.read_u8().await {
                tokio::time::sleep(Duration::from_millis(1)).await;
                stream.write_u8(byte).await.unwrap();
            }
        };
        let mut running = Box::pin(run(Box::pin(echo), TIMEOUT));
        workers.block_on(race(&mut running, async {}));
        has_polled.recv_timeout(TIMEOUT).unwrap();
        peer.write_all(&[7]).unwrap();
        let mut received = [0];
        peer.read_exact(&mut received).unwrap();
        assert_eq!(received, [7]);
        drop(running);
        assert_eq!(peer.read(&mut received).unwrap(), 0);
    }

    #[test]
    fn urgent_work_pauses_while_the_workers_hang() {
        let hang_timeout = Duration::from_millis(100);
        let (sender, receiver) = mpsc::channel();
        let work = async move {
            tokio::time::sleep(3 * hang_timeout).await;
            sender.send(()).unwrap();
        };
        let workers = workers();
        let mut running = Box::pin(run(Box::pin(work), hang_timeout));
        workers.block_on(race(&mut running, async {}));
        assert!(receiver.recv_timeout(6 * hang_timeout).is_err());
        workers.block_on(running);
        assert_eq!(receiver.try_recv(), Ok(()));
    }
}
