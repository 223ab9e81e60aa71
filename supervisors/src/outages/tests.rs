//! Outages do not count toward wall-time budgets.

use anthill_contracts::ports::clock::Timestamp;
use tokio::time::{Instant, sleep};

use super::*;

/// The paused clock of the test's runtime.
struct Paused(Instant);

impl Clock for Paused {
    fn now(&self) -> Timestamp {
        Timestamp(0)
    }

    fn mono(&self) -> Duration {
        self.0.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn a_timer_is_extended_by_the_length_of_an_outage() {
    let seconds = Duration::from_secs;
    let clock = Arc::new(Paused(sleep(Duration::ZERO).deadline()));
    let outages = Outages::new(Arc::clone(&clock) as _);
    let outage = async {
        sleep(seconds(4)).await;
        outages.start();
        sleep(seconds(60)).await;
        outages.start();
        assert_eq!(outages.uptime(), seconds(4));
        outages.end();
    };
    tokio::join!(outages.sleep(seconds(10)), outage);
    assert_eq!((clock.mono(), outages.uptime()), (seconds(70), seconds(10)));
}
