//! Configures TLS from RocketMQ's `tls.*` settings, and reloads the settings and certificates when
//! they change.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use runtime::Runtime;
use tls::{ClientAuth, ClientTls, Identity, Mode, ServerTls, Tls};

use crate::config::{ConfigError, Role, Settings};
use crate::failure::Failure;

/// The interval between checks for changed files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The sources from which the TLS settings are reloaded.
#[derive(Clone)]
struct ReloadSource {
    role: Role,
    /// The configuration file. The `--set` overrides in `set` take precedence.
    file: Option<PathBuf>,
    set: Vec<String>,
}

type TlsSettings = (ServerTls, Option<ClientTls>);

/// Creates a server's TLS context, and starts a task that reloads it when its files change.
pub(crate) fn start(
    runtime: &Runtime,
    settings: &Settings,
    args: &crate::config::ConfigArgs,
) -> Result<Tls, Failure> {
    let source =
        ReloadSource { role: settings.role(), file: args.file.clone(), set: args.set.clone() };
    let first = read(settings)?;
    let tls = Tls::new(&first.0, first.1.as_ref()).map_err(refused)?;
    let reloading = reload_on_change(tls.clone(), first, source, runtime.clock.clone());
    runtime.tasks.detach("tls.files", reloading);
    Ok(tls)
}

/// Returns `runtime` with TLS layered over its network. The `open` addresses accept plaintext in
/// every mode, because their clients are browsers and Prometheus.
pub(crate) fn over(tls: &Tls, runtime: Runtime, open: &[&Option<String>]) -> Runtime {
    let open = open.iter().filter_map(|address| (*address).clone());
    let net = tls.over(runtime.net.clone(), open.collect());
    Runtime { net, ..runtime }
}

/// Polls the files and applies changes. If the new settings are invalid, logs the error once and
/// keeps the previous settings.
async fn reload_on_change(
    tls: Tls,
    first: TlsSettings,
    source: ReloadSource,
    clock: runtime::Clock,
) {
    let (mut known, mut last_error) = (first, None);
    loop {
        clock.sleep(RELOAD_INTERVAL).await;
        let now = source.read();
        let renewed = match now {
            Ok(now) if now == known => continue,
            Ok(now) => match tls.renew(&now.0, now.1.as_ref()) {
                Ok(()) => {
                    tracing::info!(
                        "reloaded the TLS settings and certificates; they apply to new connections"
                    );
                    known = now;
                    Ok(())
                }
                Err(error) => Err(error.to_string()),
            },
            Err(error) => Err(error),
        };
        let now = renewed.err();
        if let Some(why) = now.as_ref().filter(|_| now != last_error) {
            tracing::warn!(why, "failed to reload the TLS settings; keeping the previous settings");
        }
        last_error = now;
    }
}

impl ReloadSource {
    fn read(&self) -> Result<TlsSettings, String> {
        let settings = crate::config::load(self.role, self.file.as_deref(), &self.set);
        settings.and_then(|settings| read(&settings)).map_err(|error| error.to_string())
    }
}

fn refused(error: tls::TlsError) -> Failure {
    Failure::from_error("failed to set up TLS", &error).remedy(
        "check tls.server.certPath, tls.server.keyPath and tls.server.keyPassword, or the \
         matching tls.client keys",
    )
}

/// Builds the server and client TLS settings, including the contents of the certificate and key
/// files.
fn read(settings: &Settings) -> Result<TlsSettings, ConfigError> {
    let more = more_settings(settings)?;
    let from = Source { settings, more: more.as_ref() };
    let mode = match settings.text("tls.server.mode").as_str() {
        "disabled" => Mode::Disabled,
        "enforcing" => Mode::Enforcing,
        _ => Mode::Permissive,
    };
    // RocketMQ enables test mode by default and then ignores any configured certificate. hotfire
    // uses test mode only if it is enabled explicitly or no certificate is configured.
    let is_test = from.is_set("tls.test.mode.enable") && from.flag("tls.test.mode.enable");
    let identity = if is_test { None } else { from.identity("tls.server")? };
    let client_auth = match from.text("tls.server.need.client.auth").as_str() {
        "require" => ClientAuth::Require,
        "optional" => ClientAuth::Optional,
        _ => ClientAuth::None,
    };
    let trusted = from.trusted("tls.server.authClient", "tls.server.trustCertPath")?;
    let server = ServerTls { mode, identity, client_auth, trusted };
    let is_explicit = ["tls.enable", "useTLS"].into_iter().any(|key| settings.is_set(key));
    let connects = settings.flag("tls.enable")
        || settings.flag("useTLS")
        || !is_explicit && mode == Mode::Enforcing;
    Ok((server, connects.then(|| client(&from)).transpose()?))
}

fn client(from: &Source<'_>) -> Result<ClientTls, ConfigError> {
    let trusted = from.trusted("tls.client.authServer", "tls.client.trustCertPath")?;
    Ok(ClientTls { identity: from.identity("tls.client")?, trusted })
}

/// Loads the file named by `tls.config.file`. Returns `None` if the key is unset and the default
/// file does not exist.
fn more_settings(settings: &Settings) -> Result<Option<Settings>, ConfigError> {
    let path = PathBuf::from(settings.text("tls.config.file"));
    if !settings.is_set("tls.config.file") && !path.exists() {
        return Ok(None);
    }
    Ok(Some(crate::config::load(settings.role(), Some(&path), &[])?))
}

/// The main settings, overlaid with the settings from `tls.config.file`.
struct Source<'a> {
    settings: &'a Settings,
    more: Option<&'a Settings>,
}

