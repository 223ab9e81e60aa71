//! Coverage counters for the unusual behaviour of agents, plans and people. A run proves nothing about a situation that
//! it never reached.

/// Something that can happen to a job, whatever breaks around it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// An agent has stalled, and its task begins anew.
    Stall,
    /// A larger model takes a task over, because checks have refused the work of a smaller one.
    Climb,
    /// The same, because the smaller one has stalled.
    ClimbFromStall,
    /// A search is on record.
    Search,
    /// The budget had no room for a search.
    SearchRefused,
    /// An agent whose searches find nothing new is told to answer.
    Enough,
    /// The call of a `tool` node is on record.
    Call,
    /// Its outcome is unknown.
    CallLost,
    /// It is read back from the record by the next attempt.
    CallReadBack,
    /// The answer of a person is on record.
    Answer,
    /// One is refused: it comes too late, is none of the choices, or differs from an earlier one.
    AnswerRefused,
    /// The time for an answer is over.
    TimeOver,
    /// A question is asked anew, because what it was about has changed.
    AskedAnew,
}

impl Occasion {
    /// Every occasion.
    pub(crate) const ALL: [Self; 13] = [
        Self::Stall,
        Self::Climb,
        Self::ClimbFromStall,
        Self::Search,
        Self::SearchRefused,
        Self::Enough,
        Self::Call,
        Self::CallLost,
        Self::CallReadBack,
        Self::Answer,
        Self::AnswerRefused,
        Self::TimeOver,
        Self::AskedAnew,
    ];
}

/// How often each was met.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Met([u64; Occasion::ALL.len()]);

impl Met {
    /// Counts one.
    pub(crate) fn note(&mut self, occasion: Occasion) {
        self.0[occasion as usize] += 1;
    }

    /// How often this one was met.
    pub(crate) fn times(&self, occasion: Occasion) -> u64 {
        self.0[occasion as usize]
    }

    /// Adds another run's.
    pub(crate) fn add(&mut self, other: &Self) {
        for (sum, more) in self.0.iter_mut().zip(&other.0) {
            *sum += more;
        }
    }
}
