//! How good the work of a job was found: by known answers where a document has them, else by the checks.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::job::spec::JobSpec;
use crate::knowledge::signal::EvidenceClass;
use crate::ports::store::JobScore;

/// The scores of one job so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scores {
    /// Documents with known answers.
    answered: BTreeSet<String>,
    by_answers: JobScore,
    by_checks: JobScore,
}

impl Scores {
    /// The score of the job, where any of its tasks has one.
    pub fn of_job(&self) -> Option<&JobScore> {
        let all = [&self.by_answers, &self.by_checks];
        all.into_iter().find(|score| score.tasks() > 0)
    }

    /// Notes which documents of the job have known answers.
    pub(super) fn begin(&mut self, spec: &JobSpec) {
        let known = spec
            .review
            .answers
            .iter()
            .filter(|answer| !answer.quotes.is_empty());
        self.answered = known.map(|answer| answer.document.clone()).collect();
    }

    /// Who judges the work of a task that reads this document, or none.
    pub(super) fn class_of(&self, path: Option<&str>) -> EvidenceClass {
        if path.is_some_and(|path| self.answered.contains(path)) {
            EvidenceClass::Test
        } else {
            EvidenceClass::Verifier
        }
    }

    pub(super) const fn sum_of(&mut self, class: EvidenceClass) -> &mut JobScore {
        match class {
            EvidenceClass::Test => &mut self.by_answers,
            _ => &mut self.by_checks,
        }
    }
}
