//! Parses and validates the `tier*` settings.

use std::time::Duration;

use rusty_s3::UrlStyle;
use url::{Host, Url};

use crate::error::ConfigError;

/// The maximum length of the prefix, which leaves space for the rest of a 1,024-byte key.
const PREFIX_LEN_MAX: usize = 256;
/// The settings that are pointless without `tierUrl` and have no default.
const NEED_URL: [&str; 4] = ["tierEndpoint", "tierCredentialsFile", "tierCaFile", "tierLocalTime"];

/// The settings of the tier.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierConfig {
    /// `tierUrl` in its normal form, `s3://BUCKET` or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// The bucket's name.
    pub bucket: String,
    /// The prefix of all keys, without leading and trailing slashes. It may be empty.
    pub prefix: String,
    /// `tierEndpoint`: the `http` or `https` URL of the server.
    pub endpoint: String,
    /// `tierCredentialsFile`: the path of the credentials on the runtime's disk.
    pub credentials_file: String,
    /// `tierRegion`: the region in signatures.
    pub region: String,
    /// `tierVirtualHost`: whether the bucket's name is part of the host name instead of the path.
    pub virtual_host: bool,
    /// `tierCaFile`: the path of the trusted certificates, which an `https` endpoint requires.
    pub ca_file: Option<String>,
    /// `tierLocalTime`: how long the log stays on disk. `None` stands for `fileReservedTime`.
    pub local_time: Option<Duration>,
    /// `tierUploadInterval`: the maximum time between two backup uploads.
    pub upload_interval: Duration,
    /// `tierDeleteDelay`: the time before an unused object is deleted.
    pub delete_delay: Duration,
    /// `tierCacheBytes`: the size of the read cache.
    pub cache_bytes: u64,
    /// `tierReadBytesPerSecondMax`. 0 means unlimited.
    pub read_bytes_per_s_max: u64,
    /// `tierUploadBytesPerSecondMax`. 0 means unlimited.
    pub upload_bytes_per_s_max: u64,
}

impl TierConfig {
    /// Reads the settings from a broker's properties, in which the last value of a key takes effect
    /// and an empty value selects the default. Returns `None` if `tierUrl` is not set.
    ///
    /// # Errors
    /// Returns an error that names the invalid or missing setting.
    pub fn from_properties(properties: &[(String, String)]) -> Result<Option<Self>, ConfigError> {
        let text = |name: &str| {
            let value = properties.iter().rfind(|(key, _)| key == name).map(|(_, it)| it.trim());
            value.filter(|value| !value.is_empty())
        };
        let Some(url) = text("tierUrl") else {
            return match NEED_URL.into_iter().find(|name| text(name).is_some()) {
                Some(name) => Err(ConfigError::new(name, "requires tierUrl=s3://BUCKET/PREFIX")),
                None => Ok(None),
            };
        };
        let required = |name: &str, what: &str| {
            let cause = format!("requires {name}, {what}");
            text(name).map(str::to_owned).ok_or_else(|| ConfigError::new("tierUrl", cause))
        };
        let number = |name: &'static str| {
            let parsed = text(name).map(str::parse::<u64>).transpose();
            parsed.map_err(|_| ConfigError::new(name, "expected an integer of at least 0"))
        };
        let time = |name| number(name).map(|ms| ms.map(Duration::from_millis));
        let (bucket, prefix) = parse_url(url).map_err(|it| ConfigError::new("tierUrl", it))?;
        let config = Self {
            url: format!("s3://{bucket}/{prefix}").trim_end_matches('/').to_owned(),
            bucket,
            prefix,
            endpoint: required("tierEndpoint", "the URL of the S3 server; there is no default")?,
            credentials_file: required(
                "tierCredentialsFile",
                "a file with accessKey and secretKey; credentials are never read from the \
                 environment",
            )?,
            region: text("tierRegion").unwrap_or("us-east-1").to_owned(),
            virtual_host: text("tierVirtualHost").is_some_and(|it| it.eq_ignore_ascii_case("true")),
            ca_file: text("tierCaFile").map(str::to_owned),
            local_time: time("tierLocalTime")?,
            upload_interval: time("tierUploadInterval")?.unwrap_or(Duration::from_secs(10)),
            delete_delay: time("tierDeleteDelay")?.unwrap_or(Duration::from_secs(86_400)),
            cache_bytes: number("tierCacheBytes")?.unwrap_or(256 << 20),
            read_bytes_per_s_max: number("tierReadBytesPerSecondMax")?.unwrap_or(256 << 20),
            upload_bytes_per_s_max: number("tierUploadBytesPerSecondMax")?.unwrap_or(0),
        };
        if config.upload_interval.is_zero() {
            return Err(ConfigError::new("tierUploadInterval", "expected at least 1 ms"));
        }
        if !config.region.bytes().all(is_name_byte) {
            return Err(ConfigError::new("tierRegion", "expected a name such as us-east-1"));
        }
        config.signer()?;
        Ok(Some(config))
    }

    /// Returns true if the endpoint uses TLS.
    pub fn is_https(&self) -> bool {
        Url::parse(&self.endpoint).is_ok_and(|url| url.scheme() == "https")
    }

    /// Returns the `HOST:PORT` to which all requests go.
    ///
    /// # Errors
    /// Returns an error if the endpoint is invalid.
    pub fn address(&self) -> Result<String, ConfigError> {
        let url = self.signer()?.base_url().clone();
        let (host, port) = (url.host_str(), url.port_or_known_default());
        Ok(format!("{}:{}", host.unwrap_or_default(), port.unwrap_or_default()))
    }

    /// Returns the builder of this bucket's URLs.
    pub(crate) fn signer(&self) -> Result<rusty_s3::Bucket, ConfigError> {
        // The value is not repeated, because it may contain a password.
        let refuse = |cause: &str| {
            ConfigError::new("tierEndpoint", format!("{cause}; expected http[s]://HOST[:PORT]"))
        };
        let url = Url::parse(&self.endpoint).map_err(|error| refuse(&error.to_string()))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(refuse("the scheme is neither http nor https"));
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err(refuse("credentials belong in tierCredentialsFile"));
        }
        if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
            return Err(refuse("the bucket and the prefix belong in tierUrl"));
        }
        if self.virtual_host && !matches!(url.host(), Some(Host::Domain(_))) {
            return Err(ConfigError::new(
                "tierVirtualHost",
                "requires a host name in tierEndpoint",
            ));
        }
        let style = if self.virtual_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        rusty_s3::Bucket::new(url, style, self.bucket.clone(), self.region.clone())
            .map_err(|error| refuse(&error.to_string()))
    }
}

