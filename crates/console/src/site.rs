//! Request handling: host and CSRF checks, login, access control and dispatch to the pages. Also
//! contains the sampling loop for the charts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hotfire_client::{ClientConfig, Credentials};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request, StatusCode};
use maud::html;
use runtime::{Clock, Runtime};

use crate::account::{Session, Sessions, secret};
use crate::cluster::{Brokers, Cluster};
use crate::fields::{Fields, link};
use crate::guard::{Names, check_origin, is_same};
use crate::history::{History, PART_FOR_GROUPS, PAUSE, PAUSE_OF_GROUPS_MAX};
use crate::layout;
use crate::pages;
use crate::response::{Answer, Reply, Trouble, file, go, html};
use crate::visit::{Notes, Visit};

/// The maximum size of a form body, in bytes.
const FORM_LEN_MAX: usize = 8 << 20;
/// The maximum number of bytes drained from an oversized form body.
const READ_LEN_MAX: usize = 64 << 20;
/// The notice for anonymous users who are limited to read-only access.
const FROM_ELSEWHERE: &str = "Read-only: without accounts (aclEnable), changes are made only at the \
                              console's own machine.";

/// The state shared by all requests.
pub(crate) struct Site {
    names: Names,
    /// The cluster, accessed without credentials.
    stranger: Arc<Cluster>,
    /// The cluster, accessed with the credentials from the console's configuration. It is used only
    /// for the charts.
    own: Option<Arc<Cluster>>,
    sessions: Sessions,
    /// True if the brokers required authentication when they last responded.
    wants_accounts: AtomicBool,
    /// The CSRF token for users who are not logged in.
    token: String,
    notes: Arc<Notes>,
    history: Arc<History>,
    namesrv: String,
    clock: Clock,
}

impl Site {
    pub(crate) fn new(runtime: &Runtime, names: Names, config: ClientConfig) -> Self {
        let rng = runtime.rng.stream("console");
        let strange = ClientConfig { credentials: None, ..config.clone() };
        let own = config.credentials.is_some().then(|| Cluster::new(runtime, config.clone()));
        Self {
            names,
            stranger: Cluster::new(runtime, strange.clone()),
            wants_accounts: AtomicBool::new(own.is_some()),
            own,
            sessions: Sessions::new(runtime, strange),
            token: secret(&rng),
            notes: Arc::new(Notes::new(rng)),
            history: Arc::default(),
            namesrv: config.namesrv.join(";"),
            clock: runtime.clock.clone(),
        }
    }

    /// Shuts down all clients, including those of the login sessions.
    pub(crate) async fn shutdown(&self) {
        self.sessions.shutdown().await;
        for cluster in [&self.stranger].into_iter().chain(&self.own) {
            cluster.client.shutdown().await;
        }
    }

    /// Samples throughput and consumer lag for the charts until the future is dropped.
    pub(crate) async fn watch(&self) {
        let mut groups_at = self.clock.monotonic();
        loop {
            let wants = self.wants_accounts().await;
            let cluster = match (&self.own, wants) {
                (Some(own), _) => own.clone(),
                (None, false) => self.stranger.clone(),
                (None, true) => {
                    let newest = self.sessions.newest();
                    newest.map_or_else(|| self.stranger.clone(), |session| session.cluster)
                }
            };
            let brokers = cluster.brokers().await;
            self.history.note_brokers(self.clock.now_ms(), &brokers);
            let begin = self.clock.monotonic();
            if begin >= groups_at {
                let groups = cluster.groups().await;
                self.history.note_groups(self.clock.now_ms(), &groups);
                // Warm the topic cache, so that the first page after an idle period loads quickly.
                cluster.topics().await;
                let took = self.clock.monotonic().since(begin);
                groups_at = begin + (took * PART_FOR_GROUPS).min(PAUSE_OF_GROUPS_MAX);
            }
            self.clock.sleep(PAUSE).await;
        }
    }

    /// Returns true if the brokers require authentication. Returns the last known value if no
    /// broker responds.
    async fn wants_accounts(&self) -> bool {
        let brokers: Arc<Brokers> = self.stranger.brokers().await;
        if brokers.list.iter().any(|broker| broker.is_denied) {
            self.wants_accounts.store(true, Ordering::Relaxed);
        } else if brokers.list.iter().any(|broker| broker.figures.is_ok()) {
            self.wants_accounts.store(false, Ordering::Relaxed);
        }
        self.wants_accounts.load(Ordering::Relaxed)
    }

    /// Returns the name of the session cookie. It includes the port so that two consoles on one
    /// host do not share a cookie.
    fn cookie(&self) -> String {
        format!("hotfire-console-{}", self.names.local.port())
    }

