//! Request handling: host and CSRF checks, login and access control, for pages and the JSON API.
//! Also contains the sampling loop for the charts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hotfire_client::{ClientConfig, Credentials};
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use runtime::{Clock, Monotonic, Runtime};

use crate::cluster::{Broker, Brokers, Cluster};
use crate::context::{Context, FlashMessages, read_only_notice};
use crate::error::{Error, Result};
use crate::fields::{Fields, link};
use crate::form::FormReader;
use crate::guard::{AllowedHosts, constant_time_eq};
use crate::history::{History, LAG_INTERVAL_FACTOR, LAG_INTERVAL_MAX, SAMPLE_INTERVAL};
use crate::locale::Locale;
use crate::preferences::{self, LANGUAGE_COOKIE, UTC_COOKIE, cookie};
use crate::response::{HttpResponse, file, html, json_error, redirect};
use crate::session::{Session, Sessions, random_secret};
use crate::view::layout;
use crate::{metrics, pages, proxy, routes};

/// The path prefix of the JSON API.
const API_PREFIX: &str = "/api/v1";
/// The attributes of the cookies that store a visitor's preferences for a year.
const PREFERENCE_ATTRIBUTES: &str = "Path=/; Max-Age=31536000; SameSite=Lax";

/// The state shared by all requests.
pub(crate) struct App {
    hosts: AllowedHosts,
    /// The cluster, accessed without credentials.
    anonymous: Arc<Cluster>,
    /// The cluster, accessed with the credentials from the console's configuration. It is used only
    /// for the charts and the metrics.
    configured: Option<Arc<Cluster>>,
    sessions: Sessions,
    forms: FormReader,
    /// True if the brokers required authentication when they last responded.
    requires_login: AtomicBool,
    /// True if the brokers have ever served an anonymous request.
    was_open: AtomicBool,
    /// The CSRF token for users who are not logged in.
    token: String,
    flash: Arc<FlashMessages>,
    history: Arc<History>,
    clock: Clock,
}

impl App {
    pub(crate) fn new(runtime: &Runtime, hosts: AllowedHosts, config: ClientConfig) -> Self {
        let rng = runtime.rng.stream("console");
        let anonymous_config = ClientConfig { credentials: None, ..config.clone() };
        let configured = config.credentials.is_some().then(|| Cluster::new(runtime, config));
        Self {
            hosts,
            anonymous: Cluster::new(runtime, anonymous_config.clone()),
            requires_login: AtomicBool::new(configured.is_some()),
            was_open: AtomicBool::new(false),
            configured,
            sessions: Sessions::new(runtime, anonymous_config),
            forms: FormReader::new(),
            token: random_secret(&rng),
            flash: Arc::new(FlashMessages::new(rng)),
            history: Arc::default(),
            clock: runtime.clock.clone(),
        }
    }

    /// Replaces the name servers of all clients, including those of the login sessions.
    pub(crate) fn set_namesrv(&self, namesrv: &[String]) {
        if self.sessions.namesrv() == namesrv {
            return;
        }
        self.sessions.set_namesrv(namesrv);
        for cluster in [&self.anonymous].into_iter().chain(&self.configured) {
            cluster.set_namesrv(namesrv);
        }
    }

    pub(crate) fn set_names(&self, names: Vec<String>) {
        *self.hosts.configured.lock() = names;
    }

    /// Shuts down all clients, including those of the login sessions.
    pub(crate) async fn shutdown(&self) {
        self.sessions.shutdown().await;
        for cluster in [&self.anonymous].into_iter().chain(&self.configured) {
            cluster.shutdown().await;
        }
    }

