//! A replay node: the runtime's knowledge base, queried before each run and updated with its outcome, using the same
//! calls and parameters as production.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ModelName, ScopePath, TaskId, TenantId};
use anthill_contracts::job::spec::Quality;
use anthill_contracts::knowledge::recall::{
    ModelOption, RecallRequest, RunReport, RunTokenUsage, SIGNAL_TOKENS_SHOWN_MAX, SIGNALS_SHOWN_MAX,
};
use anthill_contracts::knowledge::signal::{
    BundleClass, EvidenceClass, FactOrigin, Polarity, Proposal, Receipt, ScoredOutcome, SignalBody, Trigger,
    Visibility, worker_receipt,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::Price;
use anthill_signals::base::{Contribution, KnowledgeBase, KnowledgeInit};
use anthill_signals::facts::exchange::FactExchange as _;

/// The schema of the actions between which a run of a role with several ways of working chooses.
const WAY: &str = "way";

/// Tokens that a run is taken to need on average, whatever the model; the price of a token follows from that.
const TOKENS_PER_RUN: f64 = 10_000.0;

/// When replays begin, in milliseconds since 1970.
const BEGIN_MS: u64 = 1_700_000_000_000;

/// A task every half a minute.
const TASK_MS: u64 = 30_000;

/// How often a node does what time asks for. The runtime does so every ten seconds; what hangs on it takes hours to show.
const TICK_MS: u64 = 600_000;

/// One task as a node meets it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    /// The seed of the replay.
    pub(super) seed: u64,
    /// The number of the task in its order.
    pub(super) number: usize,
    /// The place of its kind.
    pub(super) kind: usize,
    /// Models whose work on it was refused before.
    pub(super) tier: usize,
}

impl Turn {
    /// When it comes.
    const fn now(&self) -> u64 {
        BEGIN_MS + self.number as u64 * TASK_MS
    }
}

/// The kind of task at the top of all others of a replay.
fn top() -> ScopePath {
    "replay".parse().expect("a name is a scope")
}

fn way(arm: usize) -> String {
    format!("\"way-{arm}\"")
}

fn model(arm: usize) -> ModelName {
    format!("replay/model-{arm}")
        .parse()
        .expect("a provider and a name are a model")
}

/// With what runs of a model are made; each is of a family of its own.
fn bundle(arm: usize) -> BundleClass {
    let class = u16::try_from(arm + 1).unwrap_or(u16::MAX);
    BundleClass {
        family: class,
        exact: class,
    }
}

/// One node.
pub(super) struct Node {
    base: KnowledgeBase,
    ways: Vec<String>,
    models: Vec<ModelOption>,
    /// Who says how good the work is.
    judge: EvidenceClass,
    ticked: u64,
}

impl Node {
    /// A node that knows nothing but its own name.
    fn blank(number: usize, judge: EvidenceClass) -> Self {
        Self {
            base: KnowledgeBase::open(KnowledgeInit {
                node: number as u64 + 1,
                inc: 1,
                now: BEGIN_MS,
                ..KnowledgeInit::default()
            }),
            ways: Vec::new(),
            models: Vec::new(),
            judge,
            ticked: BEGIN_MS,
        }
    }

    /// A node whose bundle lists this number of ways of working, the usual one first. Answers are known beforehand.
    pub(super) fn with_ways(number: usize, count: usize) -> Self {
        let mut node = Self::blank(number, EvidenceClass::Test);
        node.ways = (0..count).map(way).collect();
        for args in &node.ways {
            let contribution = Contribution {
                scope: top(),
                proposal: Proposal {
                    polarity: Polarity::Do,
                    body: SignalBody::Action {
                        schema: WAY.to_owned(),
                        args: args.clone(),
                    },
                    trigger: Trigger::default(),
                    parents: Vec::new(),
                    source: "replay".to_owned(),
                },
                tenant: FactOrigin::tenant_number(&TenantId::default()),
                share: Visibility::Tenant,
                born_in: None,
                bundle: BundleClass::default(),
            };
            node.base
                .contribute(&contribution, BEGIN_MS)
                .expect("a plain action is accepted");
        }
        node
    }

    /// A node whose jobs list models, small to large, that cost this much per run on average, in millionths of a US
    /// dollar. A check says what is good.
    pub(super) fn with_models(costs: &[f64]) -> Self {
        let mut node = Self::blank(0, EvidenceClass::Verifier);
        let options = costs.iter().enumerate().map(|(arm, cost)| ModelOption {
            model: model(arm),
            bundle: bundle(arm),
            price: Some(price(*cost)),
            state: BTreeMap::new(),
            schemas: Vec::new(),
            reads_text: false,
            refused: false,
        });
        node.models = options.collect();
        node
    }

