//! Login sessions. The console has no accounts of its own: it signs each user's requests with that
//! user's ACL credentials, and the brokers authorize them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hotfire_client::{ClientConfig, Credentials};
use runtime::{Monotonic, Rng, Runtime};

use crate::cluster::Cluster;
use crate::response::Trouble;

/// The lifetime of a session, measured from login.
const LASTS: Duration = Duration::from_secs(12 * 3_600);
/// The maximum number of sessions. At the limit, a new login evicts the oldest session.
const SESSIONS_MAX: usize = 64;
/// The delay before a failed login is reported, which slows down brute-force attacks.
const WRONG_PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of concurrent login attempts.
const ATTEMPTS_MAX: usize = 4;

/// The session of a logged-in user.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) account: String,
    /// The cluster, accessed with this user's credentials.
    pub(crate) cluster: Arc<Cluster>,
    /// The CSRF token that this user's forms must include.
    pub(crate) token: String,
    since: Monotonic,
}

/// The active login sessions, keyed by the value of the session cookie.
pub(crate) struct Sessions {
    runtime: Runtime,
    rng: Rng,
    config: ClientConfig,
    all: Mutex<BTreeMap<String, Session>>,
    attempts: tokio::sync::Semaphore,
}

/// Generates a random 192-bit secret, encoded as hex.
pub(crate) fn secret(rng: &Rng) -> String {
    let mut bytes = [0; 24];
    rng.fill(&mut bytes);
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Sessions {
    pub(crate) fn new(runtime: &Runtime, config: ClientConfig) -> Self {
        Self {
            runtime: runtime.clone(),
            rng: runtime.rng.stream("console sessions"),
            config,
            all: Mutex::default(),
            attempts: tokio::sync::Semaphore::new(ATTEMPTS_MAX),
        }
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Session>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the session with this cookie value, unless it has expired.
    pub(crate) fn get(&self, secret: &str) -> Option<Session> {
        let now = self.runtime.clock.monotonic();
        self.all().get(secret).filter(|session| now.since(session.since) < LASTS).cloned()
    }

    /// Returns the session of the user who logged in most recently.
    pub(crate) fn newest(&self) -> Option<Session> {
        self.all().values().max_by_key(|session| session.since).cloned()
    }

    /// Verifies `credentials` with the brokers, creates a session and returns its cookie value.
    ///
    /// `anonymous` accesses the cluster without credentials. The login succeeds only if a broker
    /// accepts the credentials and also rejects anonymous requests, because a broker that serves
    /// anonymous requests has not verified the credentials.
    pub(crate) async fn begin(
        &self,
        credentials: Credentials,
        stranger: &Arc<Cluster>,
    ) -> Result<String, Trouble> {
        let Ok(_place) = self.attempts.try_acquire() else {
            return Err(Trouble::new(
                hyper::StatusCode::TOO_MANY_REQUESTS,
                "too many are logging in at this moment",
            )
            .remedy("try again in a second"));
        };
        let account = credentials.access_key.clone();
        let config = ClientConfig { credentials: Some(credentials), ..self.config.clone() };
        let cluster = Cluster::new(&self.runtime, config);
        let (known, strange) = (cluster.brokers().await, stranger.brokers().await);
        let checks = |address: &str| {
            strange.list.iter().any(|broker| broker.address == address && broker.is_denied)
        };
        let is_known =
            known.list.iter().any(|broker| broker.figures.is_ok() && checks(&broker.address));
        if !is_known {
            cluster.client.shutdown().await;
            if !known.list.iter().any(|broker| broker.is_denied) {
                return Err(Trouble::cluster("no broker answers that could check the account")
                    .remedy("look whether the brokers run, then try again"));
            }
            self.runtime.clock.sleep(WRONG_PAUSE).await;
            return Err(Trouble::new(
                hyper::StatusCode::FORBIDDEN,
                "the brokers know no such account, or its secret is another one",
            )
            .remedy("accessKey and secretKey stand in the brokers' plain_acl.yml"));
        }
        let (key, since) = (secret(&self.rng), self.runtime.clock.monotonic());
        let session = Session { account, cluster, token: secret(&self.rng), since };
        self.make_room();
        self.all().insert(key.clone(), session);
        Ok(key)
    }

    /// Removes a session and shuts down its client.
    pub(crate) fn end(&self, secret: &str) {
        let ended = self.all().remove(secret);
        if let Some(session) = ended {
            self.forget(session);
        }
    }

    fn make_room(&self) {
        let now = self.runtime.clock.monotonic();
        let mut ended = Vec::new();
        {
            let mut all = self.all();
            let over = |session: &Session| now.since(session.since) >= LASTS;
            let keys: Vec<String> =
                all.iter().filter(|(_, it)| over(it)).map(|(key, _)| key.clone()).collect();
            ended.extend(keys.iter().filter_map(|key| all.remove(key)));
            while all.len() >= SESSIONS_MAX {
                let oldest = all.iter().min_by_key(|(_, session)| session.since);
                let Some(key) = oldest.map(|(key, _)| key.clone()) else { break };
                ended.extend(all.remove(&key));
            }
        }
        ended.into_iter().for_each(|session| self.forget(session));
    }

    fn forget(&self, session: Session) {
        let ending = async move { session.cluster.client.shutdown().await };
        self.runtime.tasks.detach("console.logout", ending);
    }

    /// Removes all sessions and shuts down their clients.
    pub(crate) async fn shutdown(&self) {
        let all = std::mem::take(&mut *self.all());
        for session in all.into_values() {
            session.cluster.client.shutdown().await;
        }
    }
}