    /// Samples throughput and consumer lag for the charts until the future is dropped.
    pub(crate) async fn sample(&self) {
        let (mut groups_at, mut caches_at) = (self.clock.monotonic(), self.clock.monotonic());
        loop {
            let Some(cluster) = self.sampled_cluster().await else {
                self.clock.sleep(SAMPLE_INTERVAL).await;
                continue;
            };
            let brokers = cluster.brokers().await;
            self.history.record_throughput(self.clock.now_ms(), &brokers);
            if self.clock.monotonic() >= groups_at {
                let record = async {
                    let groups = cluster.groups().await;
                    self.history.record_lag(self.clock.now_ms(), &groups);
                };
                groups_at = self.run_and_schedule(record).await;
            }
            if self.clock.monotonic() >= caches_at {
                let record = async {
                    for (name, activity) in cluster.warm_caches().await {
                        self.history.record_topic(self.clock.now_ms(), &name, activity);
                    }
                };
                caches_at = self.run_and_schedule(record).await;
            }
            self.clock.sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Returns the cluster to sample, or `None` if no permitted account is available. Brokers log
    /// denials, so sampling is anonymous only after a broker has served an anonymous request.
    async fn sampled_cluster(&self) -> Option<Arc<Cluster>> {
        if self.configured.is_some() {
            return self.configured.clone();
        }
        if self.requires_login.load(Ordering::Relaxed) || self.requires_login().await {
            return Some(self.valid_session(&self.sessions.newest()?).await?.cluster);
        }
        self.was_open.load(Ordering::Relaxed).then(|| self.anonymous.clone())
    }

    /// Returns the cluster for `/metrics`, which never uses the account of a visitor.
    async fn monitored_cluster(&self) -> Option<&Arc<Cluster>> {
        if self.configured.is_some() {
            return self.configured.as_ref();
        }
        let requires_login =
            self.requires_login.load(Ordering::Relaxed) || self.requires_login().await;
        (!requires_login).then_some(&self.anonymous)
    }

    /// Runs `work` and returns the time for its next run, which is later if the work took longer.
    async fn run_and_schedule(&self, work: impl Future<Output = ()>) -> Monotonic {
        let begin = self.clock.monotonic();
        work.await;
        begin + (self.clock.monotonic().since(begin) * LAG_INTERVAL_FACTOR).min(LAG_INTERVAL_MAX)
    }

    /// Returns true if the brokers require authentication. Returns the last known value if no
    /// broker responds.
    async fn requires_login(&self) -> bool {
        let brokers: Arc<Brokers> = self.anonymous.brokers().await;
        if brokers.list.iter().any(Broker::is_denied) {
            self.requires_login.store(true, Ordering::Relaxed);
        } else if brokers.list.iter().any(|broker| broker.stats.is_ok()) {
            self.requires_login.store(false, Ordering::Relaxed);
            self.was_open.store(true, Ordering::Relaxed);
        }
        self.requires_login.load(Ordering::Relaxed)
    }

    /// Returns the name of the session cookie. It includes the port so that two consoles on one
    /// host do not share a cookie.
    fn cookie_name(&self) -> String {
        format!("hotfire-console-{}", self.hosts.local.port())
    }

    /// Handles one HTTP request. A failure becomes an error page, or a JSON error in the API.
    pub(crate) async fn handle(self: Arc<Self>, request: Request<Incoming>) -> HttpResponse {
        let (head, body) = request.into_parts();
        let mut context = self.context(&head);
        let checked = proxy::prefix(&head.headers).and_then(|prefix| {
            context.prefix = prefix;
            self.hosts.check(&head.headers)
        });
        let is_local = match checked {
            Ok(is_local) => is_local,
            Err(error) if context.is_api => return json_error(&error),
            // The full layout would reveal the name servers to another website.
            Err(error) => {
                let page = || layout::bare(&pages::error::page(&error), None);
                return html(&context.prefix, error.status, context.locale.scope(page));
            }
        };
        match self.respond(&mut context, &head, body, is_local).await {
            Ok(response) => response,
            Err(error) if context.is_api => json_error(&error),
            Err(error) => {
                let is_visitor =
                    context.account.is_none() && self.requires_login.load(Ordering::Relaxed);
                let page = || match is_visitor {
                    true => layout::bare(&pages::error::page(&error), Some(&context)),
                    false => layout::frame(&context, &pages::error::page(&error), None),
                };
                html(&context.prefix, error.status, context.locale.scope(page))
            }
        }
    }

    /// Returns the context of a request, with the permissions of an anonymous remote visitor.
    fn context(&self, head: &Parts) -> Context {
        let api_path = head.uri.path().strip_prefix(API_PREFIX).filter(|it| it.starts_with('/'));
        let is_api = api_path.is_some();
        Context {
            cluster: self.anonymous.clone(),
            history: self.history.clone(),
            flash: self.flash.clone(),
            path: api_path.unwrap_or(head.uri.path()).to_owned(),
            prefix: String::new(),
            fields: Fields::parse(head.uri.query().unwrap_or_default().as_bytes()),
            is_post: head.method == Method::POST,
            is_api,
            locale: if is_api { Locale::API } else { preferences::locale(&head.headers) },
            prefers_utc: preferences::prefers_utc(&head.headers),
            token: self.token.clone(),
            account: None,
            can_change: false,
            is_team_view: false,
            namesrv: self.sessions.namesrv().join(";"),
        }
    }

    async fn respond(
        &self,
        context: &mut Context,
        head: &Parts,
        body: Incoming,
        is_local: bool,
    ) -> Result<HttpResponse> {
        let (method, headers) = (&head.method, &head.headers);
        if ![Method::GET, Method::HEAD, Method::POST].contains(method) {
            let message = t!("HTTP method {method} is not supported", "不支持 HTTP 方法 {method}");
            return Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, message));
        }
        match head.uri.path() {
            "/style.css" => {
                return Ok(file("text/css; charset=utf-8", include_str!("assets/style.css")));
            }
            "/script.js" => {
                return Ok(file(
                    "text/javascript; charset=utf-8",
                    include_str!("assets/script.js"),
                ));
            }
            "/api/v1/openapi.json" => return Ok(file("application/json", routes::OPENAPI)),
            "/metrics" => return Ok(metrics::respond(self.monitored_cluster().await).await),
            "/preferences" => return save_preferences(context),
            _ => {}
        }
        let session = self.authenticate(headers, context.is_api).await?;
        context.can_change = is_local || session.is_some();
        if let Some(Session { cluster, token, account, .. }) = session {
            (context.cluster, context.token, context.account) = (cluster, token, Some(account));
        }
        if context.is_post {
            context.fields = self.read_submission(context, headers, body).await?;
        }
        let is_logged_in = context.account.is_some();
        match (context.is_post, head.uri.path()) {
            (true, "/login") => return Ok(self.log_in(context, headers).await),
            (false, "/login") if is_logged_in => return Ok(redirect(&context.prefix, "/")),
            (false, "/login") => return Ok(login_page(context, None)),
            (true, "/logout") => {
                self.sessions.log_out(cookie(headers, &self.cookie_name()).unwrap_or_default());
                return Ok(redirect(&context.prefix, "/"));
            }
            _ => {}
        }
        if !is_logged_in && self.requires_login().await {
            if context.is_api {
                return Err(unauthorized());
            }
            let then = head.uri.path_and_query().filter(|_| !context.is_post);
            return Ok(redirect(
                &context.prefix,
                &link("/login", &[("then", then.map_or("/", |it| it.as_str()))]),
            ));
        }
        if context.is_post && !context.can_change {
            return Err(Error::forbidden(read_only_notice()).hint(t!(
                "Enable ACL on the brokers and log in, or use a console on localhost.",
                "请在 Broker 上启用 ACL 后登录，或使用本机的控制台。"
            )));
        }
        if is_logged_in && !context.is_api {
            context.is_team_view = context.cluster.is_team_account().await;
        }
        routes::dispatch(context).await
    }