    /// What the node's knowledge says before a run.
    fn recall(&mut self, turn: Turn) -> Receipt {
        let number = turn.number as u128 + 1;
        let job_id = JobId::new(turn.now(), number);
        let task_id = TaskId::derive(job_id, "work", None);
        let parts = [turn.seed.to_le_bytes(), (turn.number as u64).to_le_bytes()];
        let scope = top().child(&format!("kind-{}", turn.kind));
        let ask = RecallRequest {
            receipt_id: worker_receipt(task_id, turn.tier),
            job_id,
            task_id,
            seed: Digest::of_parts(parts.iter().map(<[u8; 8]>::as_slice)),
            // Each task is a job of its own, so what is known now is what was known when its job began.
            cut: None,
            peers: 1,
            tenant: TenantId::default(),
            scope: scope.expect("two levels are allowed"),
            bundle: BundleClass::default(),
            text: String::new(),
            state: BTreeMap::new(),
            schemas: self.ways.first().map(|_| WAY.to_owned()).into_iter().collect(),
            ways: BTreeMap::from([(WAY.to_owned(), self.ways.clone())]),
            reads_text: false,
            tokens_max: SIGNAL_TOKENS_SHOWN_MAX,
            slots_max: SIGNALS_SHOWN_MAX,
            models: self.models.clone(),
            quality_min: Quality::default(),
            judge: self.judge,
        };
        self.base.register_models(&ask, turn.now());
        self.base.recall(&ask, turn.now())
    }

    /// The way in which a run works, and its receipt. A run that is shown none works in the usual way, the first.
    pub(super) fn way(&mut self, turn: Turn) -> (usize, Receipt) {
        let receipt = self.recall(turn);
        let mut shown = receipt.exposures.iter().filter(|exposure| exposure.kept);
        let place = shown.find_map(|exposure| match &exposure.body {
            SignalBody::Action { args, .. } if exposure.polarity == Polarity::Do => {
                self.ways.iter().position(|way| way == args)
            }
            _ => None,
        });
        (place.unwrap_or(0), receipt)
    }

    /// The model of a run, and its receipt; `refused` is the largest one whose work on the task was refused.
    pub(super) fn model(&mut self, turn: Turn, refused: Option<usize>) -> (usize, Receipt) {
        for option in &mut self.models {
            option.refused = false;
        }
        if let Some(refused) = refused {
            ModelOption::refuse(&mut self.models, &model(refused));
        }
        let receipt = self.recall(turn);
        let chosen = self
            .models
            .iter()
            .position(|option| Some(&option.model) == receipt.model.as_ref());
        // Where the knowledge chooses none, the next one takes over.
        let next = refused.map_or(0, |refused| refused + 1);
        (chosen.unwrap_or(next), receipt)
    }

    /// Takes in how a run ended: whether its work passed, and what it cost with the model of this place.
    pub(super) fn learn(&mut self, turn: Turn, receipt: Receipt, passed: bool, spent: Option<(usize, f64)>) {
        let now = turn.now();
        let outcome = ScoredOutcome {
            receipt_id: receipt.receipt_id,
            score_milli: if passed { 1000 } else { 0 },
            class: self.judge,
            harm: false,
            at: Timestamp(now),
        };
        let report = RunReport {
            receipt,
            outcomes: vec![outcome],
            proposals: Vec::new(),
            share: Visibility::Tenant,
            at: Timestamp(now),
            spent: spent.map(|(model, cost)| self.spent(model, cost)),
            refused: !passed,
            version: None,
        };
        self.base.record_outcome(&report, now);
    }

    /// The tokens that a run with this model has taken, by what it cost.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a cost is positive, and far below 2^63"
    )]
    fn spent(&self, model: usize, cost: f64) -> RunTokenUsage {
        let price = self.models[model].price;
        let rate = price.map_or(1, |price| price.rates.input.max(1));
        RunTokenUsage {
            tokens_in: (cost * 1e6 / rate as f64).round() as u64,
            tokens_out: 0,
        }
    }

    /// Does what time asks for, where it is time.
    pub(super) fn tick(&mut self, turn: Turn) {
        if turn.now() >= self.ticked + TICK_MS {
            self.ticked = turn.now();
            self.base.tick(self.ticked);
        }
    }

    /// Takes everything that another node holds and this one misses.
    pub(super) fn pull(&mut self, from: &Self, turn: Turn) {
        let delta = from
            .base
            .replica()
            .delta(&self.base.replica().versions(), usize::MAX);
        self.base.receive(delta, turn.now());
    }
}

/// The price of a token with which a run costs this on average.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a cost is positive, and far below 2^63"
)]
fn price(cost: f64) -> Price {
    Price::flat((cost * 1e6 / TOKENS_PER_RUN).round() as u64, 0)
}
