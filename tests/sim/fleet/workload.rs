//! The fault period of a history: the nodes' workload and the injected faults.

use anthill_contracts::id::{JobId, ReceiptId, ScopePath, SignalId, TaskId};
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{
    Arm, BundleClass, EvidenceClass, Exposure, Polarity, Proposal, Receipt, ScoredOutcome, SelectionReason,
    SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_fleet::Revocation;
use anthill_signals::base::{Contribution, Revocation as Unwanted};
use anthill_signals::facts::fact::TombstoneReason;

use super::Fleet;
use super::acknowledged::{Erasure, Promise, Run};
use super::node::{Process, number_of, tenant};
use super::scenario::Climate;

/// The kind of all tasks.
pub(super) fn scope() -> ScopePath {
    "read".parse().expect("a scope")
}

impl Fleet {
    /// A node works, or something goes wrong.
    pub(super) fn stir(&mut self) {
        let place = self.dice.index(self.nodes.len());
        match self.dice.between(0, 24) {
            0..=5 => self.advise(place),
            6..=12 => self.run_task(place),
            13 => self.erase(place),
            14 | 15 => self.crash(place),
            16 => {
                // A machine that goes to sleep, or a moment without a processor.
                let pause = if self.dice.one_in(16) {
                    40_000
                } else {
                    self.dice.between(300, 5_000)
                };
                self.nodes[place].paused_until = self.now + pause;
            }
            17 | 18 => {
                let other = self.dice.index(self.nodes.len());
                self.cuts.insert((place, other));
                if self.dice.one_in(2) {
                    self.cuts.insert((other, place));
                }
            }
            19 => self.cuts.clear(),
            20 => self.nodes[place].clock_ms = self.climate.clock_ms(&mut self.dice),
            21 => {
                let pause = self.dice.between(1_000, 10_000);
                if let Some(process) = &mut self.nodes[place].process {
                    process.busy_until = self.now + pause;
                }
            }
            22 => self.break_all(place),
            23 if self.climate.has_revocation => self.revoke(),
            _ if self.climate.has_liar => self.lie(),
            // Another process fills the disk, and makes room again.
            _ => self.nodes[place].full_until = self.now + self.dice.between(500, 8_000),
        }
        self.write(place);
    }

    /// The process of a node that has time for work.
    fn at_work(&mut self, place: usize) -> Option<&mut Process> {
        let now = self.now;
        let node = &mut self.nodes[place];
        let is_there = node.paused_until <= now && self.revoked != Some(place);
        let process = node.process.as_mut().filter(|_| is_there);
        process.filter(|process| process.busy_until <= now && !process.has_failed)
    }

    /// A person gives advice, for all nodes of a tenant or for this one alone. Some say the same, or nearly.
    fn advise(&mut self, place: usize) {
        let name = self.dice.pick(&self.nodes[place].tenants);
        let section = self.dice.between(0, 30);
        let is_private = self.dice.one_in(6);
        let (text, share) = if is_private {
            (
                format!("Keep section {section} to node {place}."),
                Visibility::Private,
            )
        } else {
            let verb = self.dice.pick(&["Look at", "Turn to"]);
            let what = if name == "one" { "tables" } else { "figures" };
            (
                format!("{verb} the {what} of section {section}."),
                Visibility::Tenant,
            )
        };
        let contribution = Contribution {
            scope: scope(),
            proposal: Proposal {
                polarity: Polarity::Do,
                body: SignalBody::Text { text },
                trigger: Trigger::default(),
                parents: Vec::new(),
                source: String::new(),
            },
            tenant: number_of(name),
            share,
            born_in: None,
            bundle: BundleClass::default(),
        };
        let wall = self.wall(place);
        let Some(process) = self.at_work(place) else {
            return;
        };
        let taken = process.base.contribute(&contribution, wall);
        let taken = taken.expect("there is nothing wrong with the advice");
        process.keep(taken.facts, Promise::Advice(taken.signal));
        if is_private {
            self.promises.keep_private(taken.signal, place);
        }
    }

    /// Signals of a tenant that a node may show to a run: those that were acknowledged.
    fn known(&mut self, place: usize, name: &str) -> Vec<SignalId> {
        let number = number_of(name);
        let Some(process) = self.at_work(place) else {
            return Vec::new();
        };
        let replica = process.base.replica();
        let signals = replica
            .signals()
            .filter(|signal| signal.author.tenant == number && !replica.is_signal_revoked(signal.id));
        let mut signals: Vec<SignalId> = signals.map(|signal| signal.id).collect();
        signals.retain(|signal| self.promises.advice.contains_key(signal));
        signals
    }

    /// A run ends well that was shown a signal.
    fn run_task(&mut self, place: usize) {
        let tenant = self.dice.pick(&self.nodes[place].tenants);
        let known = self.known(place, tenant);
        if known.is_empty() {
            return;
        }
        let run = Run {
            place,
            tenant,
            signal: self.dice.pick(&known),
            is_kept: false,
        };
        self.promises.runs.push(run);
        self.conclude(place, self.promises.runs.len() - 1);
    }

    /// The lead of a run tells how it has ended.
    pub(super) fn conclude(&mut self, place: usize, run: usize) {
        let wall = self.wall(place);
        let report = report(run, &self.promises.runs[run], wall);
        let Some(process) = self.nodes[place].process.as_mut() else {
            return;
        };
        if process.note_end(run) {
            let concluded = process.base.record_outcome(&report, wall);
            process.keep(concluded.facts, Promise::Run(run));
        }
    }

    /// A person wants a signal gone.
    fn erase(&mut self, place: usize) {
        let tenant = self.dice.pick(&self.nodes[place].tenants);
        let mut known = self.known(place, tenant);
        known.retain(|signal| !self.promises.is_private(*signal));
        if known.is_empty() {
            return;
        }
        let signal = self.dice.pick(&known);
        let wall = self.wall(place);
        let Some(process) = self.at_work(place) else {
            return;
        };
        let unwanted = Unwanted::Signal(signal);
        let revoked = process
            .base
            .revoke(&unwanted, TombstoneReason::Erasure, number_of(tenant), wall);
        process.keep(revoked.facts, Promise::Erasure(signal));
        let erasure = Erasure { tenant, by: None };
        self.promises.erasures.entry(signal).or_insert(erasure);
    }

    /// The operator revokes the last node, on the node with the authority. That is durable at once.
    fn revoke(&mut self) {
        let last = self.nodes.len() - 1;
        let mono = self.mono();
        if self.revoked.is_some() || self.at_work(0).is_none() {
            return;
        }
        let revocation = Revocation {
            node: self.nodes[last].number,
            at: Timestamp(0),
            signature: [0; 64],
        };
        self.revoked = Some(last);
        self.nodes[0].disk.revocations.push(revocation.clone());
        if let Some(process) = &mut self.nodes[0].process {
            let actions = process.membership.revoke(revocation, mono);
            self.perform(0, actions);
        }
    }

    /// A node tells others what the third one has never said.
    fn lie(&mut self) {
        let wall = self.wall(Climate::LIAR);
        if let Some(process) = self.at_work(Climate::LIAR) {
            let messages = process.forge(wall);
            self.send(Climate::LIAR, messages);
        }
    }
}

/// How a run has ended that was shown a signal.
fn report(number: usize, run: &Run, wall: u64) -> RunReport {
    let job_id = JobId::new(1, number as u128);
    let task_id = TaskId::derive(job_id, "read", None);
    let receipt_id = ReceiptId::derive(task_id, "worker");
    let at = Timestamp(wall);
    let exposure = Exposure {
        signal: run.signal,
        propensity_milli: 1_000,
        kept: true,
        chosen: SelectionReason::Drawn,
        tokens: 4,
        polarity: Polarity::Do,
        body: SignalBody::Text { text: String::new() },
        credit_milli: None,
        mean_micro: 0,
    };
    let receipt = Receipt {
        receipt_id,
        job_id,
        task_id,
        tenant: tenant(run.tenant),
        scope: scope(),
        bundle: BundleClass::default(),
        arm: Arm::Treated,
        exposures: vec![exposure],
        at,
        model: None,
        weighed: Vec::new(),
        external: None,
        task: None,
    };
    let outcome = ScoredOutcome {
        receipt_id,
        score_milli: 900,
        class: EvidenceClass::Verifier,
        harm: false,
        at,
    };
    RunReport {
        receipt,
        outcomes: vec![outcome],
        proposals: Vec::new(),
        share: Visibility::default(),
        at,
        spent: None,
        refused: false,
        version: None,
    }
}