/// Returns true for the bytes that no S3 server escapes or normalizes.
pub(crate) fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.')
}

/// Returns the bucket and the prefix of an `s3://` URL.
fn parse_url(url: &str) -> Result<(String, String), String> {
    let rest = url.split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("s3"));
    let (_, rest) = rest.ok_or("expected s3://BUCKET/PREFIX")?;
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let is_name = |name: &str| name.bytes().all(is_name_byte) && !name.trim_matches('.').is_empty();
    if !is_name(bucket) || bucket.len() > 63 {
        return Err("expected a bucket name of 1 to 63 letters, digits, '-', '_' and '.'".into());
    }
    let prefix = prefix.trim_end_matches('/');
    if prefix.len() > PREFIX_LEN_MAX || !prefix.is_empty() && !prefix.split('/').all(is_name) {
        return Err(format!(
            "expected a prefix of at most {PREFIX_LEN_MAX} letters, digits, '-', '_' and '.', with \
             single slashes between its parts"
        ));
    }
    Ok((bucket.to_owned(), prefix.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "tierUrl=S3://b/p/q/ tierEndpoint=http://s3.test tierCredentialsFile=keys";

    fn parse(text: &str) -> Result<Option<TierConfig>, ConfigError> {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        TierConfig::from_properties(&Vec::from_iter(pairs.map(|(k, v)| (k.into(), v.into()))))
    }

    #[test]
    fn normalizes_the_url_and_derives_the_address() {
        let config = parse(VALID).unwrap().unwrap();
        assert_eq!((&*config.url, &*config.address().unwrap()), ("s3://b/p/q", "s3.test:80"));
        let more = "tierUrl=s3://b/ tierVirtualHost=true tierEndpoint=https://s3.test";
        let config = parse(&format!("{VALID} {more}")).unwrap().unwrap();
        assert_eq!((&*config.url, &*config.address().unwrap()), ("s3://b", "b.s3.test:443"));
        assert_eq!(parse("tierUrl= tierRegion=us-east-1"), Ok(None));
    }

    #[test]
    fn invalid_settings_are_named() {
        for (more, expected) in [
            ("tierUrl=", "tierEndpoint: requires tierUrl"),
            ("tierUrl=b/p", "expected s3://"),
            ("tierUrl=s3:///p", "bucket name"),
            ("tierUrl=s3://b/../p", "prefix"),
            ("tierUrl=s3://b/p//q", "prefix"),
            ("tierEndpoint=", "requires tierEndpoint"),
            ("tierCredentialsFile=", "requires tierCredentialsFile"),
            ("tierEndpoint=s3.test:9000", "scheme"),
            ("tierEndpoint=http://key:hidden@s3.test", "credentials belong"),
            ("tierEndpoint=http://s3.test/b", "belong in tierUrl"),
            ("tierEndpoint=http://127.0.0.1 tierVirtualHost=true", "tierVirtualHost"),
            ("tierRegion=a/b", "tierRegion"),
            ("tierLocalTime=1h", "tierLocalTime"),
            ("tierUploadInterval=0", "tierUploadInterval"),
        ] {
            let error = parse(&format!("{VALID} {more}")).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hidden"), "{more}: {error}");
        }
    }
}
