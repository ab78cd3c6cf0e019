//! `hotfire store repair`: fixes the inconsistencies that can be resolved from the CommitLog.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;

use clap::Args;
use store::inspect::{CheckOptions, Plan, check, repair};
use text::grouped;

use super::directory::{LOCK, failed, open, refuse_unsupported, survey};
use super::progress::Progress;
use crate::config::ConfigArgs;
use crate::failure::Failure;
use crate::term::colour::Colours;

/// Arguments of `store repair`.
#[derive(Debug, Args)]
pub(crate) struct StoreRepairArgs {
    /// Root directory of the store (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    /// Assume this many hash slots per IndexFile (maxHashSlotNum) if the file size is ambiguous
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) index_slots: Option<u64>,
}

/// Checks a store, prints the repair plan, and applies the plan after confirmation.
///
/// # Errors
/// Fails with exit code 2 if the store is in use or unreadable, or 1 if the repair was declined or
/// some findings cannot be repaired.
pub(crate) async fn run(args: StoreRepairArgs) -> Result<(), Failure> {
    let opened = open(&args.dir, &args.config)?;
    let runtime = &opened.0;
    let dir = args.dir.display();
    refuse_unsupported(&opened, &args.dir).await?;
    // Verify that the directory is a store first, because taking the lock creates a file.
    survey(&opened, &args.dir).await?;
    let _lock = runtime.disk.lock(LOCK).await.map_err(|error| {
        Failure::from_error(format!("failed to lock the store in {dir}"), &error)
            .remedy("stop the broker first")
            .usage_error()
    })?;
    let survey = survey(&opened, &args.dir).await?;
    let progress = Progress::start(runtime, survey.log_bytes());
    let options = CheckOptions { index_slots: args.index_slots };
    let report = check(&runtime.disk, &survey, options, &progress.done).await;
    progress.finish().await;
    let report = report.map_err(|error| failed(&args.dir, &error))?;
    let plan = Plan::of(&runtime.disk, &survey, &report).await;
    print(&render(&plan, &Colours::of_stdout()));
    if plan.steps.is_empty() {
        return remaining(&plan, &dir.to_string());
    }
    if !args.yes && !agreed()? {
        return Err(Failure::new("nothing was changed"));
    }
    repair(&runtime.disk, &plan).await.map_err(|error| failed(&args.dir, &error))?;
    print("done\n");
    remaining(&plan, &dir.to_string())
}

/// Prints the next steps, and fails if any finding cannot be repaired.
fn remaining(plan: &Plan, dir: &str) -> Result<(), Failure> {
    if !plan.awaited.is_empty() {
        let count = plan.awaited.len();
        print(&format!("next: start hotfire to rebuild {count} of these items, then stop it\n"));
    }
    if !plan.awaited.is_empty() || !plan.steps.is_empty() {
        print(&format!("then: hotfire store check {dir}\n"));
    }
    match plan.left.len() {
        0 => Ok(()),
        left => Err(Failure::new(format!("{left} findings cannot be repaired"))),
    }
}

/// Formats the repair plan.
fn render(plan: &Plan, colours: &Colours) -> String {
    let Colours { yellow, red, dim, off, .. } = colours;
    let mut text = String::new();
    for step in &plan.steps {
        let (what, why) = (&step.what, step.why);
        let bytes = match step.bytes {
            0 => String::new(),
            bytes => format!(", {} bytes", grouped(bytes)),
        };
        text += &format!("{yellow}{:8}{off} {what}{bytes}: {dim}{why}{off}\n", verb(&step.remedy));
    }
    for awaited in plan.awaited.iter().filter(|_| plan.steps.is_empty()) {
        text += &format!(
            "{yellow}{:8}{off} {awaited}: removed earlier and not yet rebuilt\n",
            "pending"
        );
    }
    for left in &plan.left {
        text += &format!("{red}{:8}{off} {left}\n", "skip");
    }
    if text.is_empty() && plan.awaited.is_empty() {
        text += "nothing to repair\n";
    }
    text
}

fn verb(remedy: &store::inspect::Remedy) -> &'static str {
    match remedy {
        store::inspect::Remedy::Remove(_) => "remove",
        store::inspect::Remedy::DropMark(_) => "drop",
        store::inspect::Remedy::Restore(..) => "restore",
        store::inspect::Remedy::ImportExports(_) => "rebuild",
    }
}

/// Prompts for confirmation. Fails if standard input is not a terminal.
fn agreed() -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new("nothing was changed")
            .because("standard input is not a terminal")
            .remedy("pass --yes to apply the plan above"));
    }
    print("Apply this plan? [y/N] ");
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.map_err(|error| Failure::from_error("nothing was changed", &error))?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

fn print(text: &str) {
    let mut out = std::io::stdout().lock();
    // Ignore write errors, because the confirmation is read from the terminal even if standard
    // output is closed.
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
