//! A simulated node with a real replica, writer and view. For each task it follows the production steps: read the
//! posteriors, sample, act, credit the outcome, and vote if something has broken.

use anthill_contracts::id::{SignalId, TaskId};
use anthill_contracts::knowledge::signal::{Arm, BundleClass, EvidenceClass, FactOrigin};
use anthill_signals::beliefs::credit::{self, CreditedRun, CreditedSignal};
use anthill_signals::beliefs::view::{BeliefCache, ReadContext};
use anthill_signals::beliefs::votes;
use anthill_signals::choice::draw::{self, PosteriorReshaping};
use anthill_signals::facts::fact::{ScopeId, Stamp};
use anthill_signals::facts::replica::Replica;
use anthill_signals::facts::writer::FactWriter;
use anthill_signals::params::Params;

/// With what all runs of these worlds are made.
pub(super) const BUNDLE: BundleClass = BundleClass { family: 1, exact: 1 };

/// One node.
#[derive(Debug, Clone)]
pub struct Node {
    /// Its facts.
    pub replica: Replica,
    /// Who writes its own.
    pub writer: FactWriter,
    /// What it thinks of the others.
    pub view: BeliefCache,
}

/// One task as a node meets it.
#[derive(Debug, Clone, Copy)]
pub struct Turn<'a> {
    /// The task; its draws hang on it.
    pub task: TaskId,
    /// The kind of task.
    pub scope: ScopeId,
    /// What may be done, one of them at a time.
    pub strategies: &'a [SignalId],
    /// When.
    pub now: u64,
    /// The numbers of the layer.
    pub params: &'a Params,
}

/// What a node has decided.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Choice {
    /// The place of the strategy.
    pub strategy: usize,
    /// Its expected gain.
    pub mean: f64,
}

impl Node {
    /// A node of the only tenant that knows nothing.
    pub fn new(number: usize, params: &Params) -> Self {
        let node = number as u64 + 1;
        Self::of(FactOrigin { tenant: 1, node }, params)
    }

    /// A node that knows nothing and writes as this origin.
    pub fn of(origin: FactOrigin, params: &Params) -> Self {
        Self {
            replica: Replica::new(params),
            writer: FactWriter::new(origin, Stamp::default()),
            view: BeliefCache::empty(origin),
        }
    }

    /// Chooses the strategy with the largest draw.
    pub fn choose(&mut self, turn: &Turn<'_>) -> Choice {
        self.view
            .refresh(&self.replica, turn.scope, turn.now, turn.params);
        let reading = self.reader(turn).reader(&self.replica);
        let posteriors: Vec<_> = turn
            .strategies
            .iter()
            .map(|signal| (*signal, reading.posterior(*signal, turn.scope)))
            .collect();
        let reach = PosteriorReshaping::for_scope(&reading, turn.scope);
        let draws = posteriors
            .iter()
            .map(|(signal, posterior)| (*signal, reach.reshaped(*posterior)));
        let strategy = draw::largest_sample(turn.task, draws).map_or(0, |(place, _)| place);
        Choice {
            strategy,
            mean: posteriors[strategy].1.mean,
        }
    }

    /// Takes in how the task came out.
    pub fn learn(&mut self, turn: &Turn<'_>, choice: Choice, y: f64) {
        let signal = turn.strategies[choice.strategy];
        let Self {
            replica,
            writer,
            view,
        } = self;
        let reader = ReadContext {
            view,
            bundle: BUNDLE,
            now: turn.now,
            params: turn.params,
        };
        votes::discount_cell(replica, writer, &reader, turn.scope, signal);
        let shown = [CreditedSignal {
            signal,
            mean: choice.mean,
            is_shown: true,
            is_self_proposed: false,
            lesson: None,
        }];
        let run = CreditedRun {
            scope: turn.scope,
            bundle: BUNDLE,
            y,
            class: EvidenceClass::Test,
            arm: Arm::Treated,
            signals: &shown,
            harm: false,
            now: turn.now,
        };
        credit::credit_run_weighted(replica, writer, turn.params, &run, |origin| view.weight(origin));
        votes::vote(
            replica,
            writer,
            &reader,
            turn.scope,
            turn.strategies.iter().copied(),
        );
    }

    /// Looks at all facts anew.
    pub fn look(&mut self, now: u64, params: &Params) {
        self.view = BeliefCache::compute(&self.replica, self.writer.origin, now, params);
    }

    /// Hears what others have voted for; see [`votes::confirm_votes`].
    pub fn second(&mut self, now: u64, params: &Params) {
        let Self {
            replica,
            writer,
            view,
        } = self;
        view.update_alarm(replica, now, params);
        let has_votes = |scope: &ScopeId| {
            let mut cells = replica.scope_cells(*scope);
            cells.any(|(_, cell)| !cell.votes.is_empty())
        };
        let scopes: Vec<ScopeId> = replica.scopes_with_evidence().filter(has_votes).collect();
        for scope in &scopes {
            view.refresh(replica, *scope, now, params);
        }
        if view.is_alarmed() || !scopes.is_empty() {
            let reader = ReadContext {
                view,
                bundle: BUNDLE,
                now,
                params,
            };
            votes::confirm_votes(replica, writer, &reader);
        }
    }

    /// Takes everything that another node holds and this one misses.
    pub fn pull(&mut self, from: &Self, now: u64) {
        let delta = from.replica.delta(&self.replica.versions(), usize::MAX);
        self.replica.merge_delta(delta, now, |_, _| {});
    }

    fn reader<'a>(&'a self, turn: &'a Turn<'_>) -> ReadContext<'a> {
        ReadContext {
            view: &self.view,
            bundle: BUNDLE,
            now: turn.now,
            params: turn.params,
        }
    }
}
