//! Compares the advisor with fixed shapes, in worlds where the best shape depends on the kind of task.
//!
//! Jobs of four kinds alternate. Each gets its advice from a real knowledge base, and reports its outcome and tokens to
//! it. The advisor's cost estimates are off by a random factor, and its only information about a kind is whether it is
//! sequential.

use anthill_actors::shapes::advisor::{AdvisorOption, advise};
use anthill_contracts::id::{JobId, ScopePath};
use anthill_contracts::job::choice::{ChoiceSubject, SubmissionChoice, option_signal_id};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::recall::{RunReport, RunTokenUsage};
use anthill_contracts::knowledge::signal::{EvidenceClass, FactOrigin, ScoredOutcome, Visibility};
use anthill_contracts::ports::clock::Timestamp;
use anthill_signals::base::{KnowledgeBase, KnowledgeInit};
use serde_json::json;

use crate::lots::Lots;
use crate::{Progress, Report, Target, WorldPatch, for_each_seed};

const SHAPES: [&str; 4] = ["single", "fan-out", "width", "debate"];

/// Each kind with the range of each shape's rate of success.
const KINDS: [(&str, [[f64; 2]; 4]); 4] = [
    ("sequential", [[0.6, 0.9], [0.2, 0.5], [0.7, 0.95], [0.5, 0.9]]),
    ("parallel", [[0.15, 0.45], [0.7, 0.95], [0.2, 0.55], [0.2, 0.5]]),
    ("checkable", [[0.15, 0.35], [0.1, 0.3], [0.55, 0.85], [0.2, 0.5]]),
    ("contested", [[0.1, 0.3], [0.1, 0.3], [0.15, 0.4], [0.6, 0.9]]),
];

/// The range of each shape's mean tokens.
const TOKENS: [[f64; 2]; 4] = [[1e4, 1e4], [1.2e4, 2.5e4], [1.4e4, 3e4], [1.6e4, 4e4]];

/// The standard deviation of the logarithm of a job's cost, and of an estimate's error.
const SPREAD: f64 = 0.3;

/// Jobs of each kind from which the advisor learns, and further ones on which it is measured.
const JOBS: (usize, usize) = (200, 100);

const BEGIN_MS: u64 = 1_700_000_000_000;
const JOB_MS: u64 = 300_000;

/// The expected cost and successes of some jobs.
type Sum = [f64; 2];

/// The truth about one kind, and the shapes that its jobs have taken.
struct Kind {
    shapes: [Sum; 4],
    estimates: [f64; 4],
    taken: Vec<usize>,
}

/// Returns the cost per success of jobs.
fn price(jobs: impl IntoIterator<Item = Sum>) -> f64 {
    let [cost, successes] = jobs
        .into_iter()
        .fold([0.0; 2], |sum, job| [sum[0] + job[0], sum[1] + job[1]]);
    cost / successes
}

impl Kind {
    fn draw(rates: [[f64; 2]; 4], lots: &mut Lots) -> Self {
        let shapes = [0, 1, 2, 3]
            .map(|shape| [TOKENS[shape], rates[shape]].map(|[low, high]| low + (high - low) * lots.share()));
        Self {
            estimates: shapes.map(|[tokens, _]| tokens * (SPREAD * lots.normal()).exp()),
            shapes,
            taken: Vec::new(),
        }
    }

    fn jobs(&self, range: std::ops::Range<usize>) -> impl Iterator<Item = Sum> {
        self.taken[range].iter().map(|shape| self.shapes[*shape])
    }

