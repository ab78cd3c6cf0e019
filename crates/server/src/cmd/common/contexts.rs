//! Named contexts, which store the name servers, TLS settings and account of a cluster.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::OnceLock;

use hotfire_client::Credentials;
use serde::{Deserialize, Serialize};

use super::text_file;
use crate::config::address::Address;
use crate::failure::Failure;
use crate::node::tls;

/// The maximum size of the contexts file, in bytes.
const FILE_SIZE_MAX: u64 = 1 << 20;

/// The context of this process.
static SELECTED: OnceLock<Context> = OnceLock::new();

/// The connection settings of one cluster.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Context {
    pub(crate) namesrv: String,
    #[serde(default)]
    pub(crate) tls: bool,
    pub(crate) tls_config: Option<PathBuf>,
    pub(crate) access_key: Option<String>,
    pub(crate) secret_key: Option<String>,
}

impl Context {
    /// Returns the account, if the context has one.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        Some(Credentials {
            access_key: self.access_key.clone()?,
            secret_key: self.secret_key.clone()?,
        })
    }

    /// Returns the hosts of the name servers.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = String> {
        self.namesrv.split(';').filter_map(host_of)
    }
}

fn host_of(address: &str) -> Option<String> {
    Some(Address::parse(address.trim()).ok()?.host.to_ascii_lowercase())
}

/// The contents of the contexts file.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Contexts {
    pub(crate) current: Option<String>,
    pub(crate) contexts: BTreeMap<String, Context>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn path() -> Option<PathBuf> {
    let home = || Some(std::env::home_dir()?.join(".config"));
    Some(
        variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home)?.join("hotfire/contexts.json"),
    )
}

impl Contexts {
    /// Reads the file. A missing file has no contexts.
    pub(crate) fn load() -> Result<Self, Failure> {
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Self::default()) };
        serde_json::from_str(&text_file::read(&path, FILE_SIZE_MAX)?).map_err(|error| {
            // The parser's message can quote a secret key.
            Failure::new(format!("failed to read {}", path.display()))
                .because(format!("line {}, column {} is invalid", error.line(), error.column()))
                .remedy("correct or delete the file")
                .usage_error()
        })
    }

    /// Replaces the file atomically. Only its owner can read the new file.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let path = path().ok_or_else(|| {
            Failure::new("failed to find the home directory").remedy("set XDG_CONFIG_HOME")
        })?;
        let write = || -> io::Result<()> {
            let directory = path.with_file_name("");
            std::fs::create_dir_all(&directory)?;
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            writeln!(file, "{}", serde_json::to_string_pretty(self)?)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            Ok(())
        };
        write().map_err(|error| {
            Failure::from_error(format!("failed to write {}", path.display()), &error)
        })
    }

    /// Returns the context called `name`.
    pub(crate) fn get(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            Failure::new(format!("context {name} not found"))
                .remedy("list the contexts with `hotfire context list`")
                .usage_error()
        })
    }
}

/// The options that select the cluster of a client command.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ConnectionOptions {
    pub(crate) namesrv: Option<String>,
    /// The address of a command that connects to a broker without a name server.
    pub(crate) endpoint: Option<String>,
    pub(crate) context: Option<String>,
    pub(crate) tls: bool,
    pub(crate) tls_config: Option<PathBuf>,
}

impl ConnectionOptions {
    /// Applies the context and the TLS settings to all clients of this process. Returns the name of
    /// the context, if any.
    pub(crate) fn apply(&self) -> Result<Option<String>, Failure> {
        // A context's account must not sign requests to another cluster unless the user requests it.
        let mut name = match (&self.context, &self.namesrv, variable("HOTFIRE_CONTEXT")) {
            (Some(name), ..) => Some(name.clone()),
            (None, None, Some(name)) => Some(name),
            (None, None, None) if variable("NAMESRV_ADDR").is_none() => Contexts::load()?.current,
            _ => None,
        };
        if let Some(candidate) = &name {
            let context = Contexts::load()?.get(candidate)?.clone();
            let is_member =
                |endpoint: &str| context.hosts().any(|host| Some(host) == host_of(endpoint));
            if self.context.is_some() || self.endpoint.as_deref().is_none_or(is_member) {
                let _ = SELECTED.set(context);
            } else {
                name = None;
            }
        }
        let file = self.tls_config.as_deref().or_else(|| selected()?.tls_config.as_deref());
        if self.tls || file.is_some() || selected().is_some_and(|context| context.tls) {
            tls::use_for_tools(file)?;
        }
        Ok(name)
    }
}

/// Returns true if a client command without options may use another address than the default.
pub(crate) fn has_implicit_cluster() -> bool {
    let has_variable =
        ["HOTFIRE_CONTEXT", "NAMESRV_ADDR"].map(variable).iter().any(Option::is_some);
    has_variable || !Contexts::load().is_ok_and(|contexts| contexts.current.is_none())
}

/// Returns the name of a context with TLS and exactly these name servers, if this process uses no
/// context. Any other context could direct a command to another cluster.
pub(crate) fn unused_with_tls(namesrv: &str) -> Option<String> {
    if selected().is_some() {
        return None;
    }
    let mut contexts = Contexts::load().ok()?.contexts.into_iter();
    let has_tls = |context: &Context| context.tls || context.tls_config.is_some();
    let (name, _) = contexts.find(|(_, context)| context.namesrv == namesrv && has_tls(context))?;
    Some(name)
}

/// Applies a context with TLS, which need not be saved, to all clients of this process.
pub(crate) fn select_with_tls(context: Context) -> Result<(), Failure> {
    tls::use_for_tools(SELECTED.get_or_init(|| context).tls_config.as_deref())
}

/// Returns the context of this process. Brokers and name servers have none.
pub(crate) fn selected() -> Option<&'static Context> {
    SELECTED.get()
}
