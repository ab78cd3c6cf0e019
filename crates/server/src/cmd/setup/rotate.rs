//! `hotfire cluster rotate-ca` and `rotate-secret`.
//!
//! Hosts that are one step apart accept each other. A step therefore begins only after every host
//! has applied the previous step. The operator names the step, so a repetition cannot advance.

use std::time::Duration;

use clap::{Args, ValueEnum};
use server_config::secret_text::SecretText;

use super::directory::{ClusterDirectory, generate_secret};
use super::files::CA_CERTIFICATE;
use super::generator::{self, GeneratorOptions};
use super::layout::OPERATOR;
use super::plan::Purpose;
use super::probe::{self, Requirement};
use crate::failure::Failure;
use crate::term::escape;

/// Arguments of `cluster rotate-ca` and `rotate-secret`.
#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    #[command(flatten)]
    options: GeneratorOptions,
    /// Step to perform: accept a new key, use that key, or stop accepting the old key. A prepared
    /// rotation can be cancelled. Apply a step's changes to all hosts before the next step
    #[arg(value_name = "STEP")]
    step: Step,
    /// Wait this long for all hosts to apply the previous step
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = text::duration)]
    timeout: Duration,
    /// Continue without contacting the hosts. A host that lacks the previous step loses its peers
    #[arg(long)]
    force: bool,
    /// Continue although the cluster has servers that cluster.json lacks, and that get no files
    #[arg(long)]
    ignore_unlisted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Step {
    Prepare,
    Switch,
    Finish,
    Cancel,
}

impl Step {
    /// Returns the following step, or `None` if this step ends the rotation.
    fn next(self) -> Option<Self> {
        match self {
            Self::Prepare => Some(Self::Switch),
            Self::Switch => Some(Self::Finish),
            Self::Finish | Self::Cancel => None,
        }
    }
}

/// Performs one step of a rotation of the CA.
pub(crate) async fn ca(args: RotateArgs) -> Result<(), Failure> {
    let name = "rotate-ca";
    let mut cluster = ClusterDirectory::open(&args.options.directory)?;
    let last = match cluster.ca.is_switched() {
        Some(false) => Some(Step::Prepare),
        Some(true) => Some(Step::Switch),
        None if !cluster.has_removed_ca() => None,
        None if cluster.signs_with_newest_ca() => Some(Step::Finish),
        None => Some(Step::Cancel),
    };
    if args.advances(name, last, cluster.has_new_ca())? {
        if matches!(args.step, Step::Switch | Step::Finish) {
            args.verify(&cluster, Requirement::Certificate).await?;
        }
        match args.step {
            Step::Prepare => cluster.ca.prepare()?,
            Step::Switch => cluster.ca.switch(),
            Step::Finish | Step::Cancel => cluster.ca.end_rotation(),
        }
        if args.step == Step::Cancel {
            // Another copy of the directory may have switched to the discarded CA.
            args.verify(&cluster, Requirement::TrustedCertificate).await?;
        }
    }
    let trusted = cluster.root.join(OPERATOR).join(CA_CERTIFICATE);
    let mut note =
        format!("Give {} to all applications and tools that verify TLS.", trusted.display());
    if args.step == Step::Prepare {
        note += " Restart the applications, because some SDKs read that file only once.";
    }
    args.generate(name, &mut cluster, (args.step != Step::Switch).then_some(note))
}

/// Performs one step of a rotation of the cluster secret.
pub(crate) async fn secret(args: RotateArgs) -> Result<(), Failure> {
    let name = "rotate-secret";
    let mut cluster = ClusterDirectory::open(&args.options.directory)?;
    let text = cluster.secret.to_string();
    let generated = cluster.record.base.as_ref().map_or(&text, |base| &base.secret);
    let is_unwritten = *generated != text;
    let interrupted_end = match SecretText::parse(generated) {
        SecretText::Prepared(..) => Some(Step::Cancel),
        SecretText::Switched(..) => Some(Step::Finish),
        _ => None,
    };
    let (last, next) = match cluster.secret.clone() {
        SecretText::Prepared(old, _) if args.step == Step::Cancel => {
            (Some(Step::Prepare), SecretText::Single(old))
        }
        SecretText::Prepared(old, new) => (Some(Step::Prepare), SecretText::Switched(new, old)),
        SecretText::Switched(new, _) => (Some(Step::Switch), SecretText::Single(new)),
        _ => (interrupted_end, SecretText::Prepared(text.trim().to_owned(), generate_secret()?)),
    };
    if args.advances(name, last, is_unwritten)? {
        cluster.secret = next;
        args.verify(&cluster, Requirement::Secret(cluster.cluster_secret()?)).await?;
    }
    args.generate(name, &mut cluster, None)
}

impl RotateArgs {
    /// Returns true if the requested step follows `last`, and false if it repeats `last`.
    /// `last` is `None` if no rotation is in progress, unless its final step was interrupted.
    fn advances(
        &self,
        name: &str,
        last: Option<Step>,
        is_unwritten: bool,
    ) -> Result<bool, Failure> {
        let Some(last) = last else {
            if self.step != Step::Prepare {
                return Err(Failure::new("no rotation is in progress")
                    .remedy(format!(
                        "to start a rotation, run `{}`",
                        self.command(name, Step::Prepare)
                    ))
                    .usage_error());
            }
            if is_unwritten {
                return Err(Failure::new(format!("the hosts' files lack an edit in {OPERATOR}/"))
                    .remedy("run `hotfire cluster generate` first")
                    .usage_error());
            }
            return Ok(true);
        };
        let expected = last.next().filter(|_| !is_unwritten).unwrap_or(last);
        let cancels = self.step == Step::Cancel && last == Step::Prepare && !is_unwritten;
        if self.step == last || self.step == expected || cancels {
            return Ok(self.step != last);
        }
        let problem = if self.step == Step::Cancel && last != Step::Prepare {
            "a rotation cannot be cancelled after its switch"
        } else {
            "another step of the rotation must come first"
        };
        Err(Failure::new(problem)
            .remedy(format!("run `{}`", self.command(name, expected)))
            .usage_error())
    }

    async fn verify(
        &self,
        cluster: &ClusterDirectory,
        requirement: Requirement,
    ) -> Result<(), Failure> {
        if self.force {
            return Ok(());
        }
        probe::require(cluster, &requirement, self.timeout).await?;
        // An unlisted server still has the key to which a cancellation returns.
        if !self.ignore_unlisted && self.step != Step::Cancel {
            probe::require_complete_layout(cluster, &requirement).await?;
        }
        Ok(())
    }

    fn command(&self, name: &str, step: Step) -> String {
        let directory = escape::shell_word(&self.options.directory.to_string_lossy());
        let step = format!("{step:?}").to_lowercase();
        format!("hotfire cluster {name} {directory} {step}")
    }

    fn generate(
        &self,
        name: &str,
        cluster: &mut ClusterDirectory,
        note: Option<String>,
    ) -> Result<(), Failure> {
        generator::run(cluster, Purpose::Change, self.options.validity, |_, mut report| {
            report.notes.extend(note);
            report.next = self.step.next().map(|step| self.command(name, step));
            report.print(self.options.json)
        })
    }
}
