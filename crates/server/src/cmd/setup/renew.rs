//! `hotfire cluster renew`: issues new certificates. It needs no running host, so it also works after
//! the certificates have expired.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use super::authority::Validity;
use super::directory::ClusterDirectory;
use super::files::IDENTITY;
use super::generator;
use super::layout::LAYOUT;
use super::plan::Purpose;
use super::unlisted::{Inventory, REMEDY};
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
    /// Do not query the name servers for servers that cluster.json lacks
    #[arg(long)]
    offline: bool,
    /// Print one JSON object per certificate
    #[arg(long)]
    json: bool,
}

/// Replaces the certificate and key of every node and gateway.
pub(crate) async fn run(args: &RenewArgs) -> Result<(), Failure> {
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
    })?;
    if !args.offline {
        warn_about_unlisted(&cluster).await;
    }
    Ok(())
}

async fn warn_about_unlisted(cluster: &ClusterDirectory) {
    match Inventory::query(cluster).await {
        Ok(inventory) => {
            let mut unlisted = inventory.unlisted_brokers(&cluster.layout);
            unlisted.extend(inventory.unlisted_gateways(&cluster.layout));
            for server in unlisted {
                output::warn(&format!(
                    "{LAYOUT} lacks {server}, which got no certificate; {REMEDY}"
                ));
            }
        }
        Err(failure) => {
            output::warn(&format!(
                "{}; only the listed hosts got a certificate",
                failure.summary()
            ));
        }
    }
}
