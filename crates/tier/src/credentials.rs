//! Reads `tierCredentialsFile`, which is the only source of credentials.

use std::sync::Arc;
use std::time::Duration;

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use runtime::sync::Mutex;
use runtime::{Clock, Disk, Monotonic};
use rusty_s3::Credentials;

use crate::error::ConfigError;

/// The minimum time between two reads of the file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum size of the file.
const FILE_LEN_MAX: usize = 64 << 10;
const KEYS: [&str; 3] = ["accessKey", "secretKey", "sessionToken"];

/// The credentials in a file that may be replaced at any time.
pub(crate) struct CredentialsFile {
    disk: Disk,
    clock: Clock,
    path: String,
    loaded: Mutex<Loaded>,
}

struct Loaded {
    credentials: Arc<Credentials>,
    read_at: Monotonic,
    /// True if the last read failed, which has been logged.
    has_failed: bool,
}

impl CredentialsFile {
    pub(crate) async fn open(disk: Disk, clock: Clock, path: String) -> Result<Self, ConfigError> {
        let credentials = Arc::new(read(&disk, &path).await?);
        let loaded = Loaded { credentials, read_at: clock.monotonic(), has_failed: false };
        Ok(Self { disk, clock, path, loaded: Mutex::new(loaded) })
    }

    /// Returns the current credentials, or the previous ones while the file is invalid.
    pub(crate) async fn current(&self) -> Arc<Credentials> {
        {
            let (mut loaded, now) = (self.loaded.lock(), self.clock.monotonic());
            if now.since(loaded.read_at) < RELOAD_INTERVAL {
                return loaded.credentials.clone();
            }
            loaded.read_at = now;
        }
        let result = read(&self.disk, &self.path).await;
        let mut loaded = self.loaded.lock();
        let had_failed = std::mem::replace(&mut loaded.has_failed, result.is_err());
        match result {
            Ok(credentials) => loaded.credentials = Arc::new(credentials),
            Err(_) if had_failed => {}
            Err(error) => {
                tracing::warn!(%error, "failed to reload the credentials; keeping the previous ones");
            }
        }
        loaded.credentials.clone()
    }
}

async fn read(disk: &Disk, path: &str) -> Result<Credentials, ConfigError> {
    let refuse = |cause: String| ConfigError::new("tierCredentialsFile", cause);
    let bytes = disk.read(path).await.map_err(|error| refuse(error.to_string()))?;
    parse(&bytes).map_err(|cause| refuse(format!("{path}: {cause}")))
}

/// Parses a properties file. An error never quotes the file, because any part may be a secret.
fn parse(bytes: &[u8]) -> Result<Credentials, String> {
    if bytes.len() > FILE_LEN_MAX {
        return Err(format!("the file is larger than {FILE_LEN_MAX} bytes"));
    }
    // A byte-order mark overrides this guess.
    let encoding = match bytes {
        [0, ..] => UTF_16BE,
        [_, 0, ..] => UTF_16LE,
        _ => UTF_8,
    };
    let text = encoding.decode(bytes).0.replace("\r\n", "\n");
    let mut values = [None; KEYS.len()];
    for (number, line) in (1..).zip(text.split(['\n', '\r']).map(str::trim)) {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let (key, value) = line.split_once(['=', ':']).unwrap_or_default();
        let index = KEYS.iter().position(|known| known.eq_ignore_ascii_case(key.trim()));
        let index = index.ok_or_else(|| {
            format!("line {number}: expected accessKey=…, secretKey=… or sessionToken=…")
        })?;
        let value = value.trim();
        if !value.bytes().all(|byte| byte.is_ascii_graphic()) || value.starts_with(['"', '\'']) {
            return Err(format!(
                "line {number}: write {} in ASCII, without quotes, spaces or a comment",
                KEYS[index]
            ));
        }
        values[index] = Some(value).filter(|value| !value.is_empty());
    }
    match values {
        [Some(key), Some(secret), None] => Ok(Credentials::new(key, secret)),
        [Some(key), Some(secret), Some(token)] => {
            Ok(Credentials::new_with_token(key, secret, token))
        }
        [None, ..] => Err("accessKey is missing".into()),
        [_, None, _] => Err("secretKey is missing".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_editors_save_them() {
        let text = "# 上\r\n ACCESSKEY = a \r\nsecretKey: b/+=\r\n\r\nsessionToken=c";
        let marked = format!("\u{feff}{text}");
        for bytes in [text, &marked].into_iter().flat_map(|text| {
            let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
            [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        }) {
            let read = parse(&bytes).unwrap();
            assert_eq!((read.key(), read.secret(), read.token()), ("a", "b/+=", Some("c")));
        }
    }

    #[test]
    fn errors_name_the_cause_but_no_secret() {
        for (text, expected) in [
            ("", "accessKey is missing"),
            ("accessKey=hidden\nsecretKey=", "secretKey is missing"),
            ("accessKey=a\nhidden", "line 2"),
            ("secretKey=\"hidden\"", "without quotes"),
            ("secretKey=hidden # old", "a comment"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
        }
    }
}
