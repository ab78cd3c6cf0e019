//! The inputs of the generator in `operator/`, and the context that derives from them.

use std::fs::File;
use std::path::{Path, PathBuf};

use broker::{AuthMode, ClusterSecret};
use hotfire_client::Credentials;
use serde_json::json;
use server_config::secret_text::SecretText;

use super::authority::{ClusterCa, RESTORE};
use super::files::{self, CA_CERTIFICATE, CLUSTER_ID, CLUSTER_SECRET};
use super::host::Host;
use super::layout::{LAYOUT, Layout, Member, OPERATOR, Server};
use super::record::{Inputs, RECORD, Record};
use super::{merge, templates};
use crate::cmd::account::secret;
use crate::cmd::common::contexts::{Context, Contexts};
use crate::failure::Failure;

const OPERATOR_SECRET: &str = "operator.secret";
const CLIENT_CONF: &str = "client.toml";

/// The description and the keys of a cluster. Commands change them in memory, and run the generator.
pub(super) struct ClusterDirectory {
    pub(super) root: PathBuf,
    pub(super) layout: Layout,
    pub(super) ca: ClusterCa,
    pub(super) secret: SecretText,
    pub(super) operator_secret: String,
    /// The administrator of a joined cluster. Only `init` knows it, because the nodes replicate their
    /// accounts.
    pub(super) joined_account: Option<Credentials>,
    pub(super) record: Record,
    /// The absolute path of `operator/`.
    operator: PathBuf,
    /// Excludes concurrent commands, which could give two hosts the same member number. A new
    /// cluster has no lock, because only one command can create its directory.
    lock: Option<File>,
}

impl ClusterDirectory {
    /// Generates the keys of a new cluster, without writing them.
    pub(super) fn new(root: &Path, layout: Layout) -> Result<Self, Failure> {
        Ok(Self {
            root: root.to_owned(),
            ca: ClusterCa::generate(&layout.id)?,
            layout,
            secret: SecretText::Single(generate_secret()?),
            operator_secret: secret::generate()?,
            joined_account: None,
            record: Record::default(),
            operator: operator_path(root)?,
            lock: None,
        })
    }

    /// Locks and reads the directory of an existing cluster.
    pub(super) fn open(root: &Path) -> Result<Self, Failure> {
        let operator = operator_path(root)?;
        let lock = File::open(&operator).map_err(|error| {
            Failure::from_error(format!("failed to open {}", operator.display()), &error)
                .remedy("pass the --out directory of `hotfire cluster init`")
                .usage_error()
        })?;
        lock.try_lock().map_err(|error| {
            Failure::from_error(format!("failed to lock {}", operator.display()), &error)
                .remedy("wait for the other `hotfire cluster` command")
        })?;
        let layout: Layout = files::read_json(&operator.join(LAYOUT))?;
        for server in layout.servers() {
            let path = root.join(server.directory()).join(CLUSTER_ID);
            if files::read_optional(&path)?.is_some_and(|id| id.trim() != layout.id) {
                return Err(Failure::new(format!(
                    "{} and {LAYOUT} name different clusters",
                    path.display()
                ))
                .remedy(format!("move that host's directory aside, or {RESTORE}"))
                .usage_error());
            }
        }
        let record = operator.join(RECORD);
        let mut cluster = Self {
            root: root.to_owned(),
            ca: ClusterCa::open(&operator, &layout.id)?,
            layout,
            secret: SecretText::parse(&files::read(&operator.join(CLUSTER_SECRET))?),
            operator_secret: secret::read(&operator.join(OPERATOR_SECRET))?,
            joined_account: None,
            record: Record::default(),
            operator,
            lock: Some(lock),
        };
        cluster.cluster_secret()?;
        if record.exists() {
            cluster.record = files::read_json(&record)?;
        } else {
            // Version 0.3.0 kept no record, and had neither settings nor further groups.
            let mut base = cluster.inputs();
            base.layout.settings.clear();
            base.layout.groups.clear();
            cluster.record.base = Some(base);
        }
        Ok(cluster)
    }

    pub(super) fn path(&self, server: &Server) -> PathBuf {
        self.root.join(server.directory())
    }

    pub(super) fn cluster_secret(&self) -> Result<ClusterSecret, Failure> {
        self.secret.to_secret(AuthMode::Enforcing).map_err(|error| {
            Failure::from_error(format!("failed to use {OPERATOR}/{CLUSTER_SECRET}"), &error)
                .usage_error()
        })
    }

    /// Returns the membership that `host` had in the generator's last complete run.
    pub(super) fn generated_member(&self, host: &Host) -> Option<Member> {
        self.record.base.as_ref()?.layout.member(host)
    }

    /// Returns the name servers of the joined cluster, if the layout has dropped them after the last
    /// complete run.
    pub(super) fn left_name_servers(&self) -> Option<&str> {
        self.record.base.as_ref()?.layout.join.as_deref().filter(|_| self.layout.join.is_none())
    }

    /// Returns true if a CA was added, or began to sign, after the last complete run.
    pub(super) fn has_new_ca(&self) -> bool {
        self.record.base.as_ref().is_some_and(|base| {
            base.issuer != self.ca.issuer
                || merge::certificates(&base.trusted, "", &self.ca.trusted) != base.trusted
        })
    }

