//! Handler results (pages, redirects and errors) and their conversion to HTTP responses.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use maud::Markup;

/// The Content Security Policy. It allows only the console's own style sheet and script, and
/// forbids embedding pages in frames.
const CONTENT_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; \
                      img-src 'self' data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// The security headers of every response.
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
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
    Redirect(String),
}

/// The content of a page, without the shared layout.
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) body: Markup,
    /// True if the browser refreshes the page periodically while it is visible.
    pub(crate) auto_refresh: bool,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, body: Markup) -> Self {
        Self { title: title.into(), body, auto_refresh: false }
    }

    /// Enables periodic refresh for this page.
    pub(crate) fn with_auto_refresh(self) -> Self {
        Self { auto_refresh: true, ..self }
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Self::Page(page)
    }
}

/// A failed request: the HTTP status, the error message and an optional suggested fix.
#[derive(Debug)]
pub(crate) struct PageError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
}

impl PageError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), hint: None }
    }

    /// Creates a 400 Bad Request error.
    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates a 404 Not Found error.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// Creates a 502 Bad Gateway error, for a failed request to the cluster.
    pub(crate) fn bad_gateway(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, message)
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

/// An HTTP response with a fully buffered body.
pub(crate) type HttpResponse = Response<Full<Bytes>>;

/// Builds an HTML response. Caching is disabled because pages become stale quickly and may be
/// specific to one user.
pub(crate) fn html(status: StatusCode, page: Markup) -> HttpResponse {
    let mut response = file("text/html; charset=utf-8", page.into_string());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Builds a response with the given content type and the security headers.
pub(crate) fn file(content_type: &'static str, text: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(Full::new(text.into()));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Builds a 303 redirect to `to`, or to `/` if `to` is not a valid header value.
pub(crate) fn redirect(to: &str) -> HttpResponse {
    let mut response = html(StatusCode::SEE_OTHER, Markup::default());
    match HeaderValue::from_str(to) {
        Ok(to) => response.headers_mut().insert(header::LOCATION, to),
        Err(_) => response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("/")),
    };
    response
}