impl Source<'_> {
    fn of(&self, key: &str) -> &Settings {
        self.more.filter(|more| more.is_set(key)).unwrap_or(self.settings)
    }

    fn is_set(&self, key: &str) -> bool {
        self.of(key).is_set(key)
    }

    fn text(&self, key: &str) -> String {
        self.of(key).text(key)
    }

    fn flag(&self, key: &str) -> bool {
        self.of(key).flag(key)
    }

    /// Loads the certificate and private key configured under the key prefix `side`.
    fn identity(&self, side: &str) -> Result<Option<Identity>, ConfigError> {
        let key = |name: &str| format!("{side}.{name}");
        let (certificates, private) = (self.file(&key("certPath"))?, self.file(&key("keyPath"))?);
        match (certificates, private) {
            (None, None) => Ok(None),
            (Some(certificates), Some(private)) => {
                let password = self.text(&key("keyPassword"));
                Ok(Some(Identity { certificates, key: private, password }))
            }
            (given, _) => {
                let missing = if given.is_some() { "keyPath" } else { "certPath" };
                Err(self
                    .refuse(&key(missing), "a certificate and its private key must both be set"))
            }
        }
    }

    /// Loads the trusted CA certificates from the key `path`, if the key `checks` enables
    /// verification.
    fn trusted(&self, checks: &str, path: &str) -> Result<Option<String>, ConfigError> {
        if !self.flag(checks) {
            return Ok(None);
        }
        let found = self.file(path)?;
        let missing =
            || self.refuse(path, &format!("{checks}=true requires a CA certificate file"));
        found.ok_or_else(missing).map(Some)
    }

    fn file(&self, key: &str) -> Result<Option<String>, ConfigError> {
        let path = self.text(key);
        if path.is_empty() {
            return Ok(None);
        }
        let bytes = std::fs::read(&path)
            .map_err(|error| self.refuse(key, &format!("failed to read {path}: {error}")))?;
        // A byte-order mark selects the encoding. Lossy decoding is safe, because PEM files contain
        // non-ASCII characters only in comments.
        let (text, _, _) = encoding_rs::UTF_8.decode(&bytes);
        Ok(Some(text.into_owned()))
    }

    fn refuse(&self, key: &str, expected: &str) -> ConfigError {
        self.of(key).refuse(key, expected)
    }
}

/// The TLS settings of client commands, set by `--tls` or `--tls-config`.
static TOOLS: OnceLock<ClientTls> = OnceLock::new();

/// Enables TLS for all client commands in this process, using the `tls.client.*` settings in
/// `file`.
pub(crate) fn use_for_tools(file: Option<&Path>) -> Result<(), Failure> {
    let settings = crate::config::load(Role::Namesrv, file, &[])?;
    let _ = TOOLS.set(client(&Source { settings: &settings, more: None })?);
    Ok(())
}

/// Layers TLS over a client command's network, if TLS is enabled.
pub(crate) fn connect(runtime: &mut Runtime) -> Result<(), Failure> {
    let Some(client) = TOOLS.get() else { return Ok(()) };
    let no_server = ServerTls {
        mode: Mode::Disabled,
        identity: None,
        client_auth: ClientAuth::None,
        trusted: None,
    };
    let tls = Tls::new(&no_server, Some(client)).map_err(refused)?;
    runtime.net = tls.over(runtime.net.clone(), Vec::new());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(set: &[&str]) -> Result<TlsSettings, String> {
        let set: Vec<String> = set.iter().map(ToString::to_string).collect();
        let settings = crate::config::load(Role::Broker, None, &set).unwrap();
        read(&settings).map_err(|error| error.to_string())
    }

    #[test]
    fn enforcing_mode_enables_outbound_tls_by_default() {
        assert!(source(&[]).unwrap().1.is_none());
        assert!(source(&["tls.server.mode=enforcing"]).unwrap().1.is_some());
        assert!(source(&["tls.server.mode=ENFORCING", "tls.enable=false"]).unwrap().1.is_none());
        assert!(source(&["useTLS=true"]).unwrap().1.is_some());
    }

    #[test]
    fn missing_file_is_rejected_with_the_key_name() {
        let missing = source(&["tls.server.certPath=/nowhere/server.pem"]).unwrap_err();
        assert!(
            missing.contains("tls.server.certPath") && missing.contains("/nowhere"),
            "{missing}"
        );
        let trusting = source(&["tls.server.authClient=true"]).unwrap_err();
        assert!(trusting.contains("tls.server.trustCertPath"), "{trusting}");
    }

    #[test]
    fn tls_config_file_takes_precedence_and_accepts_utf_16() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        std::fs::write(path("key"), "key").unwrap();
        let mark = [
            &[0xFF, 0xFE][..],
            &"cert".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
        ];
        std::fs::write(path("cert"), mark.concat()).unwrap();
        let lines = format!(
            "tls.server.certPath={}\r\ntls.server.keyPath={}\r\n",
            path("cert"),
            path("key")
        );
        std::fs::write(path("tls.properties"), lines).unwrap();
        let set = format!("tls.config.file={}", path("tls.properties"));
        let identity = source(&[&set, "tls.server.certPath=/nowhere"]).unwrap().0.identity.unwrap();
        assert_eq!((identity.certificates.as_str(), identity.key.as_str()), ("cert", "key"));
        assert!(source(&[&set, "tls.test.mode.enable=true"]).unwrap().0.identity.is_none());
    }
}
