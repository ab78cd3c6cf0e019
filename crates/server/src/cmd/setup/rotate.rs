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
    /// Step to perform. Apply its changes to all hosts before the next step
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
    /// Generate the new key, and accept both keys
    Prepare,
    /// Use the new key, and still accept the old key
    Switch,
    /// Stop accepting the old key
    Finish,
}

impl Step {
    fn next(self) -> Self {
        match self {
            Self::Prepare => Self::Switch,
            Self::Switch => Self::Finish,
            Self::Finish => Self::Prepare,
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
        None => cluster.has_removed_ca().then_some(Step::Finish),
    };
    if args.advances(name, last, cluster.has_new_ca())? {
        if args.step != Step::Prepare {
            args.verify(&cluster, Requirement::Certificate).await?;
        }
        match args.step {
            Step::Prepare => cluster.ca.prepare()?,
            Step::Switch => cluster.ca.switch(),
            Step::Finish => cluster.ca.finish(),
        }
    }
    let trusted = cluster.root.join(OPERATOR).join(CA_CERTIFICATE);
    let note = format!("Give {} to all applications and tools that verify TLS.", trusted.display());
    args.generate(name, &mut cluster, (args.step != Step::Switch).then_some(note))
}

/// Performs one step of a rotation of the cluster secret.
pub(crate) async fn secret(args: RotateArgs) -> Result<(), Failure> {
    let name = "rotate-secret";
    let mut cluster = ClusterDirectory::open(&args.options.directory)?;
    let text = cluster.secret.to_string();
    let generated = cluster.record.base.as_ref().map_or(&text, |base| &base.secret);
    let is_unwritten = *generated != text;
    let was_switched = matches!(SecretText::parse(generated), SecretText::Switched(..));
    let (last, next) = match cluster.secret.clone() {
        SecretText::Prepared(old, new) => (Some(Step::Prepare), SecretText::Switched(new, old)),
        SecretText::Switched(new, _) => (Some(Step::Switch), SecretText::Single(new)),
        _ => (
            was_switched.then_some(Step::Finish),
            SecretText::Prepared(text.trim().to_owned(), generate_secret()?),
        ),
    };
    if args.advances(name, last, is_unwritten)? {
        cluster.secret = next;
        args.verify(&cluster, Requirement::Secret(cluster.cluster_secret()?)).await?;
    }
    args.generate(name, &mut cluster, None)
}

impl RotateArgs {
    /// Returns true if the requested step follows `last`, and false if it repeats `last`.
    /// `last` is `None` if no rotation is in progress, and `Finish` if that step was interrupted.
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
        let expected = if is_unwritten || last == Step::Finish { last } else { last.next() };
        if self.step == last || self.step == expected {
            return Ok(self.step != last);
        }
        Err(Failure::new("another step of the rotation must come first")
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
        if !self.ignore_unlisted {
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
            report.next = (self.step != Step::Finish).then(|| self.command(name, self.step.next()));
            report.print(self.options.json)
        })
    }
}
