//! The part of HTTP/1.1 that an S3 client uses. Unlike a real server's, its responses can be broken.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use runtime::Stream;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

/// A request with its path and query decoded.
pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    pub(super) query: BTreeMap<String, String>,
    /// The headers by lowercase name.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Bytes,
}

impl Request {
    /// Reads the next request of a connection.
    pub(super) async fn read(stream: &mut BufReader<Stream>) -> io::Result<Self> {
        let first = read_line(stream).await?;
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = read_line(stream).await?.split_once(':') {
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        let len = headers.get("content-length").and_then(|len| len.parse().ok());
        let mut body = vec![0; len.unwrap_or(0)];
        stream.read_exact(&mut body).await?;
        let mut words = first.split(' ');
        let (method, target) = words.next().zip(words.next()).ok_or(io::ErrorKind::InvalidData)?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query = pairs.map(|(name, value)| (decode(name), decode(value))).collect();
        Ok(Self {
            method: method.to_owned(),
            path: decode(path),
            query,
            headers,
            body: body.into(),
        })
    }

    /// Returns a query parameter, or an empty string.
    pub(super) fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }
}

async fn read_line(stream: &mut BufReader<Stream>) -> io::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    Ok(line.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?.to_owned())
}

/// Decodes percent escapes.
fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
        bytes.extend(u8::from_str_radix(digits, 16));
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Encodes a response.
pub(super) fn response(status: u16, body: &[u8]) -> Vec<u8> {
    let head = format!("HTTP/1.1 {status} S3\r\nContent-Length: {}\r\n\r\n", body.len());
    [head.as_bytes(), body].concat()
}

/// Encodes an S3 error.
pub(super) fn error(status: u16, code: &str) -> Vec<u8> {
    response(status, format!("<Error><Code>{code}</Code></Error>").as_bytes())
}