    /// Returns the session of a request. The JSON API also accepts HTTP Basic credentials.
    async fn authenticate(&self, headers: &HeaderMap, is_api: bool) -> Result<Option<Session>> {
        let key = match basic_credentials(headers).filter(|_| is_api) {
            Some(credentials) if self.requires_login().await => {
                match self.sessions.find_api_session(&credentials) {
                    Some(key) => key,
                    None => {
                        let key = self.sessions.log_in(credentials, &self.anonymous, true).await;
                        key.map_err(|error| if error.is_denied() { unauthorized() } else { error })?
                    }
                }
            }
            _ => cookie(headers, &self.cookie_name()).unwrap_or_default().to_owned(),
        };
        Ok(self.valid_session(&key).await)
    }

    /// Returns the session with this key, unless it has expired or the brokers reject its account.
    async fn valid_session(&self, key: &str) -> Option<Session> {
        let session = self.sessions.get(key)?;
        // End the session of a deleted account or a changed secret, because it has cached data.
        let brokers = session.cluster.brokers().await;
        if brokers.list.iter().any(Broker::is_denied)
            && brokers.list.iter().all(|it| it.stats.is_err())
        {
            self.sessions.log_out(key);
            return None;
        }
        Some(session)
    }

    /// Reads the body of a POST request, and rejects a request that another website could have sent.
    async fn read_submission(
        &self,
        context: &Context,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<Fields> {
        self.hosts.check_origin(headers)?;
        if context.is_api {
            let content_type = headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok());
            let media_type = content_type.and_then(|it| it.split(';').next()).unwrap_or_default();
            if !media_type.trim().eq_ignore_ascii_case("application/json") {
                let message = t!(
                    "the content type must be application/json; no changes were made",
                    "内容类型必须是 application/json，未做任何更改"
                );
                return Err(Error::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
            }
        }
        let fields = self.forms.read(body, context.is_api).await?;
        if !context.is_api && !constant_time_eq(fields.verbatim("token"), &context.token) {
            return Err(Error::forbidden(t!(
                "the form's CSRF token is invalid or has expired; no changes were made",
                "表单的 CSRF 令牌无效或已过期，未做任何更改"
            ))
            .hint(t!("Reload the page and submit the form again.", "请刷新页面后重新提交。")));
        }
        Ok(fields)
    }

    /// Handles the login form, and displays it again if the login fails.
    async fn log_in(&self, context: &Context, headers: &HeaderMap) -> HttpResponse {
        let fields = &context.fields;
        let attempt = async {
            let credentials = Credentials {
                access_key: fields.required("account")?.to_owned(),
                secret_key: fields.required("secret")?.to_owned(),
            };
            if !self.requires_login.load(Ordering::Relaxed) {
                // The cached list can be older than the first broker.
                self.anonymous.invalidate_brokers();
            }
            if !self.requires_login().await {
                return Ok(redirect(&context.prefix, "/"));
            }
            let key = self.sessions.log_in(credentials, &self.anonymous, false).await?;
            let mut response = redirect_within_console(context);
            let (name, prefix) = (self.cookie_name(), &context.prefix);
            let secure = if proxy::is_https(headers) { "; Secure" } else { "" };
            let cookie = format!("{name}={key}; Path={prefix}/; HttpOnly; SameSite=Strict{secure}");
            set_cookie(&mut response, &cookie);
            Ok(response)
        };
        attempt.await.unwrap_or_else(|error: Error| login_page(context, Some(&error)))
    }
}

fn login_page(context: &Context, error: Option<&Error>) -> HttpResponse {
    let page = || layout::bare(&pages::login::page(context, error), Some(context));
    html(
        &context.prefix,
        error.map_or(StatusCode::OK, |error| error.status),
        context.locale.scope(page),
    )
}

fn unauthorized() -> Error {
    let message =
        t!("a valid access key and secret key are required", "需要有效的 AccessKey 和 SecretKey");
    Error::new(StatusCode::UNAUTHORIZED, message)
        .hint(t!("Use HTTP Basic authentication.", "请使用 HTTP Basic 认证。"))
}

/// Returns the credentials in an `Authorization: Basic` header.
fn basic_credentials(headers: &HeaderMap) -> Option<Credentials> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (access_key, secret_key) =
        decoded.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some(Credentials { access_key: access_key.to_owned(), secret_key: secret_key.to_owned() })
}

