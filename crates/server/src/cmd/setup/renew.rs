//! `hotfire cluster renew`: issues new certificates. It contacts no host, so it also works after
//! the certificates have expired.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use super::authority::Validity;
use super::directory::ClusterDirectory;
use super::files::IDENTITY;
use super::generator;
use super::plan::Purpose;
use crate::failure::Failure;
use crate::term::output;

/// Arguments of `cluster renew`.
#[derive(Debug, Args)]
pub(crate) struct RenewArgs {
    /// Directory that `hotfire cluster init` wrote
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    validity: Validity,
    /// Print one JSON object per certificate
    #[arg(long)]
    json: bool,
}

/// Replaces the certificate and key of every node and gateway.
pub(crate) fn run(args: &RenewArgs) -> Result<(), Failure> {
    let mut cluster = ClusterDirectory::open(&args.directory)?;
    let days = args.validity.days;
    generator::run(&mut cluster, Purpose::Renew, args.validity, |_, report| {
        for change in &report.changes {
            let file = Path::new(&change.directory).join(IDENTITY).display().to_string();
            let object = json!({ "host": change.host, "file": file, "days": days });
            let text = format!("renewed {file} for {days} days");
            output::write(output::result_line(args.json, &object, &text).as_bytes())?;
        }
        if report.changes.iter().all(|change| change.files.len() == 1) {
            output::status(
                "Next, copy only these files to their hosts. Running nodes load them within 5 s.",
            );
        } else {
            report.instructions().iter().for_each(|line| output::status(line));
        }
        Ok(())
    })
}
