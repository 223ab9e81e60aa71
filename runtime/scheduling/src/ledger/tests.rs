//! Example-based tests of the budget ledger, and a comparison with a model that recomputes every total from the list of
//! operations.

use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::Usd;
use proptest::prelude::*;

use super::*;

mod model;

fn task(index: u32) -> TaskId {
    TaskId::derive(JobId::from_bytes([7; 16]), "read", Some(index))
}

fn step(task_index: u32, seq: u32) -> StepId {
    StepId::derive(task(task_index), seq)
}

fn tokens(tokens_in: u64, tokens_out: u64) -> Amount {
    Amount {
        tokens_in,
        tokens_out,
        ..Amount::ZERO
    }
}

fn limits(tokens_in: u64, tokens_out: u64) -> BudgetLimits {
    BudgetLimits {
        tokens_in: Some(tokens_in),
        tokens_out: Some(tokens_out),
        ..BudgetLimits::default()
    }
}

fn refused(owner: LimitOwner, dimension: Dimension) -> BudgetExceeded {
    BudgetExceeded { dimension, owner }
}

#[test]
fn step_reserves_worst_case_and_pays_actual_cost() {
    let mut ledger = BudgetLedger::new(limits(100, 50));
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(80, 50)),
        Ok(ReserveOutcome::Created)
    );
    assert_eq!(
        ledger.reserve(task(1), step(1, 0), tokens(10, 1)),
        Err(refused(LimitOwner::Job, Dimension::TokensOut))
    );
    ledger.settle(step(0, 0), tokens(70, 5));
    assert_eq!(ledger.committed(), tokens(70, 5));
    assert_eq!(ledger.task_committed(task(0)), tokens(70, 5));
    assert_eq!(ledger.reserved(), Amount::ZERO);
    assert_eq!(ledger.remaining(Dimension::TokensIn), Some(30));
    assert_eq!(ledger.remaining(Dimension::Usd), None);
    assert_eq!(ledger.overrun(), Amount::ZERO);
    assert_eq!(ledger.check_invariants(), Ok(()));
}

#[test]
fn task_cannot_exceed_its_share() {
    let mut ledger = BudgetLedger::new(limits(100, 100));
    ledger.open_task(task(0), limits(20, 20));
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(21, 0)),
        Err(refused(LimitOwner::Task, Dimension::TokensIn))
    );
    assert_eq!(
        ledger.reserve(task(1), step(1, 0), tokens(90, 0)),
        Ok(ReserveOutcome::Created)
    );
    assert_eq!(
        ledger.open_reservations().collect::<Vec<_>>(),
        [(task(1), step(1, 0), tokens(90, 0))]
    );
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(5, 0)),
        Ok(ReserveOutcome::Created)
    );
    let left = |index| ledger.task_remaining(task(index), Dimension::TokensIn);
    assert_eq!((left(0), left(1)), (Some(15), None), "the other one has no share");
}

#[test]
fn reserving_a_step_again_is_idempotent() {
    let mut ledger = BudgetLedger::new(limits(100, 100));
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(60, 10)),
        Ok(ReserveOutcome::Created)
    );
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(60, 10)),
        Ok(ReserveOutcome::Unchanged)
    );
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(5, 5)),
        Ok(ReserveOutcome::Unchanged)
    );
    assert_eq!(ledger.reserved(), tokens(60, 10));
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(100, 0)),
        Ok(ReserveOutcome::Raised(tokens(100, 10)))
    );
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(101, 0)),
        Err(refused(LimitOwner::Job, Dimension::TokensIn))
    );
    assert_eq!(ledger.reserved(), tokens(100, 10));
    ledger.release(step(0, 0));
    ledger.release(step(0, 0));
    ledger.settle(step(0, 0), tokens(100, 10));
    assert_eq!(
        (ledger.committed(), ledger.reserved()),
        (Amount::ZERO, Amount::ZERO)
    );
    assert_eq!(ledger.check_invariants(), Ok(()));
}

#[test]
fn lost_step_is_charged_and_must_reserve_again() {
    let mut ledger = BudgetLedger::new(limits(100, 100));
    let worst = Amount {
        steps: 1,
        ..tokens(60, 10)
    };
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), worst),
        Ok(ReserveOutcome::Created)
    );
    ledger.mark_sent(step(0, 0));
    assert!(ledger.is_sent(step(0, 0)));
    ledger.charge_lost_call(step(0, 0), worst.model_usage());
    assert!(!ledger.is_sent(step(0, 0)), "its next time is another one");
    assert_eq!(ledger.committed(), tokens(60, 10));
    assert!(ledger.has_reservation(step(0, 0)) && !ledger.covers(step(0, 0), worst));
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), worst),
        Err(refused(LimitOwner::Job, Dimension::TokensIn))
    );
    assert_eq!(ledger.check_invariants(), Ok(()));
}

#[test]
#[should_panic(expected = "a step belongs to one task")]
fn reserving_another_tasks_step_panics() {
    let mut ledger = BudgetLedger::new(BudgetLimits::default());
    ledger
        .reserve(task(0), step(0, 0), tokens(1, 1))
        .expect("nothing limits it");
    let _refused = ledger.reserve(task(1), step(0, 0), tokens(1, 1));
}

