//! Runs several searches in parallel. Each search tries its jobs in order until a job returns a
//! result.

use std::sync::mpsc;

use runtime::sync::Mutex;

/// The state of one search.
struct Progress<F> {
    /// The index of the next job to start.
    next: usize,
    /// Jobs at or after this index no longer need to run.
    end: usize,
    /// The number of running jobs.
    running: usize,
    /// The result of the earliest successful job so far.
    found: Option<F>,
}

/// Runs all searches, `width` jobs at a time. Calls `on_end` after each search with its result and
/// the number of jobs that it needed. The results are the same as for sequential execution.
///
/// A free worker picks the search with the fewest running jobs. This avoids speculative jobs for a
/// search that is about to end while another has not started. All workers share the last searches.
pub(crate) fn search_all<J: Sync, F: Send>(
    searches: &[Vec<J>],
    width: usize,
    work: impl Fn(usize, &J) -> Option<F> + Sync,
    mut on_end: impl FnMut(usize, Option<(F, u64)>),
) {
    let new = |jobs: &Vec<J>| Progress { next: 0, end: jobs.len(), running: 0, found: None };
    let state: Mutex<Vec<Progress<F>>> = Mutex::new(searches.iter().map(new).collect());
    let take = || {
        let mut state = state.lock();
        let open = state.iter_mut().enumerate().filter(|(_, one)| one.next < one.end);
        let (at, one) = open.min_by_key(|(_, one)| one.running)?;
        one.running += 1;
        one.next += 1;
        Some((at, one.next - 1))
    };
    let finish = |at: usize, job: usize, found: Option<F>| {
        let one = &mut state.lock()[at];
        one.running -= 1;
        // A later job may finish after an earlier job has succeeded; the earliest result wins.
        if found.is_some() && job < one.end {
            (one.found, one.end) = (found, job);
        }
        let has_ended = one.running == 0 && one.next >= one.end;
        has_ended.then(|| one.found.take().map(|found| (found, one.end as u64 + 1)))
    };
    for (at, _) in searches.iter().enumerate().filter(|(_, jobs)| jobs.is_empty()) {
        on_end(at, None);
    }
    std::thread::scope(|scope| {
        let (sender, done) = mpsc::channel();
        for _ in 0..width.max(1) {
            let (sender, take, finish, work) = (sender.clone(), &take, &finish, &work);
            scope.spawn(move || {
                while let Some((at, job)) = take() {
                    let found = work(at, &searches[at][job]);
                    if sender.send((at, finish(at, job, found))).is_err() {
                        break;
                    }
                }
            });
        }
        drop(sender);
        for (at, ended) in done {
            if let Some(found) = ended {
                on_end(at, found);
            }
        }
    });
}

/// Runs a single search and returns the result of its earliest successful job.
pub(crate) fn first<J: Sync, F: Send>(
    jobs: Vec<J>,
    width: usize,
    work: impl Fn(&J) -> Option<F> + Sync,
) -> Option<F> {
    let mut first = None;
    search_all(&[jobs], width, |_, job| work(job), |_, found| first = found);
    first.map(|(found, _)| found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_match_sequential_execution() {
        // A job succeeds if its number is a multiple of its search's number.
        let searches: Vec<Vec<u64>> = (0..40).map(|_| (1..=30).collect()).collect();
        for width in [1, 2, 7] {
            let mut ends = vec![None; searches.len()];
            search_all(
                &searches,
                width,
                |at, job| job.is_multiple_of(at as u64 + 1).then_some(*job),
                |at, found| assert_eq!(ends[at].replace(found), None, "each search ends once"),
            );
            for (at, end) in (1..).zip(&ends) {
                assert_eq!(*end, Some((at <= 30).then_some((at, at))), "{width} at a time");
            }
        }
    }

    #[test]
    fn an_empty_search_ends_without_a_result() {
        let mut ends = Vec::new();
        search_all(
            &[vec![], vec![1]],
            2,
            |_, job| Some(*job),
            |at, found| {
                ends.push((at, found));
            },
        );
        assert_eq!(ends, [(0, None), (1, Some((1, 1)))]);
    }
}
