//! A bucket on loopback that discards its objects, so that a broker exports the metrics of its tier.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;

use runtime::{Stream, Task};
use runtime_tokio::TokioRuntime;
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

const LISTING: &str =
    r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"></ListBucketResult>"#;

/// A server that responds to every request with an empty listing, until it is dropped.
pub(super) struct EmptyBucket {
    pub(super) address: SocketAddr,
    pub(super) credentials: NamedTempFile,
    task: Task,
}

impl EmptyBucket {
    pub(super) async fn start() -> io::Result<Self> {
        let mut credentials = NamedTempFile::new()?;
        credentials.write_all(b"accessKey=reference\nsecretKey=reference\n")?;
        let runtime = TokioRuntime::open(Path::new("."))?;
        let listener = runtime.net.listen("127.0.0.1:0").await?;
        let address = listener.local_addr();
        let task = runtime.tasks.spawn("reference.bucket", async move {
            while let Ok(stream) = listener.accept().await {
                // The broker repeats a failed request.
                let _ = respond(stream).await;
            }
        });
        Ok(Self { address, credentials, task })
    }
}

impl Drop for EmptyBucket {
    fn drop(&mut self) {
        self.task.cancel();
    }
}

async fn respond(stream: Stream) -> io::Result<()> {
    let (mut stream, mut line, mut body_len) = (BufReader::new(stream), String::new(), 0);
    while stream.read_line(&mut line).await? > "\r\n".len() {
        if let Some(len) = line.strip_prefix("content-length:") {
            body_len = len.trim().parse().map_err(io::Error::other)?;
        }
        line.clear();
    }
    stream.read_exact(&mut vec![0; body_len]).await?;
    let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}", LISTING.len());
    stream.write_all(format!("{head}\r\n\r\n{LISTING}").as_bytes()).await
}
