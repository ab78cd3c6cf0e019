//! Handler results (pages, redirects and errors) and their conversion to HTTP responses.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use maud::Markup;

/// The Content Security Policy. It allows only the console's own style sheet and script, and
/// forbids embedding pages in frames.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; \
                      img-src 'self' data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// The security headers of every response.
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    // This policy keeps the `Origin` header on the console's own forms, but sends no referrer to
    // other sites.
    (header::REFERRER_POLICY, "same-origin"),
];

/// The result of a successful request.
pub(crate) enum Reply {
    /// An HTML page.
    Page(Page),
    /// A redirect to this URL, which the browser follows with GET.
    Go(String),
}

/// The content of a page, without the shared layout.
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) body: Markup,
    /// True if the browser refreshes the page periodically while it is visible.
    pub(crate) is_live: bool,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, body: Markup) -> Self {
        Self { title: title.into(), body, is_live: false }
    }

    /// Enables periodic refresh for this page.
    pub(crate) fn live(self) -> Self {
        Self { is_live: true, ..self }
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Self::Page(page)
    }
}

/// A failed request: the HTTP status, the error message and an optional suggested fix.
#[derive(Debug)]
pub(crate) struct Trouble {
    pub(crate) status: StatusCode,
    pub(crate) what: String,
    pub(crate) remedy: Option<String>,
}

impl Trouble {
    pub(crate) fn new(status: StatusCode, what: impl Into<String>) -> Self {
        Self { status, what: what.into(), remedy: None }
    }

    /// Creates a 400 Bad Request error.
    pub(crate) fn request(what: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, what)
    }

    /// Creates a 404 Not Found error.
    pub(crate) fn missing(what: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, what)
    }

    /// Creates a 502 Bad Gateway error, for a failed request to the cluster.
    pub(crate) fn cluster(what: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, what)
    }

    pub(crate) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }
}

/// An HTTP response with a fully buffered body.
pub(crate) type Answer = Response<Full<Bytes>>;

/// Builds an HTML response. Caching is disabled because pages become stale quickly and may be
/// specific to one user.
pub(crate) fn html(status: StatusCode, page: Markup) -> Answer {
    let mut answer = file("text/html; charset=utf-8", page.into_string());
    *answer.status_mut() = status;
    answer.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

/// Builds a response with the given content type and the security headers.
pub(crate) fn file(kind: &'static str, text: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(Full::new(text.into()));
    let headers = answer.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    answer
}

/// Builds a 303 redirect to `to`, or to `/` if `to` is not a valid header value.
pub(crate) fn go(to: &str) -> Answer {
    let mut answer = html(StatusCode::SEE_OTHER, Markup::default());
    match HeaderValue::from_str(to) {
        Ok(to) => answer.headers_mut().insert(header::LOCATION, to),
        Err(_) => answer.headers_mut().insert(header::LOCATION, HeaderValue::from_static("/")),
    };
    answer
}
