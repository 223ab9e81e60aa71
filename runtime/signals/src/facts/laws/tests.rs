//! The randomized searches pass on correct code and detect each seeded bug.

use anthill_kit::extent::extent;

use super::{Tally, hunt, tally};
use crate::facts::replica::MergeMutants;

#[test]
fn replicas_converge_after_every_schedule() {
    let seeds = extent(1_000, 5_000);
    // Two halves at once: a schedule knows nothing of another.
    let halves = [0..seeds, seeds..2 * seeds];
    let tallies = std::thread::scope(|scope| {
        let hunts = halves.map(|seeds| scope.spawn(|| tally(MergeMutants::default(), seeds)));
        hunts.map(|hunt| hunt.join().expect("a hunt ends"))
    });
    eprintln!("{tallies:?}");
    for half in tallies {
        let Tally { fair, foul, .. } = half;
        assert_eq!(half.broken, None, "after this schedule a law is broken");
        assert_eq!((fair, foul), extent((500, 500), (2_500, 2_500)));
        // What the foul ones are for happens in them.
        assert!(half.repaired > 0 && half.repaired < foul, "{half:?}");
        assert!(
            half.parked > extent(20, 100) && half.equivocations > extent(20, 100),
            "{half:?}"
        );
        assert!(half.others > extent(200, 1_000), "{half:?}");
    }
}

#[test]
fn finds_merge_by_wall_clock() {
    let bugs = MergeMutants {
        merge_by_wall_clock: true,
        ..MergeMutants::default()
    };
    assert!(hunt(bugs, 0..1_000).is_some());
}

#[test]
fn finds_decay_inside_merge() {
    let bugs = MergeMutants {
        decay_inside_merge: true,
        ..MergeMutants::default()
    };
    assert!(hunt(bugs, 0..1_000).is_some());
}

#[test]
fn finds_tomb_resurrection() {
    let bugs = MergeMutants {
        tomb_resurrection: true,
        ..MergeMutants::default()
    };
    assert!(hunt(bugs, 0..1_000).is_some());
}

#[test]
fn each_search_fails_only_with_its_seeded_bug() {
    for planted in super::Planted::ALL {
        assert!(planted.hunt(0..1_000).is_some(), "{planted:?} is not found");
        assert_eq!(planted.hunt_without(0..extent(300, 2_000)), None, "{planted:?}");
    }
}
