//! Login sessions. The console has no accounts of its own: it signs each user's requests with that
//! user's ACL credentials, and the brokers authorize them.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use hotfire_client::{ClientConfig, Credentials};
use runtime::sync::Mutex;
use runtime::{Monotonic, Rng, Runtime};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::guard::constant_time_eq;

/// The lifetime of a session, measured from login.
const SESSION_TTL: Duration = Duration::from_secs(12 * 3_600);
/// The maximum number of sessions. At the limit, a new login evicts the oldest session.
const SESSIONS_MAX: usize = 64;
/// The delay before a failed login is reported, which slows down brute-force attacks.
const FAILED_LOGIN_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of concurrent login attempts.
const ATTEMPTS_MAX: usize = 4;
/// The time that a further login attempt waits for its turn. API clients often start with several
/// concurrent requests.
const ATTEMPT_WAIT_MAX: Duration = Duration::from_millis(500);

/// The session of a logged-in user.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) account: String,
    /// The cluster, accessed with this user's credentials.
    pub(crate) cluster: Arc<Cluster>,
    /// The CSRF token that this user's forms must include.
    pub(crate) token: String,
    /// The credentials of a session that the JSON API created, which later requests present again.
    api_credentials: Option<Credentials>,
    since: Monotonic,
}

/// The active login sessions, keyed by the value of the session cookie.
pub(crate) struct Sessions {
    runtime: Runtime,
    rng: Rng,
    /// The configuration of new clients. It is locked before `all`.
    config: Mutex<ClientConfig>,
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
            config: Mutex::new(config),
            all: Mutex::default(),
            attempts: tokio::sync::Semaphore::new(ATTEMPTS_MAX),
        }
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Session>> {
        self.all.lock()
    }

    pub(crate) fn namesrv(&self) -> Vec<String> {
        self.config.lock().namesrv.clone()
    }

    /// Replaces the name servers of the current and all later sessions.
    pub(crate) fn set_namesrv(&self, namesrv: &[String]) {
        let mut config = self.config.lock();
        config.namesrv = namesrv.to_vec();
        for session in self.all().values() {
            session.cluster.set_namesrv(namesrv);
        }
    }

    /// Returns the session with this cookie value, unless it has expired.
    pub(crate) fn get(&self, secret: &str) -> Option<Session> {
        let now = self.runtime.clock.monotonic();
        self.all().get(secret).filter(|session| now.since(session.since) < SESSION_TTL).cloned()
    }

    /// Returns the key of the JSON API's session for `credentials`, unless it has expired.
    pub(crate) fn find_api_session(&self, credentials: &Credentials) -> Option<String> {
        let now = self.runtime.clock.monotonic();
        let is_match = |session: &Session| {
            now.since(session.since) < SESSION_TTL
                && session.api_credentials.as_ref().is_some_and(|known| {
                    known.access_key == credentials.access_key
                        && constant_time_eq(&known.secret_key, &credentials.secret_key)
                })
        };
        self.all().iter().find(|(_, session)| is_match(session)).map(|(key, _)| key.clone())
    }

    /// Returns the key of the most recent session.
    pub(crate) fn newest(&self) -> Option<String> {
        self.all().iter().max_by_key(|(_, session)| session.since).map(|(key, _)| key.clone())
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
        is_api: bool,
    ) -> Result<String, Error> {
        let permit = self.runtime.clock.timeout(ATTEMPT_WAIT_MAX, self.attempts.acquire()).await;
        let Ok(Ok(_permit)) = permit else {
            return Err(Error::new(
                hyper::StatusCode::TOO_MANY_REQUESTS,
                t!("too many concurrent login attempts", "同时登录的请求过多"),
            )
            .hint(t!("Try again in a second.", "请稍后重试。")));
        };
        if is_api && let Some(key) = self.find_api_session(&credentials) {
            return Ok(key);
        }
        let account = credentials.access_key.clone();
        let api_credentials = is_api.then(|| credentials.clone());
        let config = ClientConfig { credentials: Some(credentials), ..self.config.lock().clone() };
        let initial_namesrv = config.namesrv.clone();
        let cluster = Cluster::new(&self.runtime, config);
        let (authenticated, unauthenticated) = tokio::join!(cluster.brokers(), anonymous.brokers());
        let enforces_acl = |address: &str| {
            unauthenticated
                .list
                .iter()
                .any(|broker| broker.address == address && broker.is_denied())
        };
        let is_verified = authenticated
            .list
            .iter()
            .any(|broker| broker.stats.is_ok() && enforces_acl(&broker.address));
        if !is_verified {
            cluster.shutdown().await;
            if !authenticated.list.iter().any(|broker| broker.is_denied()) {
                return Err(Error::bad_gateway(t!(
                    "failed to verify the credentials: no broker responded",
                    "无法验证凭据：没有 Broker 响应"
                ))
                .hint(t!(
                    "Check that the brokers are running, then try again.",
                    "请确认 Broker 正在运行，然后重试。"
                )));
            }
            self.runtime.clock.sleep(FAILED_LOGIN_DELAY).await;
            return Err(Error::new(
                hyper::StatusCode::FORBIDDEN,
                t!("invalid access key or secret key", "AccessKey 或 SecretKey 无效"),
            )
            .hint(t!(
                "Use an account from the brokers' ACL file.",
                "请使用 Broker 的 ACL 文件中的账号。"
            )));
        }
        let (key, since) = (random_secret(&self.rng), self.runtime.clock.monotonic());
        let token = random_secret(&self.rng);
        let session = Session { account, cluster, token, api_credentials, since };
        self.evict_sessions();
        let current = self.config.lock();
        if current.namesrv != initial_namesrv {
            session.cluster.set_namesrv(&current.namesrv);
        }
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
        let shutdown = async move { session.cluster.shutdown().await };
        self.runtime.tasks.detach("console.logout", shutdown);
    }

    /// Removes all sessions and shuts down their clients.
    pub(crate) async fn shutdown(&self) {
        let all = std::mem::take(&mut *self.all());
        for session in all.into_values() {
            session.cluster.shutdown().await;
        }
    }
}
