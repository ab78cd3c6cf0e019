//! The signals that request a graceful shutdown.

use std::future::pending;
use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// Listens for the shutdown signals: SIGTERM, SIGINT, and SIGHUP unless the process was started
/// with SIGHUP ignored, as by `nohup`.
///
/// After [`StopSignals::install`], these signals no longer kill the process. A signal that arrives
/// before any task waits for it is remembered. Clones observe the same signal.
#[derive(Clone, Debug)]
pub struct StopSignals(watch::Receiver<Vec<&'static str>>);

impl StopSignals {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// Returns an error if a handler cannot be installed.
    pub fn install() -> io::Result<Self> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut hangup = match is_ignored(libc::SIGHUP) {
            true => None,
            false => Some(signal(SignalKind::hangup())?),
        };
        let (sender, receiver) = watch::channel(Vec::new());
        tokio::spawn(async move {
            for _ in 0..2 {
                let name = tokio::select! {
                                biased;
                                _ = terminate.recv() => "SIGTERM",
                                _ = interrupt.recv() => "SIGINT",
                                () = next(&mut hangup) => "SIGHUP",
                () = sender.closed() => return,
                            };
                sender.send_modify(|names| names.push(name));
            }
            // Keep the handlers installed, so that a further signal cannot interrupt the shutdown.
            sender.closed().await;
        });
        Ok(Self(receiver))
    }

    /// Waits for a shutdown signal and returns its name.
    pub async fn requested(&self) -> &'static str {
        self.nth(0).await
    }

    /// Waits for a second shutdown signal and returns its name.
    pub async fn repeated(&self) -> &'static str {
        self.nth(1).await
    }

    async fn nth(&self, index: usize) -> &'static str {
        let mut receiver = self.0.clone();
        let name = receiver.wait_for(|names| names.len() > index).await.ok().map(|it| it[index]);
        match name {
            Some(name) => name,
            // This happens only when the tokio runtime shuts down.
            None => pending().await,
        }
    }
}

/// Waits for a shutdown signal and returns its name. After the first call, these signals no longer
/// kill the process. Earlier signals are not observed, so a server should install [`StopSignals`]
/// at startup instead.
///
/// # Errors
/// Returns an error if a handler cannot be installed.
pub async fn stop_requested() -> io::Result<&'static str> {
    Ok(StopSignals::install()?.requested().await)
}

async fn next(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => pending().await,
    }
}

/// Returns true if the process was started with this signal ignored.
fn is_ignored(signal: libc::c_int) -> bool {
    #[expect(unsafe_code, reason = "std has no wrapper for sigaction")]
    // SAFETY: a null new action changes nothing, and the old action is written to `now`, for which
    // all zeroes is a valid value.
    unsafe {
        let mut now: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &mut now) == 0
            && now.sa_sigaction == libc::SIG_IGN
    }
}
