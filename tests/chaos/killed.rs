//! `kill -9` at any moment of a new or resumed job: the brief is the same, no step is repeated, and nothing that was
//! displayed is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use anthill_kit::extent::endurance;
use anthill_kit::running::Running;
use anthill_kit::wait::{wait_for, wait_up_to};

use crate::fixture::{Colony, SLOW, Undisturbed};
use crate::history::History;
use crate::seed::dice;

/// Jobs that must have been hit while they were under way: usually, in full, and where somebody waits for it.
const JOBS_HIT_MIN: [usize; 3] = [5, 30, 200];

/// Most jobs that are begun for each of them; what hits a third of them or fewer says nothing.
const JOBS_PER_HIT_MAX: usize = 3;

/// Most kills of one job.
const KILLS_MAX: usize = 4;

/// What the kills hit.
#[derive(Debug, Default)]
struct Hits {
    /// No frame was durable yet.
    before_the_first_frame: usize,
    /// The job had ended; its result was perhaps not written yet.
    after_the_last_frame: usize,
    /// The process had ended by itself.
    missed: usize,
    /// The job was under way: what happened last, as the journal tells it.
    under_way: BTreeMap<&'static str, usize>,
}

impl Hits {
    fn count(&mut self, killed: bool, history: &History) {
        if !killed {
            self.missed += 1;
        } else if history.is_empty() {
            self.before_the_first_frame += 1;
        } else if history.has_ended() {
            self.after_the_last_frame += 1;
        } else {
            *self.under_way.entry(history.last_kind()).or_default() += 1;
        }
    }

    fn effective(&self) -> usize {
        self.under_way.values().sum()
    }

    fn all(&self) -> usize {
        self.before_the_first_frame + self.after_the_last_frame + self.missed + self.effective()
    }
}

#[test]
fn kill_nine_at_any_moment() {
    let mut killer = Killer::new();
    let jobs_hit_min = endurance(JOBS_HIT_MIN);
    let mut jobs_hit = 0;
    let mut jobs = 0;
    while jobs_hit < jobs_hit_min {
        assert!(
            jobs < JOBS_PER_HIT_MAX * jobs_hit_min,
            "{jobs_hit} of {jobs} jobs were hit: {:?}",
            killer.hits
        );
        let before = killer.hits.effective();
        disturb(&mut killer);
        jobs += 1;
        jobs_hit += usize::from(killer.hits.effective() > before);
    }
    let effective = killer.hits.effective();
    let all = killer.hits.all();
    eprintln!(
        "{effective} of {all} kills hit {jobs_hit} of {jobs} jobs under way: {:?}",
        killer.hits
    );
}

/// One job from its beginning to its end, with some kills.
fn disturb(killer: &mut Killer) {
    // About half of the jobs are one agent in a loop of questions and tools.
    let colony = if killer.dice.bool() {
        Colony::looping()
    } else {
        Colony::new(SLOW)
    };
    let colony = colony.without_a_step_to_spare();
    let mut history = History::default();
    for _ in 0..killer.dice.usize(1..=KILLS_MAX) {
        let moment = killer.moment(colony.expected(), &history);
        let running = colony.place.launch(next_arguments(&colony, &history));
        let (was_running, shown) = kill_after(running, &moment);
        let later = colony.history();
        later.check();
        later.check_holds(&shown);
        history.check_begins(&later);
        killer.hits.count(was_running, &later);
        history = later;
        if history.has_ended() {
            break;
        }
    }
    if colony.brief().is_none() {
        colony.place.run(next_arguments(&colony, &history)).ok();
    }
    let ended = colony.history();
    history.check_begins(&ended);
    let leads = history.leads();
    assert!(
        (leads..=leads + 1).contains(&ended.leads()),
        "each process leads once"
    );
    colony.check_undisturbed();
}

/// The moment of a kill. It follows the job's progress, so it does not depend on how busy the machine is.
struct Moment {
    /// The number of events that the process prints first.
    events: usize,
    delay: Duration,
}

/// Chooses the moments, and counts what they hit.
struct Killer {
    dice: fastrand::Rng,
    hits: Hits,
}

impl Killer {
    fn new() -> Self {
        Self {
            dice: dice("kill_nine_at_any_moment"),
            hits: Hits::default(),
        }
    }

    /// Returns a random moment in the rest of a job. One in six is while the process starts.
    fn moment(&mut self, expected: &Undisturbed, history: &History) -> Moment {
        if self.dice.u8(..6) == 0 {
            let delay = expected.elapsed.mul_f64(self.dice.f64() / 2.0);
            return Moment { events: 0, delay };
        }
        let steps = expected.spent.steps;
        let left = expected.events as u64 * (steps - history.settled().steps + 1) / (steps + 1);
        Moment {
            events: self
                .dice
                .usize(1..=usize::try_from(left.max(1)).expect("a small number")),
            delay: Duration::from_millis(self.dice.u64(..70)),
        }
    }
}

/// What whoever finds the job like this types next.
fn next_arguments(colony: &Colony, history: &History) -> Vec<String> {
    if history.is_empty() {
        colony.run_arguments()
    } else {
        Colony::resume_arguments()
    }
}

/// Kills a process at a moment. Returns whether it still ran, and its output.
fn kill_after(mut running: Running, moment: &Moment) -> (bool, String) {
    wait_for("the job's events", || {
        (running.stdout().lines().count() >= moment.events || running.has_ended()).then_some(())
    });
    let ended = wait_up_to(moment.delay, || running.has_ended().then_some(()));
    let finished = match ended {
        Some(()) => running.end(),
        None => running.kill(),
    };
    let killed = finished.exit().is_none();
    if !killed {
        finished.ok();
    }
    (killed, finished.stdout())
}
