//! Routing: decisions, measures, and a world in which the better model depends on the kind of document.

use std::collections::BTreeMap;

use anthill_contracts::id::{JobId, ReceiptId, TaskId, TenantId};
use anthill_contracts::job::spec::Quality;
use anthill_contracts::knowledge::recall::{ModelOption, RecallRequest, RunReport};
use anthill_contracts::knowledge::signal::{
    Arm, EvidenceClass, FactOrigin, Polarity, Receipt, ScoredOutcome, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;

use super::*;
use crate::base::{KnowledgeBase, KnowledgeInit};
use crate::beliefs::view::BeliefCache;
use crate::beliefs::{audit, credit, heterogeneity, trust};
use crate::facts::dedup;
use crate::facts::fact::EvidenceCell;
use crate::params::Params;

const NOW: u64 = 1_800_000_000_000;

/// A run every ten minutes.
const STEP_MS: u64 = 10 * 60 * 1000;

/// A model of the world: what it costs, and what a run with it takes.
struct Kind {
    name: &'static str,
    price: Price,
    tokens: RunTokenUsage,
}

const fn price(usd_micro_per_million_in: u64, usd_micro_per_million_out: u64) -> Price {
    Price::flat(usd_micro_per_million_in, usd_micro_per_million_out)
}

/// A small model that writes more, and a large one that costs ten times as much.
const MODELS: [Kind; 2] = [
    Kind {
        name: "local/small",
        price: price(200_000, 800_000),
        tokens: RunTokenUsage {
            tokens_in: 3_000,
            tokens_out: 500,
        },
    },
    Kind {
        name: "openai/large",
        price: price(2_500_000, 10_000_000),
        tokens: RunTokenUsage {
            tokens_in: 3_000,
            tokens_out: 300,
        },
    },
];

const SCOPES: [&str; 2] = ["read/markdown", "read/html"];

/// How often each model succeeds with each kind of document.
type Truth = [[f64; 2]; 2];

/// The small one is good for markdown and bad for html; the large one is good for both.
const TRUTH: Truth = [[0.92, 0.25], [0.95, 0.93]];

/// A fleet of one node that works and learns.
struct World {
    base: KnowledgeBase,
    seed: u64,
    number: u32,
    now: u64,
    /// Who says how good the work is.
    judge: EvidenceClass,
    /// Whether checks refuse what is bad.
    refuses: bool,
}

/// What some runs came to.
#[derive(Debug, Default, Clone, Copy)]
struct Tally {
    runs: u32,
    /// Runs with the model that an oracle would take.
    right: u32,
    /// Expected successes, and what the runs cost in millionths of a dollar.
    success: f64,
    cost: f64,
    oracle_success: f64,
    oracle_cost: f64,
}

impl Tally {
    fn share_right(&self) -> f64 {
        f64::from(self.right) / f64::from(self.runs)
    }

    /// Cost per success, as a multiple of the oracle's.
    fn over_oracle(&self) -> f64 {
        (self.cost / self.success) / (self.oracle_cost / self.oracle_success)
    }
}

fn model(place: usize) -> ModelName {
    MODELS[place].name.parse().expect("a model's name")
}

fn bundle(place: usize) -> BundleClass {
    let number = u16::try_from(place).expect("two models") + 1;
    BundleClass {
        family: number,
        exact: number,
    }
}

fn cost(place: usize) -> f64 {
    let Kind { price, tokens, .. } = &MODELS[place];
    ExpectedTokenUsage::of([tokens.tokens_in as f64, tokens.tokens_out as f64], 1.0).cost(Some(*price))
}

/// The model that an oracle takes: the cheapest per success of those that are good enough, else the best.
fn oracle(truth: &Truth, scope: usize, quality_min: f64) -> usize {
    let success = |place: &usize| truth[*place][scope];
    let paid = |place: &usize| cost(*place) / success(place);
    let places = || 0..MODELS.len();
    let enough = places().filter(|place| success(place) >= quality_min);
    let cheapest = enough.min_by(|left, right| paid(left).total_cmp(&paid(right)));
    let best = || places().max_by(|left, right| success(left).total_cmp(&success(right)));
    cheapest.or_else(best).expect("there are models")
}

fn options() -> Vec<ModelOption> {
    let option = |place: usize| ModelOption {
        model: model(place),
        bundle: bundle(place),
        price: Some(MODELS[place].price),
        state: BTreeMap::new(),
        schemas: Vec::new(),
        reads_text: true,
        refused: false,
    };
    (0..MODELS.len()).map(option).collect()
}

impl World {
    fn new(seed: u64) -> Self {
        let opening = KnowledgeInit {
            node: 7,
            inc: 1,
            now: NOW,
            ..KnowledgeInit::default()
        };
        Self {
            base: KnowledgeBase::open(opening),
            seed,
            number: 0,
            now: NOW,
            judge: EvidenceClass::Test,
            refuses: false,
        }
    }

    fn ask(&self, scope: usize) -> RecallRequest {
        let job_id = JobId::new(self.seed, u128::from(self.number));
        let task_id = TaskId::derive(job_id, "read", Some(self.number));
        RecallRequest {
            receipt_id: ReceiptId::derive(task_id, "worker"),
            job_id,
            task_id,
            seed: anthill_contracts::digest::Digest::of(task_id.as_bytes()),
            cut: None,
            peers: 1,
            tenant: TenantId::default(),
            scope: SCOPES[scope].parse().expect("a scope"),
            bundle: bundle(1),
            text: "What caused the outage?".to_owned(),
            state: BTreeMap::new(),
            schemas: Vec::new(),
            reads_text: true,
            ways: BTreeMap::new(),
            tokens_max: 512,
            slots_max: 8,
            models: options(),
            quality_min: Quality(800),
            judge: self.judge,
        }
    }

    /// Makes one run, and answers its receipt and the place of its model.
    fn run(&mut self, truth: &Truth, scope: usize) -> (Receipt, usize) {
        let ask = self.ask(scope);
        self.base.register_models(&ask, self.now);
        let receipt = self.base.recall(&ask, self.now);
        let place = (0..MODELS.len())
            .find(|place| receipt.model == Some(model(*place)))
            .unwrap_or(1);
        let lot = draw::sample_uniform(
            *b"lot ",
            ask.task_id,
            SignalId::of_parts(&[&self.seed.to_le_bytes()]),
        );
        let succeeds = lot < truth[place][scope];
        let outcome = ScoredOutcome {
            receipt_id: receipt.receipt_id,
            score_milli: if succeeds { 1000 } else { 0 },
            class: EvidenceClass::Test,
            harm: false,
            at: Timestamp(self.now),
        };
        let conclusion = RunReport {
            receipt: receipt.clone(),
            outcomes: vec![outcome],
            proposals: Vec::new(),
            share: Visibility::Tenant,
            at: Timestamp(self.now),
            spent: Some(MODELS[place].tokens),
            refused: self.refuses && !succeeds,
            version: None,
        };
        self.base.record_outcome(&conclusion, self.now);
        self.number += 1;
        self.now += STEP_MS;
        (receipt, place)
    }

    /// So many runs, of both kinds in turn.
    fn runs(&mut self, truth: &Truth, count: u32) -> Tally {
        let mut tally = Tally::default();
        for number in 0..count {
            let scope = (number % 2) as usize;
            let (_, place) = self.run(truth, scope);
            let best = oracle(truth, scope, 0.8);
            tally.runs += 1;
            tally.right += u32::from(place == best);
            tally.success += truth[place][scope];
            tally.cost += cost(place);
            tally.oracle_success += truth[best][scope];
            tally.oracle_cost += cost(best);
        }
        tally
    }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

#[test]
fn routing_finds_the_best_model_at_near_oracle_cost() {
    let mut right = Vec::new();
    let mut over = Vec::new();
    for seed in 0..10 {
        let mut world = World::new(seed);
        world.runs(&TRUTH, 300);
        let tally = world.runs(&TRUTH, 300);
        right.push(tally.share_right());
        over.push(tally.over_oracle());
    }
    assert!(mean(&right) >= 0.9, "right {right:?}");
    assert!(mean(&over) <= 1.15, "cost per success over the oracle's {over:?}");
}

#[test]
fn degraded_small_model_is_abandoned() {
    let broken: Truth = [[0.2, 0.25], TRUTH[1]];
    let mut right = Vec::new();
    for seed in 0..10 {
        let mut world = World::new(seed);
        world.runs(&TRUTH, 400);
        world.runs(&broken, 100);
        right.push(world.runs(&broken, 200).share_right());
    }
    assert!(mean(&right) >= 0.9, "right {right:?}");
}

#[test]
fn improved_small_model_is_adopted() {
    let good: Truth = [[0.92, 0.92], TRUTH[1]];
    let mut right = Vec::new();
    for seed in 0..10 {
        let mut world = World::new(seed);
        world.runs(&TRUTH, 400);
        world.runs(&good, 1_200);
        right.push(world.runs(&good, 200).share_right());
    }
    assert!(mean(&right) >= 0.8, "right {right:?}");
}

/// Facts of four origins that agree on how well a model does, and what one of them says of its tokens.
fn agreed(spent: Option<RunTokenUsage>) -> (Replica, Vec<FactOrigin>) {
    let params = Params::default();
    let mut replica = Replica::new(&params);
    let signal = dedup::signal_id(
        &"read".parse().expect("a scope"),
        Polarity::Do,
        &choice_body(&model(0)),
    );
    let origins: Vec<FactOrigin> = (1..=4).map(|node| FactOrigin { tenant: 1, node }).collect();
    for (place, origin) in origins.iter().enumerate() {
        let mut writer = FactWriter::resume(&replica, *origin, 1);
        let paths = SCOPES.map(|path| path.parse::<ScopePath>().expect("a scope"));
        for path in &paths {
            for scope in path.lineage() {
                writer.write_scope_if_new(&mut replica, &scope);
            }
        }
        for number in 0..40_u64 {
            let path = &paths[(number % 2) as usize];
            let run = credit::CreditedRun {
                scope: ScopeId::from_path(path),
                bundle: bundle(0),
                y: if number % 4 == 0 { 0.0 } else { 1.0 },
                class: EvidenceClass::Test,
                arm: Arm::Treated,
                signals: &[credit::CreditedSignal {
                    signal,
                    mean: 0.0,
                    is_shown: true,
                    is_self_proposed: false,
                    lesson: None,
                }],
                harm: false,
                now: NOW,
            };
            credit::credit_run(&mut replica, &mut writer, &params, &run);
            let Some(spent) = spent else { continue };
            // The last one says that its runs take all the tokens that there are.
            let spent = if place == 3 {
                RunTokenUsage {
                    tokens_in: TOKENS_MAX,
                    tokens_out: TOKENS_MAX,
                }
            } else {
                spent
            };
            let scopes: Vec<ScopeId> = path.lineage().map(|path| ScopeId::from_path(&path)).collect();
            let measured = RunUsage {
                signal,
                bundle: bundle(0),
                spent,
                rejected: false,
                now: NOW,
            };
            record_usage(&mut replica, &mut writer, &scopes, &measured);
        }
    }
    (replica, origins)
}

#[test]
fn token_counts_affect_neither_trust_nor_pooling() {
    let params = Params::default();
    let (without, origins) = agreed(None);
    let (with, _) = agreed(Some(MODELS[0].tokens));
    assert!(with.keys().count() > without.keys().count(), "tokens are facts");
    assert_eq!(with.signal_keys().count(), without.signal_keys().count());
    let own = origins[0];
    let weights = trust::weights(&without, own, NOW, &params);
    assert!(weights.values().all(|weight| *weight == fixed::ONE));
    assert_eq!(trust::weights(&with, own, NOW, &params), weights);
    let is_believed = |_: &CellKey, origin: FactOrigin, _: &EvidenceCell| weights.contains_key(&origin);
    assert_eq!(
        heterogeneity::caps(&with, is_believed, NOW, &params),
        heterogeneity::caps(&without, is_believed, NOW, &params)
    );
    let alike = |replica| {
        BeliefCache::compute(replica, own, NOW, &params)
            .shrinkage()
            .clone()
    };
    assert_eq!(alike(&with), alike(&without));
    assert_eq!(
        audit::novelty(&with, NOW, &params),
        audit::novelty(&without, NOW, &params)
    );
}

#[test]
fn list_and_stats_exclude_measures() {
    let mut world = World::new(3);
    world.runs(&TRUTH, 60);
    let tenant = FactOrigin::tenant_number(&TenantId::default());
    let rows = world.base.list(tenant, world.now);
    assert_eq!(rows.len(), 2, "one choice for each model: {rows:?}");
    assert!(
        rows.iter()
            .all(|row| chosen_model(&row.body).is_some() && !row.signal.is_measure())
    );
    let stats = world.base.stats(tenant, world.now);
    assert_eq!(stats.signals.values().sum::<u64>(), 2);
    assert!(
        stats.exposures <= 60,
        "each run follows one choice: {}",
        stats.exposures
    );
    let ticked = world.base.tick(world.now);
    assert!(
        ticked.facts.is_empty(),
        "no fact warns of a model: {:?}",
        ticked.facts
    );
}

#[test]
fn query_reports_token_usage_per_model() {
    let mut world = World::new(5);
    world.runs(&TRUTH, 100);
    let ask = world.ask(0);
    let query = crate::base::ExplainQuery {
        vector: None,
        tenant: ask.tenant,
        scope: ask.scope,
        text: ask.text,
        state: ask.state,
        bundle: ask.bundle,
        run: 0,
        models: ask.models,
        quality_min: ask.quality_min,
        judge: ask.judge,
    };
    let rows = world.base.query(&query, world.now).models;
    for (row, kind) in rows.iter().zip(&MODELS) {
        assert_eq!(row.model.to_string(), kind.name);
        let tokens = row.tokens_in.zip(row.tokens_out).expect("it was tried");
        assert!(
            (tokens.0 - kind.tokens.tokens_in as f64).abs() < 20.0,
            "{tokens:?}"
        );
        assert!(
            (tokens.1 - kind.tokens.tokens_out as f64).abs() < 20.0,
            "{tokens:?}"
        );
    }
    assert!((rows.iter().map(|row| row.share).sum::<f64>() - 1.0).abs() < 1e-9);
}

fn candidate(number: u8, mean: f64, price_in: Option<u64>) -> ModelCandidate {
    ModelCandidate {
        signal: SignalId::of_parts(&[&[number]]),
        posterior: Posterior {
            mean,
            sd: 0.0,
            runs: 50.0,
            data_precision: 0.0,
        },
        tokens: Some(ExpectedTokenUsage {
            input: 1000.0,
            output: 0.0,
            runs: 50.0,
        }),
        price: price_in.map(|rate| price(rate, 0)),
        is_excluded: false,
    }
}

/// A kind of task that yields half, of which the checks catch this much.
const fn kind(catch_rate: f64) -> RoutingContext {
    RoutingContext {
        baseline: 0.5,
        quality_min: 0.8,
        catch_rate,
    }
}

fn decided(candidates: &[ModelCandidate]) -> usize {
    decided_for(&kind(0.0), candidates)
}

fn decided_for(kind: &RoutingContext, candidates: &[ModelCandidate]) -> usize {
    let probed = |number: u128| {
        let task = TaskId::planning(JobId::new(1, number));
        let decision = decide(task, kind, candidates).expect("there are candidates");
        (!decision.is_probe).then_some(decision.chosen)
    };
    (0..).find_map(probed).expect("most runs are no probes")
}

#[test]
fn picks_cheapest_adequate_model_or_else_the_best() {
    let cheap = Some(100_000);
    let dear = Some(1_000_000);
    assert_eq!(decided(&[candidate(1, 0.45, dear), candidate(2, 0.35, cheap)]), 1);
    assert_eq!(
        decided(&[candidate(1, 0.45, dear), candidate(2, 0.25, cheap)]),
        0,
        "not good enough"
    );
    assert_eq!(
        decided(&[candidate(1, 0.1, dear), candidate(2, 0.25, cheap)]),
        1,
        "none is, so the best"
    );
    assert_eq!(
        decided(&[candidate(1, 0.35, None), candidate(2, 0.45, None)]),
        0,
        "both are free"
    );
    assert_eq!(
        decided(&[candidate(1, 0.2, cheap), candidate(2, 0.2, cheap)]),
        0,
        "the order decides"
    );
    assert_eq!(decide(TaskId::planning(JobId::new(1, 1)), &kind(0.0), &[]), None);
}

#[test]
fn unreliable_cheap_model_starts_only_if_checks_catch_failures() {
    let candidates = [
        candidate(1, 0.0, Some(100_000)),
        candidate(2, 0.45, Some(1_000_000)),
    ];
    let begins = |caught: f64| decided_for(&kind(caught), &candidates);
    assert_eq!(begins(1.0), 0, "its failures cost a second run and harm nothing");
    assert_eq!(begins(0.0), 1, "half of what it makes would be taken for good");
}

#[test]
fn escalation_follows_the_cheapest_order() {
    let mut candidates = [
        candidate(1, 0.0, Some(100_000)),
        candidate(2, -0.4, Some(900_000)),
        candidate(3, 0.45, Some(1_000_000)),
    ];
    candidates[0].is_excluded = true;
    assert_eq!(
        decided_for(&kind(1.0), &candidates),
        2,
        "the middle one costs as much and fails"
    );
    candidates[2].is_excluded = true;
    assert_eq!(decided_for(&kind(1.0), &candidates), 1, "it is all that is left");
    candidates[1].is_excluded = true;
    let task = TaskId::planning(JobId::new(1, 1));
    assert_eq!(decide(task, &kind(1.0), &candidates), None);
}

/// The luckiest draw among large models was seldom that of the best, and a result cost more.
#[test]
fn escalation_picks_by_expectation_without_exploring() {
    let unsure = |number: u8, mean: f64| ModelCandidate {
        posterior: Posterior {
            mean,
            ..Posterior::prior(&Params::default())
        },
        ..candidate(number, mean, Some(1_000_000))
    };
    let mut candidates = [unsure(1, 0.2), unsure(2, 0.4), unsure(3, 0.1)];
    let taken = |candidates: &[ModelCandidate]| {
        let mut counts = [0; 3];
        for number in 0..200 {
            let task = TaskId::planning(JobId::new(1, number));
            let decision = decide(task, &kind(0.0), candidates).expect("there are candidates");
            counts[decision.chosen] += 1;
        }
        counts
    };
    let first = taken(&candidates);
    assert!(first[1] < 200, "where a task begins, others are tried: {first:?}");
    candidates[0].is_excluded = true;
    assert_eq!(taken(&candidates), [0, 200, 0]);
}

#[test]
fn new_fleet_prefers_the_first_and_last_models() {
    let unknown = |number: u8| ModelCandidate {
        posterior: Posterior::prior(&Params::default()),
        tokens: None,
        ..candidate(number, 0.0, Some(u64::from(number) * 100_000))
    };
    let candidates = [1, 2, 3, 4, 5].map(unknown);
    let mut taken = [0; 5];
    for number in 0..400 {
        let task = TaskId::planning(JobId::new(1, number));
        let decision = decide(task, &kind(0.0), &candidates).expect("there are candidates");
        taken[decision.chosen] += 1;
    }
    let between: u32 = taken[1..4].iter().sum();
    assert!(taken[0] > 100 && taken[4] > 100 && between < 60, "{taken:?}");
}

#[test]
fn catch_rate_is_estimated_from_losses() {
    let losses = |lost: f64, rejected: f64| ModelLosses { lost, rejected };
    let cases = [
        ("nothing is known", vec![], 1.0, 1.0),
        ("nothing was lost", vec![losses(0.0, 0.0)], 1.0, 1.0),
        ("all of it was refused", vec![losses(8.0, 8.0)], 0.0, 0.8),
        ("none of it was", vec![losses(8.0, 0.0)], 1.0, 0.2),
        (
            "a scope leans on the one above",
            vec![losses(8.0, 0.0), losses(0.0, 0.0)],
            1.0,
            0.2,
        ),
    ];
    for (name, known, granted, expected) in cases {
        let share = catch_rate(known, granted);
        assert!((share - expected).abs() < 1e-9, "{name}: {share}");
    }
}

/// The small model fails every other time, with each kind of document.
const HALF: Truth = [[0.5, 0.5], [0.95, 0.95]];

/// The share of runs that begin with the small model, once the first runs have taught.
fn share_of_small(refuses: bool) -> f64 {
    let mut shares = Vec::new();
    for seed in 0..5 {
        let mut world = World::new(seed);
        world.judge = EvidenceClass::Verifier;
        world.refuses = refuses;
        world.runs(&HALF, 200);
        let small = (0..200).filter(|number| world.run(&HALF, number % 2).1 == 0);
        shares.push(small.count() as f64 / 200.0);
    }
    mean(&shares)
}

#[test]
fn fleet_learns_whether_checks_catch_cheap_model_failures() {
    let seen = share_of_small(true);
    let unseen = share_of_small(false);
    assert!(seen > 0.9, "what it does badly goes to the large one: {seen}");
    assert!(unseen < 0.3, "what it does badly would stay: {unseen}");
}

#[test]
fn untried_model_assumes_token_usage_of_the_others() {
    let known = candidate(1, 0.4, Some(1_000_000));
    let unknown = ModelCandidate {
        tokens: None,
        ..candidate(2, 0.4, Some(500_000))
    };
    let decision = decide(TaskId::planning(JobId::new(1, 1)), &kind(0.0), &[known, unknown]);
    let prospects = decision.expect("two candidates").estimates;
    assert!((prospects[0].cost - 1_000.0).abs() < 1e-6, "{prospects:?}");
    assert!((prospects[1].cost - 500.0).abs() < 1e-6, "{prospects:?}");
}
