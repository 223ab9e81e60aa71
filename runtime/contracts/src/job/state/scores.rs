//! Job scores. A document is scored against its known answers if it has any, and by the checks otherwise.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::job::spec::JobSpec;
use crate::knowledge::signal::EvidenceClass;
use crate::ports::store::JobScore;

/// The scores of a job so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scores {
    /// Paths of documents with known answers.
    answered: BTreeSet<String>,
    by_answers: JobScore,
    by_checks: JobScore,
}

impl Scores {
    /// Returns the job's score, preferring known answers to checks. Returns `None` if no task has a score.
    pub fn of_job(&self) -> Option<&JobScore> {
        let all = [&self.by_answers, &self.by_checks];
        all.into_iter().find(|score| score.tasks() > 0)
    }

    pub(super) fn set_known_answers(&mut self, spec: &JobSpec) {
        let known = spec
            .review
            .answers
            .iter()
            .filter(|answer| !answer.quotes.is_empty());
        self.answered = known.map(|answer| answer.document.clone()).collect();
    }

    /// Returns `Test` if `path` is a document with known answers, and `Verifier` otherwise.
    pub(super) fn evidence_class(&self, path: Option<&str>) -> EvidenceClass {
        if path.is_some_and(|path| self.answered.contains(path)) {
            EvidenceClass::Test
        } else {
            EvidenceClass::Verifier
        }
    }

    pub(super) const fn total_mut(&mut self, class: EvidenceClass) -> &mut JobScore {
        match class {
            EvidenceClass::Test => &mut self.by_answers,
            _ => &mut self.by_checks,
        }
    }
}
