//! Builds HTTP responses with the security headers: pages, JSON, downloads and redirects.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use maud::Markup;
use serde::Serialize;

use crate::error::Error;
use crate::rewrite::{prefix_urls, reveal_bidi_controls};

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

/// An HTTP response with a fully buffered body.
pub(crate) type HttpResponse = Response<Full<Bytes>>;

/// Builds an HTML response whose links are below `prefix`. Caching is disabled because pages become
/// stale quickly and may be specific to one user.
pub(crate) fn html(prefix: &str, status: StatusCode, page: Markup) -> HttpResponse {
    let page = reveal_bidi_controls(prefix_urls(page.into_string(), prefix));
    uncached(status, "text/html; charset=utf-8", page)
}

/// Builds a JSON response.
pub(crate) fn json(status: StatusCode, value: &impl Serialize) -> HttpResponse {
    let mut body = serde_json::to_vec(value).expect("results have only string keys");
    body.push(b'\n');
    uncached(status, "application/json", body)
}

/// Builds the JSON response for a failed request.
pub(crate) fn json_error(error: &Error) -> HttpResponse {
    let suggestions: Vec<&String> = error.suggestions.iter().map(|(name, _)| name).collect();
    let body = serde_json::json!({
        "error": error.message, "hint": error.hint, "suggestions": suggestions, "missed": error.missed,
    });
    let mut response = json(error.status, &body);
    if error.status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"hotfire\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Builds a response that browsers save as a file and never display. Unsafe characters in `name`
/// are replaced.
pub(crate) fn download(name: &str, bytes: Bytes) -> HttpResponse {
    let mut response = uncached(StatusCode::OK, "application/octet-stream", bytes);
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_");
    let disposition = HeaderValue::from_str(&format!("attachment; filename=\"{name}\""));
    let disposition = disposition.expect("the name contains only safe characters");
    response.headers_mut().insert(header::CONTENT_DISPOSITION, disposition);
    response
}

fn uncached(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> HttpResponse {
    let mut response = file(content_type, body);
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

/// Builds a 303 redirect to the path `to` below `prefix`, or to the overview if `to` is not a valid
/// header value.
pub(crate) fn redirect(prefix: &str, to: &str) -> HttpResponse {
    let mut response = html(prefix, StatusCode::SEE_OTHER, Markup::default());
    let location = |to| HeaderValue::from_str(&format!("{prefix}{to}"));
    let location = location(to).or_else(|_| location("/")).expect("the prefix is validated");
    response.headers_mut().insert(header::LOCATION, location);
    response
}