    /// Returns true if a CA of this cluster was removed after the last complete run.
    pub(super) fn has_removed_ca(&self) -> bool {
        let count = |trusted: &str| {
            merge::pem_blocks(trusted).filter_map(|block| self.ca.own_issuer(block)).count()
        };
        self.record.base.as_ref().is_some_and(|base| count(&base.trusted) > count(&self.ca.trusted))
    }

    /// Returns true if the CA that signs was the newest CA in the last complete run.
    pub(super) fn signs_with_newest_ca(&self) -> bool {
        let trusted = self.record.base.as_ref().map_or("", |base| base.trusted.as_str());
        let issuers = merge::pem_blocks(trusted).filter_map(|block| self.ca.own_issuer(block));
        issuers.last().is_some_and(|newest| newest == self.ca.issuer)
    }

    fn inputs(&self) -> Inputs {
        Inputs {
            layout: self.layout.clone(),
            secret: self.secret.to_string(),
            trusted: self.ca.trusted.clone(),
            issuer: self.ca.issuer.clone(),
        }
    }

    /// Writes the record, and then the inputs that have changed.
    pub(super) fn save(&self) -> Result<(), Failure> {
        let mut contents = vec![(RECORD, self.record.to_text())];
        let saved = files::read_json::<Layout>(&self.operator.join(LAYOUT));
        if !saved.is_ok_and(|layout| layout == self.layout) {
            contents.push((LAYOUT, format!("{:#}\n", json!(self.layout))));
        }
        contents.push((CLUSTER_SECRET, self.secret.to_string()));
        contents.extend(self.ca.files());
        if self.lock.is_none() {
            contents.push((OPERATOR_SECRET, format!("{}\n", self.operator_secret)));
            return files::create_directory(&self.operator, &contents);
        }
        files::update_directory(&self.operator, &contents)?;
        self.ca.remove_finished_rotation(&self.operator)
    }

    /// Records that all directories match the inputs, and that their changes have been reported.
    pub(super) fn complete(&self) -> Result<(), Failure> {
        let record = Record { base: Some(self.inputs()), ..Record::default() };
        files::write(&self.operator.join(RECORD), &record.to_text())
    }

    /// Writes the tools' TLS settings for the directory's current path, and returns their context.
    pub(super) fn prepare_context(&self) -> Result<Context, Failure> {
        let path = self.operator.join(CLIENT_CONF);
        let saved = files::read_optional(&path)?;
        let text = templates::client(
            &self.operator.join(CA_CERTIFICATE).to_string_lossy(),
            saved.as_deref(),
        );
        files::update_directory(&self.operator, &vec![(CLIENT_CONF, text)])?;
        Ok(Context {
            namesrv: self.layout.namesrv(),
            tls: true,
            tls_config: Some(path),
            access_key: Some(OPERATOR.to_owned()),
            secret_key: Some(self.operator_secret.clone()),
        })
    }

    /// Returns the context that `init` saves. Only the name servers of a joined cluster know all brokers.
    pub(super) fn initial_context(&self) -> Result<Context, Failure> {
        let mut context = self.prepare_context()?;
        if let Some(old) = &self.layout.join {
            context = Context { namesrv: old.clone(), tls: false, tls_config: None, ..context };
        }
        if let Some(account) = &self.joined_account {
            context.access_key = Some(account.access_key.clone());
            context.secret_key = Some(account.secret_key.clone());
        }
        Ok(context)
    }

    /// Replaces the context of `init` if it still uses the name servers `old`. Returns true if so.
    pub(super) fn restore_context(&self, old: &str) -> Result<bool, Failure> {
        let mut all = Contexts::load()?;
        let saved = all.contexts.get_mut(&self.layout.name);
        let Some(saved) = saved.filter(|saved| saved.namesrv == old) else { return Ok(false) };
        *saved = self.prepare_context()?;
        all.save().map(|()| true)
    }

    /// Updates the name servers and the TLS file of the saved contexts that belong to this cluster.
    pub(super) fn update_contexts(&self) -> Result<(), Failure> {
        let own = self.prepare_context()?;
        let mut all = Contexts::load()?;
        for (name, saved) in &mut all.contexts {
            if self.layout.join.as_ref() == Some(&saved.namesrv) {
                continue;
            }
            let has_moved = *name == self.layout.name && saved.secret_key == own.secret_key;
            if has_moved || saved.tls_config == own.tls_config {
                saved.namesrv.clone_from(&own.namesrv);
                saved.tls_config.clone_from(&own.tls_config);
            }
        }
        all.save()
    }
}

fn operator_path(root: &Path) -> Result<PathBuf, Failure> {
    let what = format!("failed to use the directory {}", root.display());
    let path = std::path::absolute(root.join(OPERATOR))
        .map_err(|error| Failure::from_error(&what, &error))?;
    match path.to_str().is_some_and(|text| !text.contains("${")) {
        true => Ok(path),
        false => Err(Failure::new(what)
            .because("its path is not UTF-8, or contains a variable")
            .usage_error()),
    }
}

pub(super) fn generate_secret() -> Result<String, Failure> {
    Ok([secret::generate()?, secret::generate()?].concat())
}
