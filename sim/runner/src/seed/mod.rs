//! Executes one seed: builds the simulated world, runs the phases of the plan, and evaluates the
//! result.

mod actions;
mod availability;
mod bit_rot;
mod budget;
mod chaos;
mod class;
mod config;
mod convergence;
mod corruption;
mod delayed;
mod deletion;
mod devices;
mod diagnosis;
mod director;
mod divergence;
mod drain;
mod expiry;
mod gateways;
mod inject;
mod latencies;
mod log;
mod memory;
mod migration;
mod mistakes;
mod network_faults;
mod notes;
mod observer;
mod operator;
mod phases;
mod prepare;
mod restored;
mod servers;
mod set_aside;
mod sites;
mod staging;
mod tier;
mod transport;
mod verdict;
mod wholeness;

use crate::cli::OneOptions;
use crate::entry;
use crate::error::RunnerError;
use crate::meter;
use crate::outcome::SeedOutcome;
use crate::sink::Sink;

/// Returns the id and the sentence of every invariant.
fn claims() -> Vec<(&'static str, &'static str)> {
    let claims = invariants::all().into_iter().map(|invariant| invariant.claim());
    let own = [
        verdict::EQUAL_STATE,
        wholeness::CLAIM,
        set_aside::CLAIM,
        memory::CLAIM,
        chaos::report::CLAIM,
    ];
    claims.map(|claim| (claim.id, claim.sentence)).chain(own).collect()
}

/// Returns an invariant's id followed by its sentence, or only `id` if the catalogue lacks it.
pub(crate) fn describe_invariant(id: &str) -> String {
    let claim = claims().into_iter().find(|(known, _)| *known == id);
    claim
        .map_or(id.to_owned(), |(_, sentence)| format!("{id} ({})", sentence.trim_end_matches('.')))
}

/// Returns the ids of all invariants.
pub(crate) fn invariant_ids() -> Vec<&'static str> {
    claims().into_iter().map(|(id, _)| id).collect()
}

/// Runs one seed in this process and prints its outcome as one line of JSON.
///
/// # Errors
/// Returns an error if the scenario is unknown or the trace cannot be written.
pub(crate) fn one(options: &OneOptions) -> Result<bool, RunnerError> {
    let plan = entry::plan_of(&options.which.job())?;
    let from = options.trace_from;
    let sink = options.trace.as_deref().map(|path| Sink::open(path, from)).transpose()?;
    let sink = sink.map(|sink| if options.log_only { sink.log_only() } else { sink });
    if let Some(filter) = &options.log {
        log::FILTER.get_or_init(|| filter.clone());
    }
    let listener = sink.clone();
    // Use a new thread, because madsim seeds a thread's hash maps on their first use.
    let run = spawn_run(move || {
        crate::allocator::cache_freed_blocks();
        let world = sim::World::new(plan.seed);
        if let Some(listener) = &listener {
            listener.watch(&world);
        }
        exit_on_panic(&world, &plan.scenario, listener);
        let outcome = phases::run(&world, &plan).with_probes_of(&world);
        world.trace().unwatch();
        // The process exits after this run, which is faster than freeing the world.
        std::mem::forget(world);
        SeedOutcome { cpu_ns: meter::cpu_ns_of_this_thread(), ..outcome }
    });
    let outcome = run.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let (file, peak_kib) = (options.which.file.clone(), meter::peak_kib());
    let outcome = SeedOutcome { file, peak_kib, ..outcome };
    if let Some(sink) = sink {
        sink.close(&outcome)?;
    }
    let line = serde_json::to_string(&outcome).expect("an outcome is serializable");
    println!("{line}");
    Ok(outcome.passed())
}

/// Makes a panic print its seed and task, complete the trace and end the process. The optimised
/// runner does not unwind, so it cannot catch the panic.
fn exit_on_panic(world: &sim::World, scenario: &str, sink: Option<Sink>) {
    let (seed, control, print) = (world.seed(), world.control(), std::panic::take_hook());
    let details = "the run panicked; the trace ends there".to_owned();
    let outcome = SeedOutcome::crashed(scenario, seed, details);
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        // The parent process displays the last lines of this output.
        eprintln!("{}", sim::describe_panic(seed, control.elapsed(), panic.payload()));
        if let Some(Err(error)) = sink.clone().map(|sink| sink.close(&outcome)) {
            eprintln!("error: {error}");
        }
        std::process::exit(101);
    }));
}

/// Starts the thread of a run. In an unoptimised build, a broker's startup nearly fills the default
/// stack.
fn spawn_run<T: Send + 'static>(
    run: impl FnOnce() -> T + Send + 'static,
) -> std::thread::JoinHandle<T> {
    let thread = std::thread::Builder::new().stack_size(16 << 20);
    thread.spawn(run).expect("the process can start a thread")
}

/// Runs `plan` in this process and returns its outcome and its trace.
#[cfg(test)]
pub(crate) fn run_traced(plan: sim_capsule::Plan) -> (SeedOutcome, Vec<String>) {
    let run = spawn_run(move || {
        let world = sim::World::new(plan.seed);
        let (sender, trace) = std::sync::mpsc::channel();
        world.trace().watch(move |event| drop(sender.send(event.to_string())));
        let outcome = phases::run(&world, &plan).with_probes_of(&world);
        world.trace().unwatch();
        (outcome, trace.try_iter().collect())
    });
    run.join().expect("the run ends")
}

#[cfg(test)]
mod tests {
    use super::{phases, spawn_run};
    use crate::job;
    use crate::recording::Recording;

    /// X2: observing a run does not change it.
    #[test]
    fn recording_a_run_does_not_change_its_hash() {
        let run = |recording: Option<Recording>| {
            let run = spawn_run(move || {
                let plan = job::draw("kill", 3).expect("the scenario exists");
                let world = sim::World::new(plan.seed);
                recording.iter().for_each(|recording| recording.watch(&world));
                let outcome = phases::run(&world, &plan);
                world.trace().unwatch();
                (outcome.hash.clone(), recording.map(|recording| recording.page(&outcome)))
            });
            run.join().expect("the run ends")
        };
        let ((quiet, _), (watched, page)) = (run(None), run(Some(Recording::default())));
        assert_eq!(quiet, watched);
        let page = page.expect("the run was recorded");
        for words in ["SEND_MESSAGE_V2 (310)", "sent-ok", "\"look\":\"dead\"", "[\"hash\","] {
            assert!(page.contains(words), "the page lacks {words}");
        }
    }
}
