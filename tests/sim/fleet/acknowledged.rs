//! Tracks the changes that nodes have acknowledged. They must still be in effect at the end, whatever happened since.

use std::collections::BTreeMap;

use anthill_contracts::id::SignalId;
use anthill_signals::facts::fact::Fact;

use super::node::Disk;

/// What a node promises once it is durable.
#[derive(Debug, Clone, Copy)]
pub(super) enum Promise {
    /// The end of this run counts, and counts once.
    Run(usize),
    /// This signal is kept.
    Advice(SignalId),
    /// Nothing is left of this signal, on any node.
    Erasure(SignalId),
}

/// A run that was shown a signal and has ended well.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) place: usize,
    pub(super) tenant: &'static str,
    pub(super) signal: SignalId,
    /// Whether its end was acknowledged.
    pub(super) is_kept: bool,
}

/// A signal that a person wants gone.
#[derive(Debug)]
pub(super) struct Erasure {
    pub(super) tenant: &'static str,
    /// The node that has acknowledged it.
    pub(super) by: Option<usize>,
}

/// All that was asked of the nodes, and promised by them.
#[derive(Debug, Default)]
pub(super) struct Promises {
    pub(super) runs: Vec<Run>,
    /// Signals that are kept, by the node that has promised it.
    pub(super) advice: BTreeMap<SignalId, usize>,
    pub(super) erasures: BTreeMap<SignalId, Erasure>,
    /// Signals that may not leave their node.
    private: BTreeMap<SignalId, usize>,
}

impl Promises {
    /// A node has given one.
    pub(super) fn give(&mut self, place: usize, promise: Promise) {
        match promise {
            Promise::Run(run) => self.runs[run].is_kept = true,
            Promise::Advice(signal) => drop(self.advice.insert(signal, place)),
            Promise::Erasure(signal) => {
                if let Some(erasure) = self.erasures.get_mut(&signal) {
                    erasure.by = Some(place);
                }
            }
        }
    }

    /// A signal may not leave this node.
    pub(super) fn keep_private(&mut self, signal: SignalId, place: usize) {
        self.private.insert(signal, place);
    }

    /// Whether it may not.
    pub(super) fn is_private(&self, signal: SignalId) -> bool {
        self.private.contains_key(&signal)
    }

    /// The only node that may have a fact; `None` where others may have it as well.
    pub(super) fn owner(&self, fact: &Fact) -> Option<usize> {
        let signal = match fact {
            Fact::Signal { signal, .. } => signal.id,
            Fact::Cell { key, .. } => key.signal,
            _ => return None,
        };
        self.private.get(&signal).copied()
    }

    /// Runs of a node whose end it has to be told again. Those that its disk holds are acknowledged.
    pub(super) fn open_runs(&mut self, place: usize, disk: &Disk) -> Vec<usize> {
        let mut open = Vec::new();
        for (number, run) in self.runs.iter_mut().enumerate() {
            if run.place == place && !run.is_kept {
                run.is_kept = disk.concluded.contains(&number);
                open.extend((!run.is_kept).then_some(number));
            }
        }
        open
    }
}
