//! Computes the files that each directory needs, without writing any.

use std::path::PathBuf;

use server_config::properties::{values, with_value};
use server_config::secret_text::SecretText;
use tls::CertificateNames;

use super::authority::Validity;
use super::directory::ClusterDirectory;
use super::files::{
    self, ACCOUNTS, BROKER_CONF, CA_CERTIFICATE, CLUSTER_ID, CLUSTER_SECRET, Contents, IDENTITY,
};
use super::layout::{HOST_KEYS, LAYOUT, Layout, OPERATOR, Server};
use super::record::{Action, Inputs, Update};
use super::{merge, templates};
use crate::failure::Failure;

/// The file that keeps an operator's own certificate and key after a renewal.
const REPLACED_IDENTITY: &str = "node.pem.replaced";

/// The reason for a run of the generator.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// A command has changed the inputs.
    Change,
    /// The operator may have edited any file, so every overridden setting is reported.
    Reconcile,
    /// Every host needs a new certificate.
    Renew,
    /// A host has joined, and the running brokers already have the new name servers.
    Join,
}

/// The changes to one directory.
pub(super) struct Plan {
    pub(super) server: Server,
    pub(super) path: PathBuf,
    /// The files to write. The host does not need a file that is only missing locally.
    pub(super) contents: Contents,
    pub(super) update: Update,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        files::read_optional(&self.path.join(name))
    }

    fn write(&mut self, name: &'static str, text: String, action: Option<Action>) {
        self.contents.push((name, text));
        if let Some(action) = action {
            self.update.files.insert(name.to_owned());
            self.update.action = self.update.action.max(action);
        }
    }

    fn warn(&mut self, name: &str, problem: &str) {
        self.warnings.push(format!("{} {problem}", self.path.join(name).display()));
    }

    /// Returns the error for the directory of a new host that belongs to an abandoned change.
    fn mismatch(&self) -> Failure {
        Failure::new(format!("{} exists, but does not match this change", self.path.display()))
            .remedy("move the directory aside, and repeat this command")
            .usage_error()
    }
}

pub(super) struct Planner<'a> {
    pub(super) cluster: &'a ClusterDirectory,
    pub(super) purpose: Purpose,
    pub(super) validity: Validity,
}

