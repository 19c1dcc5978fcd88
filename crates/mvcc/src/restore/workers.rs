//! Shares tasks among threads that the caller supplies.

use parking_lot::Mutex;

/// One thread's share of a restore. It calls its argument after each small step, so that a background restore can
/// yield the CPU.
pub type Work<'w> = dyn Fn(&mut dyn FnMut()) + Sync + 'w;

/// Runs the work on one or more threads and waits for them. The number is the most threads that would be useful.
/// The result of a restore does not depend on the threads.
pub type Workers<'w> = dyn Fn(usize, &Work<'_>) + 'w;

/// Runs all tasks. Returns their results in order, and the state that each thread kept between its tasks.
pub fn run_all<T: Send, S: Default + Send, R: Send>(
    workers: &Workers<'_>,
    tasks: Vec<T>,
    run: impl Fn(T, &mut S, &mut dyn FnMut()) -> R + Sync,
) -> (Vec<R>, Vec<S>) {
    let count = tasks.len();
    let queue = Mutex::new(tasks.into_iter().enumerate());
    let (results, states) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    workers(count, &|pause| {
        let mut state = S::default();
        for (number, task) in std::iter::from_fn(|| queue.lock().next()) {
            let result = run(task, &mut state, pause);
            results.lock().push((number, result));
        }
        states.lock().push(state);
    });
    let mut results = results.into_inner();
    assert_eq!(results.len(), count, "the workers did not run the work");
    results.sort_unstable_by_key(|(number, _)| *number);
    (results.into_iter().map(|(_, result)| result).collect(), states.into_inner())
}