#[test]
fn overrun_is_recorded_and_blocks_its_dimension() {
    let mut ledger = BudgetLedger::new(limits(100, 100));
    ledger
        .reserve(task(0), step(0, 0), tokens(100, 10))
        .expect("there is room");
    ledger.settle(step(0, 0), tokens(130, 4));
    assert_eq!(ledger.overrun(), tokens(30, 0));
    assert_eq!(ledger.committed(), tokens(130, 4));
    assert_eq!(ledger.remaining(Dimension::TokensIn), Some(0));
    assert_eq!(ledger.check_invariants(), Ok(()));
    assert_eq!(
        ledger.reserve(task(0), step(0, 1), tokens(1, 0)),
        Err(refused(LimitOwner::Job, Dimension::TokensIn))
    );
    // What needs nothing of the exhausted dimension goes on: a tool call after the last token.
    assert_eq!(
        ledger.reserve(task(0), step(0, 1), tokens(0, 1)),
        Ok(ReserveOutcome::Created)
    );
}

#[test]
fn agents_and_wall_time_need_no_reservation() {
    let mut ledger = BudgetLedger::new(BudgetLimits {
        agents: Some(2),
        wall: Some(anthill_contracts::job::budget::Millis(1_000)),
        ..BudgetLimits::default()
    });
    let agent = Amount {
        agents: 1,
        ..Amount::ZERO
    };
    assert_eq!(ledger.charge(Some(task(0)), agent), Ok(()));
    assert_eq!(ledger.charge(None, agent), Ok(()));
    assert_eq!(
        ledger.charge(Some(task(1)), agent),
        Err(refused(LimitOwner::Job, Dimension::Agents))
    );
    ledger.charge_unchecked(Amount {
        wall_ms: 5_000,
        ..Amount::ZERO
    });
    assert_eq!(ledger.remaining(Dimension::Wall), Some(0));
    assert_eq!(ledger.committed().wall_ms, 5_000);
    assert_eq!(ledger.check_invariants(), Ok(()));
}

#[test]
fn top_up_only_raises_limits() {
    let mut ledger = BudgetLedger::new(limits(100, 100));
    ledger.raise_limits(BudgetLimits {
        tokens_in: Some(150),
        tokens_out: Some(50),
        usd: Some(Usd(1)),
        ..BudgetLimits::default()
    });
    assert_eq!(ledger.remaining(Dimension::TokensIn), Some(150));
    assert_eq!(ledger.remaining(Dimension::TokensOut), Some(100));
    assert_eq!(ledger.remaining(Dimension::Usd), None);
}

#[test]
fn journaled_reservations_are_adopted_regardless_of_limits() {
    let mut ledger = BudgetLedger::new(limits(10, 10));
    ledger.restore_reservation(task(0), step(0, 0), tokens(25, 1));
    ledger.restore_reservation(task(0), step(0, 0), tokens(20, 2));
    assert_eq!(ledger.reserved(), tokens(25, 2));
    assert_eq!(ledger.check_invariants(), Ok(()));
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), tokens(25, 2)),
        Ok(ReserveOutcome::Unchanged)
    );
    ledger.settle(step(0, 0), tokens(4, 1));
    assert_eq!(ledger.remaining(Dimension::TokensIn), Some(6));
    assert_eq!(ledger.overrun(), Amount::ZERO);
    assert_eq!(ledger.check_invariants(), Ok(()));
}

#[test]
fn maximum_amounts_neither_overflow_nor_leak() {
    let mut ledger = BudgetLedger::new(BudgetLimits::default());
    let huge = tokens(u64::MAX, 0);
    assert_eq!(
        ledger.reserve(task(0), step(0, 0), huge),
        Ok(ReserveOutcome::Created)
    );
    assert_eq!(
        ledger.reserve(task(1), step(1, 0), tokens(1, 0)),
        Err(refused(LimitOwner::Job, Dimension::TokensIn))
    );
    ledger.restore_reservation(task(1), step(1, 0), huge);
    assert_eq!(ledger.check_invariants(), Ok(()));
    ledger.release(step(0, 0));
    ledger.release(step(1, 0));
    assert_eq!(ledger.reserved(), Amount::ZERO);
    assert_eq!(ledger.check_invariants(), Ok(()));
}

/// The check must see what it is there for, so each kind of damage is done to a sound ledger.
#[test]
fn check_detects_corruption() {
    let check = |damage: fn(&mut BudgetLedger), expected| {
        let mut ledger = BudgetLedger::new(limits(100, 100));
        ledger.open_task(task(0), limits(50, 50));
        ledger
            .reserve(task(0), step(0, 0), tokens(10, 10))
            .expect("there is room");
        ledger.charge(Some(task(0)), tokens(1, 1)).expect("there is room");
        assert_eq!(ledger.check_invariants(), Ok(()));
        damage(&mut ledger);
        assert_eq!(ledger.check_invariants(), Err(expected));
    };
    check(
        |ledger| {
            let _removed = ledger.held.remove(&step(0, 0));
        },
        LedgerInvariantError::TaskReserved(task(0)),
    );
    check(
        |ledger| ledger.job.reserve(tokens(1, 0)),
        LedgerInvariantError::JobReserved,
    );
    check(
        |ledger| ledger.job.commit(tokens(1, 0)),
        LedgerInvariantError::JobCommitted,
    );
    check(
        |ledger| ledger.job = ledger.job.with_sums(tokens(101, 0), tokens(10, 10)),
        LedgerInvariantError::JobAboveLimit(Dimension::TokensIn),
    );
    check(
        |ledger| {
            let damaged = ledger
                .task_account(task(0))
                .with_sums(tokens(0, 51), tokens(10, 10));
            ledger.tasks.insert(task(0), damaged);
        },
        LedgerInvariantError::TaskAboveLimit(task(0), Dimension::TokensOut),
    );
}

proptest! {
    // The failing input is printed; a bug that it shows becomes a named test above, not a seed in a file.
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_history_agrees_with_a_recount(
        limits in model::limits(),
        shares in prop::collection::vec(model::limits(), model::TASKS as usize),
        acts in prop::collection::vec(model::act(), 1..60),
    ) {
        model::check(limits, &shares, &acts)?;
    }
}
