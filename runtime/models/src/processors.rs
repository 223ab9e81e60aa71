//! The concurrency limit of the built-in model. It has its own module to avoid a cycle: the configuration
//! reports the limit, and the model depends on the configuration.

/// Each response occupies one CPU. A higher limit would only fill the blocking thread pool.
const CONCURRENCY_MAX: usize = 16;

/// Returns the number of responses that this machine generates concurrently.
pub(crate) fn concurrency_limit() -> usize {
    limit_for_processors(std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
}

fn limit_for_processors(processors: usize) -> usize {
    processors.min(CONCURRENCY_MAX)
}

#[cfg(test)]
mod tests;
