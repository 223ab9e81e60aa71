//! How many answers the built-in model works on at once. Apart from it, because the configuration tells this too, and is read by
//! the model.

/// An answer takes a processor to itself; more at a time than this would only fill the pool of blocking threads.
const CONCURRENCY_MAX: usize = 16;

/// Answers that are worked on at once on this machine.
pub(crate) fn answers() -> usize {
    at_once(std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
}

/// Answers that are worked on at once where there are this many processors.
fn at_once(processors: usize) -> usize {
    processors.min(CONCURRENCY_MAX)
}

#[cfg(test)]
mod tests;
