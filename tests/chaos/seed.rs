//! Seeding of the tests' random timing.

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::extent::extent;

/// The variable that plays a run again.
const VARIABLE: &str = "CHAOS_SEED";

/// The seed of the short forms; longer runs take a new one each time.
const USUAL_SEED: u64 = 1;

/// The generator of one test, and its seed in the test's output.
pub(crate) fn dice(test: &str) -> fastrand::Rng {
    #[expect(clippy::disallowed_methods, reason = "the one switch of these tests")]
    let given = std::env::var(VARIABLE).ok();
    let seed = given.map_or_else(
        || extent(USUAL_SEED, SystemClock::new().now().0),
        |text| text.parse().expect("the seed is a number"),
    );
    eprintln!("{test}: {VARIABLE}={seed}");
    fastrand::Rng::with_seed(seed)
}
