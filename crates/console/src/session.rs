//! Login sessions. The console has no accounts of its own: it signs each user's requests with that
//! user's ACL credentials, and the brokers authorize them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hotfire_client::{ClientConfig, Credentials};
use runtime::{Monotonic, Rng, Runtime};

use crate::cluster::Cluster;
use crate::response::PageError;

/// The lifetime of a session, measured from login.
const SESSION_TTL: Duration = Duration::from_secs(12 * 3_600);
/// The maximum number of sessions. At the limit, a new login evicts the oldest session.
const SESSIONS_MAX: usize = 64;
/// The delay before a failed login is reported, which slows down brute-force attacks.
const FAILED_LOGIN_DELAY: Duration = Duration::from_secs(1);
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
pub(crate) fn random_secret(rng: &Rng) -> String {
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
        self.all().get(secret).filter(|session| now.since(session.since) < SESSION_TTL).cloned()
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
    pub(crate) async fn log_in(
        &self,
        credentials: Credentials,
        anonymous: &Arc<Cluster>,
    ) -> Result<String, PageError> {
        let Ok(_permit) = self.attempts.try_acquire() else {
            return Err(PageError::new(
                hyper::StatusCode::TOO_MANY_REQUESTS,
                "too many concurrent login attempts",
            )
            .hint("try again in a second"));
        };
        let account = credentials.access_key.clone();
        let config = ClientConfig { credentials: Some(credentials), ..self.config.clone() };
        let cluster = Cluster::new(&self.runtime, config);
        let (authenticated, unauthenticated) = (cluster.brokers().await, anonymous.brokers().await);
        let enforces_acl = |address: &str| {
            unauthenticated.list.iter().any(|broker| broker.address == address && broker.is_denied)
        };
        let is_verified = authenticated
            .list
            .iter()
            .any(|broker| broker.stats.is_ok() && enforces_acl(&broker.address));
        if !is_verified {
            cluster.client.shutdown().await;
            if !authenticated.list.iter().any(|broker| broker.is_denied) {
                return Err(PageError::bad_gateway(
                    "failed to verify the credentials: no broker responded",
                )
                .hint("check that the brokers are running, then try again"));
            }
            self.runtime.clock.sleep(FAILED_LOGIN_DELAY).await;
            return Err(PageError::new(
                hyper::StatusCode::FORBIDDEN,
                "invalid access key or secret key",
            )
            .hint("use an accessKey and secretKey from the brokers' plain_acl.yml"));
        }
        let (key, since) = (random_secret(&self.rng), self.runtime.clock.monotonic());
        let session = Session { account, cluster, token: random_secret(&self.rng), since };
        self.evict_sessions();
        self.all().insert(key.clone(), session);
        Ok(key)
    }

    /// Removes a session and shuts down its client.
    pub(crate) fn log_out(&self, secret: &str) {
        let ended = self.all().remove(secret);
        if let Some(session) = ended {
            self.shut_down_client(session);
        }
    }

    fn evict_sessions(&self) {
        let now = self.runtime.clock.monotonic();
        let mut ended = Vec::new();
        {
            let mut all = self.all();
            let is_expired = |session: &Session| now.since(session.since) >= SESSION_TTL;
            let keys: Vec<String> =
                all.iter().filter(|(_, it)| is_expired(it)).map(|(key, _)| key.clone()).collect();
            ended.extend(keys.iter().filter_map(|key| all.remove(key)));
            while all.len() >= SESSIONS_MAX {
                let oldest = all.iter().min_by_key(|(_, session)| session.since);
                let Some(key) = oldest.map(|(key, _)| key.clone()) else { break };
                ended.extend(all.remove(&key));
            }
        }
        ended.into_iter().for_each(|session| self.shut_down_client(session));
    }

    fn shut_down_client(&self, session: Session) {
        let shutdown = async move { session.cluster.client.shutdown().await };
        self.runtime.tasks.detach("console.logout", shutdown);
    }

    /// Removes all sessions and shuts down their clients.
    pub(crate) async fn shutdown(&self) {
        let all = std::mem::take(&mut *self.all());
        for session in all.into_values() {
            session.cluster.client.shutdown().await;
        }
    }
}
