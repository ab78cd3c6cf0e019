//! The cluster's certificate authority, and the state of its rotation.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, SystemTime};

use clap::Args;
use serde::{Deserialize, Serialize};
use tls::{Authority, CertificateNames, Identity, IssueError, TlsOptions};

use super::files::{self, CA_CERTIFICATE, Contents};
use super::layout::LAYOUT;
use super::merge;
use crate::cmd::account::secret;
use crate::failure::Failure;

const CA_KEY: &str = "ca.key";
const ROTATION: &str = "ca-rotation.json";

pub(super) const RESTORE: &str = "restore this cluster's operator directory from its backup";

const DAY: Duration = Duration::from_secs(86_400);
const CA_VALIDITY: Validity = Validity { days: 7_305 };

/// The lifetime of new certificates.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Validity {
    /// Issue certificates that expire after this many days
    #[arg(long, default_value_t = 730, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(super) days: u32,
}

impl Validity {
    /// Returns a period that began a day ago, because the clocks of the hosts can differ.
    fn period(self) -> Range<Duration> {
        now().saturating_sub(DAY)..now() + DAY * self.days
    }
}

pub(super) struct ClusterCa {
    /// The certificates of all trusted CAs.
    pub(super) trusted: String,
    /// The name of the CA that signs.
    pub(super) issuer: String,
    key: String,
    /// The start of the name of each CA of this cluster.
    prefix: String,
    rotation: Option<Rotation>,
}

/// The next CA. Its file is written first and removed last, so it completes an interrupted step.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rotation {
    name: String,
    certificate: String,
    key: String,
    is_switched: bool,
}

impl ClusterCa {
    pub(super) fn generate(cluster_id: &str) -> Result<Self, Failure> {
        let prefix = prefix(cluster_id);
        let ca = Authority::generate(&prefix, CA_VALIDITY.period()).map_err(not_issued)?;
        Ok(Self {
            trusted: ca.certificates,
            issuer: prefix.clone(),
            key: ca.key,
            prefix,
            rotation: None,
        })
    }

    /// Reads the files, and finds the trusted CA to which the key belongs.
    pub(super) fn open(operator: &Path, cluster_id: &str) -> Result<Self, Failure> {
        let rotation = operator.join(ROTATION);
        let mut ca = Self {
            trusted: files::read(&operator.join(CA_CERTIFICATE))?,
            issuer: String::new(),
            key: files::read(&operator.join(CA_KEY))?,
            prefix: prefix(cluster_id),
            rotation: rotation.exists().then(|| files::read_json(&rotation)).transpose()?,
        };
        ca.apply_rotation();
        let mut cause = format!("{CA_CERTIFICATE} contains no CA of this cluster");
        for name in
            Vec::from_iter(merge::pem_blocks(&ca.trusted).filter_map(|block| ca.own_issuer(block)))
        {
            ca.issuer = name;
            let sample = ca.issue(vec!["sample".to_owned()], Validity { days: 1 })?;
            match sample.verify(&ca.trusted, "sample", TlsOptions::default(), now()) {
                Ok(()) => return Ok(ca),
                Err(error) => cause = error.to_string(),
            }
        }
        let what = format!("{CA_KEY}, {CA_CERTIFICATE} and {LAYOUT} do not belong together");
        Err(Failure::new(what).because(cause).remedy(RESTORE).usage_error())
    }

    /// Returns the name of a certificate's issuer, if that is a CA of this cluster.
    pub(super) fn own_issuer(&self, pem: &str) -> Option<String> {
        let issuer = CertificateNames::read(pem)?.issuer;
        issuer.strip_prefix("CN=").filter(|name| name.starts_with(&self.prefix)).map(str::to_owned)
    }

    /// Returns a new certificate and key for these names.
    pub(super) fn issue(
        &self,
        names: Vec<String>,
        validity: Validity,
    ) -> Result<Identity, Failure> {
        let ca = Authority::load(&self.issuer, &self.key).map_err(not_issued)?;
        ca.issue(names, validity.period()).map_err(not_issued)
    }

    /// Returns whether the new CA signs, or `None` if no rotation is in progress.
    pub(super) fn is_switched(&self) -> Option<bool> {
        self.rotation.as_ref().map(|rotation| rotation.is_switched)
    }

    /// Generates the next CA, and trusts it.
    pub(super) fn prepare(&mut self) -> Result<(), Failure> {
        // Some clients try only the first trusted CA with a matching name.
        let name = format!("{} {:.8}", self.prefix, secret::generate()?);
        let next = Authority::generate(&name, CA_VALIDITY.period()).map_err(not_issued)?;
        self.rotation = Some(Rotation {
            name,
            certificate: next.certificates,
            key: next.key,
            is_switched: false,
        });
        self.apply_rotation();
        Ok(())
    }

    /// Signs with the next CA.
    pub(super) fn switch(&mut self) {
        if let Some(rotation) = &mut self.rotation {
            rotation.is_switched = true;
        }
        self.apply_rotation();
    }

    /// Ends the rotation, and stops trusting the CAs of this cluster that do not sign.
    pub(super) fn end_rotation(&mut self) {
        let is_unused =
            |block: &&str| self.own_issuer(block).is_some_and(|name| name != self.issuer);
        let unused: String = merge::pem_blocks(&self.trusted).filter(is_unused).collect();
        self.trusted = merge::certificates(&self.trusted, &unused, "");
        self.rotation = None;
    }

    fn apply_rotation(&mut self) {
        let Some(rotation) = &self.rotation else { return };
        self.trusted = merge::certificates(&self.trusted, "", &rotation.certificate);
        if rotation.is_switched {
            self.issuer.clone_from(&rotation.name);
            self.key.clone_from(&rotation.key);
        }
    }

    /// Returns the CA's files in the order in which they must be written.
    pub(super) fn files(&self) -> Contents {
        let mut contents = Contents::new();
        if let Some(rotation) = &self.rotation {
            contents.push((ROTATION, format!("{:#}\n", serde_json::json!(rotation))));
        }
        contents.extend([(CA_CERTIFICATE, self.trusted.clone()), (CA_KEY, self.key.clone())]);
        contents
    }

    pub(super) fn remove_finished_rotation(&self, operator: &Path) -> Result<(), Failure> {
        let path = operator.join(ROTATION);
        if self.rotation.is_some() || !path.exists() {
            return Ok(());
        }
        std::fs::remove_file(&path).map_err(|error| {
            Failure::from_error(format!("failed to remove {}", path.display()), &error)
        })
    }
}

fn prefix(cluster_id: &str) -> String {
    format!("hotfire CA {cluster_id}")
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn not_issued(error: IssueError) -> Failure {
    Failure::from_error(format!("failed to issue a certificate with {CA_KEY}"), &error)
}