    fn best(&self) -> f64 {
        self.shapes
            .iter()
            .map(|shape| price([*shape]))
            .fold(f64::INFINITY, f64::min)
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "tokens are positive, and few"
)]
fn world(seed: u64) -> [Kind; 4] {
    let mut lots = Lots::of(&[seed]);
    let mut kinds = KINDS.map(|(_, rates)| Kind::draw(rates, &mut lots));
    let mut base = KnowledgeBase::open(KnowledgeInit {
        node: 1,
        inc: 1,
        now: BEGIN_MS,
        ..KnowledgeInit::default()
    });
    let spec: JobSpec =
        serde_json::from_value(json!({ "name": "lab", "goal": "work" })).expect("the smallest job");
    for number in 0..(JOBS.0 + JOBS.1) * KINDS.len() {
        let (name, kind) = (KINDS[number % KINDS.len()].0, &mut kinds[number % KINDS.len()]);
        let (now, scope) = (
            BEGIN_MS + number as u64 * JOB_MS,
            format!("shape/{name}").parse::<ScopePath>().expect("a scope"),
        );
        let order = if name == "parallel" {
            [1, 0, 2, 3]
        } else {
            [0, 1, 2, 3]
        };
        let records = base.track_records(
            FactOrigin::tenant_number(&spec.tenant),
            &scope,
            &order.map(|shape| option_signal_id(SHAPES[shape])),
            now,
        );
        let candidates = order.iter().zip(records).map(|(shape, record)| AdvisorOption {
            name: SHAPES[*shape].to_owned(),
            record,
            cost: record.tokens[0],
            estimate: kind.estimates[*shape],
        });
        let advice = advise(&candidates.collect::<Vec<_>>(), "");
        let shape = order[advice.chosen];
        kind.taken.push(shape);
        let choice = SubmissionChoice {
            subject: ChoiceSubject::Shape,
            node: None,
            scope: Some(scope),
            taken: SHAPES[shape].to_owned(),
            why: advice.reason,
            options: advice.options,
        };
        let receipt = choice
            .receipt(JobId::new(now, number as u128), &spec, 0)
            .expect("it has a scope");
        let [tokens, rate] = kind.shapes[shape];
        let outcome = ScoredOutcome {
            receipt_id: receipt.receipt_id,
            score_milli: 1000 * u16::from(lots.is(rate)),
            class: EvidenceClass::Verifier,
            harm: false,
            at: Timestamp(now),
        };
        let tokens_in = (tokens * (SPREAD * lots.normal() - SPREAD * SPREAD / 2.0).exp()) as u64;
        let report = RunReport {
            receipt,
            outcomes: vec![outcome],
            proposals: Vec::new(),
            share: Visibility::Tenant,
            at: Timestamp(now),
            spent: Some(RunTokenUsage {
                tokens_in,
                tokens_out: 0,
            }),
            refused: false,
            version: None,
        };
        base.record_outcome(&report, now);
        base.tick(now);
    }
    kinds
}

/// Runs the experiment.
pub fn run(patch: &WorldPatch, progress: Progress<'_>) -> Report {
    let seeds = patch.seeds.unwrap_or(100);
    let worlds = for_each_seed(seeds, patch.seed.unwrap_or(1), progress, world);
    let mut report = Report::new("advisor", patch.clone(), seeds);
    for (phase, range) in [("first_200", 0..JOBS.0), ("after_200", JOBS.0..JOBS.0 + JOBS.1)] {
        let mut add = |name: String, most: f64, of: &dyn Fn(&[Kind; 4]) -> f64| {
            let values: Vec<f64> = worlds.iter().map(of).collect();
            report.mean(&name, &values);
            if range.start > 0 {
                let within = values.iter().filter(|value| **value <= most).count();
                report.figure(
                    &format!("{name}_worlds_within"),
                    within as f64 / values.len() as f64,
                );
                report.target(&name, Target::AtMost(most));
            }
        };
        for (position, (name, _)) in KINDS.iter().enumerate() {
            add(format!("{phase}_{name}_over_best"), 1.15, &|kinds| {
                price(kinds[position].jobs(range.clone())) / kinds[position].best()
            });
        }
        add(format!("{phase}_all_over_best_single_shape"), 1.0, &|kinds| {
            let fixed = (0..SHAPES.len()).map(|shape| price(kinds.iter().map(|kind| kind.shapes[shape])));
            price(kinds.iter().flat_map(|kind| kind.jobs(range.clone())))
                / fixed.fold(f64::INFINITY, f64::min)
        });
    }
    report
}

#[cfg(test)]
mod tests;