/// Stores the selected language or time zone in cookies, and returns to the previous page.
fn save_preferences(context: &Context) -> Result<HttpResponse> {
    let fields = &context.fields;
    let mut response = redirect_within_console(context);
    if let Some(language) = fields.choice("language", &[("en", "en"), ("zh", "zh")])? {
        set_cookie(
            &mut response,
            &format!("{LANGUAGE_COOKIE}={language}; {PREFERENCE_ATTRIBUTES}"),
        );
    }
    if let Some(is_utc) = fields.flag("utc")? {
        set_cookie(&mut response, &format!("{UTC_COOKIE}={is_utc}; {PREFERENCE_ATTRIBUTES}"));
    }
    Ok(response)
}

/// Redirects to the path in the field `then`, or to the overview if that path could leave the
/// console. `//host` refers to another site, `..` and `%2e%2e` leave the prefix, and browsers treat
/// `\` as `/` and ignore tabs.
fn redirect_within_console(context: &Context) -> HttpResponse {
    let then = context.fields.verbatim("then");
    let path = then.split('?').next().unwrap_or_default();
    let is_local_path = path.starts_with('/')
        && !path.starts_with("//")
        && !path.contains(['\\', '.', '%'])
        && then.bytes().all(|byte| byte.is_ascii_graphic());
    redirect(&context.prefix, if is_local_path { then } else { "/" })
}

fn set_cookie(response: &mut HttpResponse, cookie: &str) {
    if let Ok(cookie) = HeaderValue::from_str(cookie) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}
