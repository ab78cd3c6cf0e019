//! `cargo xtask lifecycle`: performs the manual's procedures on the reference cluster, while the
//! applications of both teams run. It checks that:
//!
//! 1. Every acknowledged message arrives, and keys keep their order ([`history`]).
//! 2. `cluster check`, the consoles and the metrics agree with each other and with the
//!    applications ([`views`]).
//! 3. A healthy cluster has no finding, and logs no warning or denial ([`logs`]).
//! 4. The commands that findings and errors recommend work as printed ([`advice`]).
//!
//! To add a procedure, write a function in [`procedures`] and list it there.

mod advice;
mod application;
mod deployment;
mod filter_change;
mod full_disks;
mod generated;
mod history;
mod logs;
mod procedures;
mod rehearsal;
mod sites;
mod views;

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};

use self::deployment::Deployment;
use self::procedures::{PROCEDURES, Procedure};
use crate::harness::Harness;

/// Runs the named procedures in the given order, or all of them in the order that `SEED` selects.
/// With `old_binary`, the cluster starts with that release and is upgraded first.
pub(crate) fn run(old_binary: Option<&Path>, names: &[&str]) -> Result<()> {
    let seed = match std::env::var("SEED") {
        Ok(text) => text.parse().context("SEED is not a number")?,
        Err(_) => fastrand::u64(..1_000_000),
    };
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut steps = names.iter().copied().map(find).collect::<Result<Vec<_>>>()?;
    if steps.is_empty() {
        steps = PROCEDURES.to_vec();
        rng.shuffle(&mut steps);
    }
    println!("lifecycle: SEED={seed}");
    Harness::run(|harness| {
        let mut deployment = Deployment::start(harness, rng, old_binary)?;
        for (name, procedure) in steps {
            let start = Instant::now();
            let result = procedure(&mut deployment).and_then(|()| deployment.verify());
            result.with_context(|| format!("{name} failed with SEED={seed}"))?;
            println!("{name}: passed after {} s", start.elapsed().as_secs());
        }
        for application in &deployment.applications {
            println!("{}: {}", application.account().name(), application.history()?.summary());
        }
        Ok(())
    })
}

fn find(name: &str) -> Result<Procedure> {
    PROCEDURES.iter().copied().find(|(known, _)| *known == name).with_context(|| {
        let names = Vec::from_iter(PROCEDURES.iter().map(|(known, _)| *known));
        format!("unknown procedure {name}; the procedures are {}", names.join(", "))
    })
}