    /// Returns the value of the request's session cookie.
    fn key<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let name = self.cookie();
        let cookies = headers.get_all(header::COOKIE).into_iter().filter_map(|it| it.to_str().ok());
        let mut pairs = cookies.flat_map(|all| all.split(';')).filter_map(|it| it.split_once('='));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    }

    /// Handles one HTTP request, rendering any failure as an error page.
    pub(crate) async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Answer {
        match self.reply(request).await {
            Ok(answer) => answer,
            Err(trouble) => html(trouble.status, layout::trouble(&trouble)),
        }
    }

    async fn reply(&self, request: Request<Incoming>) -> Result<Answer, Trouble> {
        let (head, body) = request.into_parts();
        let is_here = self.names.check(&head.headers)?;
        let path = head.uri.path().to_owned();
        let is_post = match head.method {
            Method::GET | Method::HEAD => false,
            Method::POST => true,
            _ => {
                let what = format!("{} is nothing that this console does", head.method);
                return Err(Trouble::new(StatusCode::METHOD_NOT_ALLOWED, what));
            }
        };
        match path.as_str() {
            "/style.css" => return Ok(file("text/css; charset=utf-8", include_str!("style.css"))),
            "/script.js" => {
                return Ok(file("text/javascript; charset=utf-8", include_str!("script.js")));
            }
            _ => {}
        }
        let key = self.key(&head.headers);
        let session = key.and_then(|key| self.sessions.get(key));
        let token = session.as_ref().map_or(&self.token, |session| &session.token);
        let fields = if is_post {
            check_origin(&head.headers)?;
            let fields = form(body).await?;
            if !is_same(fields.verbatim("token"), token) {
                return Err(Trouble::new(
                    StatusCode::FORBIDDEN,
                    "this form is not of this console, or older than its last start; nothing was done",
                )
                .remedy("open the page again and send it from there"));
            }
            fields
        } else {
            Fields::read(head.uri.query().unwrap_or_default().as_bytes())
        };
        match (is_post, path.as_str()) {
            (true, "/login") => return self.login(&fields).await,
            (false, "/login") if session.is_some() => return Ok(go("/")),
            (false, "/login") => return Ok(html(StatusCode::OK, self.login_page(&fields))),
            (true, "/logout") => {
                key.into_iter().for_each(|key| self.sessions.end(key));
                return Ok(go("/"));
            }
            _ => {}
        }
        if session.is_none() && self.wants_accounts().await {
            let then = head.uri.path_and_query().map_or("/", |then| then.as_str());
            return Ok(go(&link("/login", &[("then", if is_post { "/" } else { then })])));
        }
        let read_only = (session.is_none() && !is_here).then_some(FROM_ELSEWHERE);
        if let Some(reason) = read_only.filter(|_| is_post) {
            return Err(Trouble::new(StatusCode::FORBIDDEN, reason)
                .remedy("switch accounts on and log in, or use the console at its own machine"));
        }
        let visit = self.visit(path, fields, session, read_only);
        match pages::reply(&visit, is_post).await? {
            Reply::Page(page) => Ok(html(StatusCode::OK, layout::frame(&visit, &page))),
            Reply::Go(to) => Ok(go(&to)),
        }
    }

    fn visit(
        &self,
        path: String,
        fields: Fields,
        session: Option<Session>,
        read_only: Option<&'static str>,
    ) -> Visit {
        let (cluster, token, account) = match session {
            Some(session) => (session.cluster, session.token, Some(session.account)),
            None => (self.stranger.clone(), self.token.clone(), None),
        };
        Visit {
            cluster,
            history: self.history.clone(),
            notes: self.notes.clone(),
            path,
            fields,
            token,
            account,
            read_only,
            namesrv: self.namesrv.clone(),
        }
    }

    fn login_page(&self, fields: &Fields) -> maud::Markup {
        layout::bare(
            "Log in",
            html! {
                p { "The brokers ask who you are. Use an account of their " code { "plain_acl.yml" }
                    ": you see and do here what it may." }
                form .stack method="post" action="/login" {
                    input type="hidden" name="token" value=(self.token);
                    input type="hidden" name="then" value=(fields.verbatim("then"));
                    label { "Account (accessKey)" input name="account" required autofocus autocomplete="username"; }
                    label { "Secret (secretKey)"
                        input type="password" name="secret" required autocomplete="current-password"; }
                    button { "Log in" }
                }
                p .quiet { "Over http:// others on the way can read the secret. From another machine, come through \
                        an SSH tunnel or a proxy with TLS." }
            },
        )
    }

    async fn login(&self, fields: &Fields) -> Result<Answer, Trouble> {
        let credentials = Credentials {
            access_key: fields.need("account", "the account")?.to_owned(),
            secret_key: fields.need("secret", "the secret")?.to_owned(),
        };
        if !self.wants_accounts().await {
            return Ok(go("/"));
        }
        let key = self.sessions.begin(credentials, &self.stranger).await?;
        // Redirect only within the console: `//host` refers to another site, and browsers treat `\`
        // as `/`.
        let then = fields.verbatim("then");
        let is_ours = then.starts_with('/') && !then[1..].starts_with(['/', '\\']);
        let mut answer = go(if is_ours { then } else { "/" });
        let cookie = format!("{}={key}; Path=/; HttpOnly; SameSite=Strict", self.cookie());
        if let Ok(cookie) = HeaderValue::from_str(&cookie) {
            answer.headers_mut().insert(header::SET_COOKIE, cookie);
        }
        Ok(answer)
    }
}

/// Reads and parses a form body. An oversized body is drained, up to `DRAIN_LEN_MAX`, so that the
/// client receives an error response instead of a connection reset.
async fn form(mut body: Incoming) -> Result<Fields, Trouble> {
    let (mut form, mut sent) = (Vec::new(), 0);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| {
            Trouble::request("the form did not arrive whole").remedy("send it again")
        })?;
        let Ok(data) = frame.into_data() else { continue };
        sent += data.len();
        if sent <= FORM_LEN_MAX {
            form.extend_from_slice(&data);
        } else if sent > READ_LEN_MAX {
            break;
        }
    }
    if sent > FORM_LEN_MAX {
        let what = format!("the form is longer than {FORM_LEN_MAX} bytes");
        return Err(Trouble::new(StatusCode::PAYLOAD_TOO_LARGE, what)
            .remedy("send large messages with `hotfire produce`"));
    }
    Ok(Fields::read(&form))
}
