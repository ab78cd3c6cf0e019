//! `hotfire store check`: verifies that the files of a store are consistent with each other.

use store::inspect::{CheckOptions, check};

use super::place::{LOCK, failed, open, survey};
use super::progress::Progress;
use super::render;
use crate::cli::StoreCheckArgs;
use crate::colour::Colours;
use crate::failure::Failure;
use crate::output;

/// Checks a store and prints the findings.
///
/// # Errors
/// Fails with exit code 1 if the store is corrupt, or 2 if the check could not run.
pub(crate) async fn run(args: StoreCheckArgs) -> Result<(), Failure> {
    let opened = open(&args.dir, &args.config)?;
    let runtime = &opened.0;
    let dir = args.dir.display();
    let holder = || async {
        let asked = runtime.disk.lock_holder(LOCK).await;
        let what = "cannot see whether a broker runs";
        asked.map_err(|error| Failure::from_error(what, &error).could_not())
    };
    if let Some(holder) = holder().await?
        && !args.live
    {
        return Err(Failure::new(format!("the store in {dir} is in use"))
            .because(format!("{holder} holds its lock"))
            .remedy(
                "stop the broker first, or give --live: what is found about the newest messages \
                 may be wrong then",
            )
            .could_not());
    }
    let survey = survey(&opened, &args.dir).await?;
    let progress = Progress::start(runtime, survey.log_bytes());
    let options = CheckOptions { index_slots: args.index_slots };
    let started = runtime.clock.monotonic();
    let report = check(&runtime.disk, &survey, options, &progress.done).await;
    let elapsed = runtime.clock.monotonic().since(started);
    progress.finish().await;
    let report = report.map_err(|error| failed(&args.dir, &error))?;
    if !args.live && holder().await?.is_some() {
        tracing::warn!("a broker was started during the check; check again without it");
    }
    let colours = Colours::of_stdout();
    let text = match args.json {
        true => format!("{}\n", render::object(&report, elapsed)),
        false => {
            let findings = render::findings(&report.findings, &colours);
            let summary = render::summary(&report.summary);
            format!("{findings}{summary}{}", render::verdict(&report, elapsed, &colours))
        }
    };
    output::write(text.as_bytes())?;
    if report.is_sound() { Ok(()) } else { Err(Failure::told()) }
}