impl Planner<'_> {
    /// Validates the layout, and returns the plan of each server.
    pub(super) fn plan(&self) -> Result<Vec<Plan>, Failure> {
        self.cluster.layout.check()?;
        if self.cluster.left_name_servers().is_some() && !self.cluster.layout.allow_plaintext {
            return Err(Failure::new("failed to remove \"join\" and \"allowPlaintext\" together")
                .because("the nodes connect to each other in plaintext until all have restarted")
                .remedy("keep allowPlaintext until those restarts are complete")
                .usage_error());
        }
        self.cluster.layout.servers().into_iter().map(|server| self.directory(server)).collect()
    }

    fn directory(&self, server: Server) -> Result<Plan, Failure> {
        let record = &self.cluster.record;
        // A new server has no base.
        let base = record.base.as_ref().filter(|base| base.layout.servers().contains(&server));
        let mut plan = Plan {
            path: self.cluster.path(&server),
            update: record.pending.get(&server.directory()).cloned().unwrap_or_default(),
            server,
            contents: Vec::new(),
            warnings: Vec::new(),
        };
        for (name, wanted) in templates::configuration(&self.cluster.layout, &plan.server) {
            self.configuration(&mut plan, base, name, &wanted)?;
        }
        if plan.server.is_node() {
            self.secrets(&mut plan, base)?;
        }
        self.trusted_cas(&mut plan, base)?;
        self.identity(&mut plan, base)?;
        if base.is_none() {
            plan.update.action = Action::Start;
            plan.update.files.extend(plan.contents.iter().map(|(name, _)| (*name).to_owned()));
        }
        Ok(plan)
    }

    fn configuration(
        &self,
        plan: &mut Plan,
        base: Option<&Inputs>,
        name: &'static str,
        wanted: &str,
    ) -> Result<(), Failure> {
        let path = plan.path.join(name);
        let shown = path.display().to_string();
        let generated = base.and_then(|base| template(&base.layout, &plan.server, name));
        let generated = generated.as_deref().unwrap_or(wanted);
        if !path.exists() {
            let changed = merge::configuration(name, generated, generated, wanted)?.changed;
            let text = self.inherit(plan, name, wanted)?;
            plan.write(name, text, self.action(name, &changed));
            if base.is_some() {
                plan.warn(name, "was missing; compare the new file with the host's before a copy");
            }
            return Ok(());
        }
        let reports_edits = self.purpose == Purpose::Reconcile || base.is_none();
        if generated == wanted && !reports_edits {
            return Ok(());
        }
        let mut merged = merge::configuration(&shown, &files::read(&path)?, generated, wanted)?;
        let is_membership = |key: &String| {
            ["brokerName", "dLegerPeers", "dLegerSelfId", "siteName"].contains(&key.as_str())
        };
        if base.is_none() && merged.edits.iter().any(is_membership) {
            return Err(plan.mismatch());
        }
        if reports_edits && self.purpose != Purpose::Join {
            merged.conflicts.append(&mut merged.edits);
        }
        if !merged.conflicts.is_empty() {
            let keys = merged.conflicts.join(", ");
            plan.warn(name, &format!("keeps its edit of {keys}, which overrides {LAYOUT}"));
        }
        if let Some(action) = self.action(name, &merged.changed) {
            plan.write(name, merged.text, Some(action));
        }
        Ok(())
    }

    /// Returns the action that applies the changed keys of a configuration file.
    fn action(&self, name: &str, changed: &[String]) -> Option<Action> {
        let actions = changed.iter().map(|key| match key.as_str() {
            "dLegerPeers" | "tls.server.mode" => Action::Copy,
            "namesrvAddr" | "siteName" if name == BROKER_CONF && self.purpose == Purpose::Join => {
                Action::Copy
            }
            _ => Action::Restart,
        });
        actions.max()
    }

    /// Returns a new file with the edits of another server, preferably of the same replica group.
    fn inherit(&self, plan: &mut Plan, name: &str, wanted: &str) -> Result<String, Failure> {
        let Some(base) = &self.cluster.record.base else { return Ok(wanted.to_owned()) };
        let current = self.cluster.layout.servers();
        let mut models = base.layout.servers();
        models.sort_by_key(|model| {
            (model.broker() != plan.server.broker(), !current.contains(model))
        });
        for model in models {
            let path = self.cluster.path(&model).join(name);
            let Some(generated) = template(&base.layout, &model, name) else { continue };
            let Some(saved) = files::read_optional(&path)? else { continue };
            let shown = path.display().to_string();
            let merged = merge::configuration(&shown, &saved, &generated, wanted)?;
            for key in merged.conflicts.iter().filter(|key| !HOST_KEYS.contains(&key.as_str())) {
                let advice = "edit that value unless both hosts share it";
                plan.warn(name, &format!("inherits {key} from {shown}; {advice}"));
            }
            let mut text = merged.text;
            let own = values(name, wanted)?;
            for key in HOST_KEYS {
                text = with_value(&text, key, own.get(key).map(String::as_str));
            }
            return Ok(text);
        }
        Ok(wanted.to_owned())
    }

    fn secrets(&self, plan: &mut Plan, base: Option<&Inputs>) -> Result<(), Failure> {
        let cluster = self.cluster;
        let id = format!("{}\n", cluster.layout.id);
        if plan.read(CLUSTER_ID)?.is_some_and(|saved| saved.trim() != id.trim()) {
            return Err(plan.mismatch());
        }
        // An existing account file can have edits.
        let accounts =
            templates::accounts(&cluster.operator_secret, cluster.joined_account.as_ref());
        for (name, text) in [(CLUSTER_ID, id), (ACCOUNTS, accounts)] {
            if !plan.path.join(name).exists() {
                plan.write(name, text, None);
            }
        }
        let wanted = cluster.secret.to_string();
        let saved = plan.read(CLUSTER_SECRET)?.map(|text| SecretText::parse(&text).to_string());
        match (saved, base) {
            (Some(saved), _) if saved == wanted => {}
            (Some(_), None) => return Err(plan.mismatch()),
            (Some(saved), Some(base)) if saved != base.secret => {
                let problem = format!("differs from {OPERATOR}/{CLUSTER_SECRET}, and is kept");
                plan.warn(CLUSTER_SECRET, &format!("{problem}; replace the outdated file"));
            }
            _ => {
                let has_changed = base.is_some_and(|base| base.secret != wanted);
                plan.write(CLUSTER_SECRET, wanted, has_changed.then_some(Action::Restart));
            }
        }
        Ok(())
    }

    fn trusted_cas(&self, plan: &mut Plan, base: Option<&Inputs>) -> Result<(), Failure> {
        let ca = &self.cluster.ca;
        let generated = base.map_or("", |base| base.trusted.as_str());
        let Some(saved) = plan.read(CA_CERTIFICATE)? else {
            let action = (generated != ca.trusted).then_some(Action::Copy);
            plan.write(CA_CERTIFICATE, ca.trusted.clone(), action);
            return Ok(());
        };
        if generated != ca.trusted {
            let merged = merge::certificates(&saved, generated, &ca.trusted);
            if merged != saved {
                plan.write(CA_CERTIFICATE, merged, Some(Action::Copy));
            }
        }
        Ok(())
    }

    fn identity(&self, plan: &mut Plan, base: Option<&Inputs>) -> Result<(), Failure> {
        let ca = &self.cluster.ca;
        let host = plan.server.host.clone();
        let mut names = self.cluster.layout.certified_names(&host);
        // A new certificate accompanies a new CA, because it shows which hosts have their copy.
        let is_due = self.purpose == Purpose::Renew || self.cluster.has_new_ca();
        let saved = plan.read(IDENTITY)?.unwrap_or_default();
        if let Some(certified) = CertificateNames::read(&saved) {
            let generated = base.map(|base| base.layout.certified_names(&host)).unwrap_or_default();
            match ca.own_issuer(&saved) {
                Some(issuer) if certified.hosts.contains(&host.to_string()) => {
                    names = merge::list(certified.hosts.clone(), &generated, &names);
                    if !is_due && issuer == ca.issuer && names == certified.hosts {
                        return Ok(());
                    }
                }
                Some(_) => {}
                None if self.purpose == Purpose::Renew => {
                    plan.write(REPLACED_IDENTITY, saved, None);
                    plan.warn(REPLACED_IDENTITY, "keeps the previous certificate, from another CA");
                }
                None => {
                    if is_due || names != generated {
                        let problem = format!(
                            "is from another CA, and is kept; it must certify {}",
                            names.join(", ")
                        );
                        plan.warn(IDENTITY, &problem);
                    }
                    return Ok(());
                }
            }
        } else if !saved.is_empty() {
            plan.write(REPLACED_IDENTITY, saved, None);
            plan.warn(REPLACED_IDENTITY, "keeps the previous file, which has no valid certificate");
        }
        let identity = ca.issue(names, self.validity)?;
        plan.write(IDENTITY, [identity.certificates, identity.key].concat(), Some(Action::Copy));
        Ok(())
    }
}

fn template(layout: &Layout, server: &Server, name: &str) -> Option<String> {
    let mut contents = templates::configuration(layout, server).into_iter();
    contents.find(|(file, _)| *file == name).map(|(_, text)| text)
}
