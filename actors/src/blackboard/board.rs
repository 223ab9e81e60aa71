//! The blackboard's state, as a pure machine: artifacts are chains, and each has one writer.
//!
//! A version that is posted is a proposal: it becomes part of its chain when the journal has it, and no agent reads it
//! before. Posting names the version that the writer built on; where another one came in between, the answer is a
//! conflict and nothing changes. Posting twice under one key answers the same version, so that a repeated call after a
//! crash has no second effect.
//!
//! What comes of a proposal to an artifact is recorded by the lead, in the name of its owner, who does not write then.
//!
//! A writer may die between posting and telling its lead. The next one, which knows what the journal has, then posts in
//! its place. Refusing that failed tasks whose documents had changed between a crash and the next attempt.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, TaskId};
use anthill_contracts::job::artifact::ArtifactVersion;

/// Failed to post.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PostError {
    /// Another version came in between.
    #[error("version {claimed} does not follow the latest version, {current}")]
    Conflict {
        /// What the writer wanted to post.
        claimed: u32,
        /// What there is.
        current: u32,
    },
    /// The artifact has another owner.
    #[error("the artifact belongs to {owner}")]
    NotOwner {
        /// The owner.
        owner: TaskId,
    },
    /// Too many artifacts or versions.
    #[error("the blackboard has reached its limit of {versions_max} versions")]
    Full {
        /// The bound.
        versions_max: usize,
    },
}

/// The versions of one artifact.
#[derive(Debug, Clone, Default)]
struct Chain {
    /// What the journal has, in order.
    recorded: Vec<Arc<ArtifactVersion>>,
    /// What was posted since, and is not known to be in the journal.
    proposed: Option<Arc<ArtifactVersion>>,
}

impl Chain {
    fn newest(&self) -> Option<&Arc<ArtifactVersion>> {
        self.proposed.as_ref().or(self.recorded.last())
    }

    /// Whether a version may stand behind those that the journal has.
    fn takes(&self, wanted: &ArtifactVersion) -> Result<(), PostError> {
        let last = self.recorded.last();
        if let Some(owner) = last.map(|last| last.owner).filter(|owner| *owner != wanted.owner) {
            return Err(PostError::NotOwner { owner });
        }
        let (current, parent) = last.map_or((0, None), |last| (last.version, Some(last.body)));
        if wanted.version != current + 1 || wanted.parent != parent {
            return Err(PostError::Conflict {
                claimed: wanted.version,
                current,
            });
        }
        Ok(())
    }
}

/// All artifacts of one job.
#[derive(Debug, Clone, Default)]
pub struct Board {
    chains: BTreeMap<ArtifactId, Chain>,
    recorded: usize,
}

impl Board {
    /// Most versions over all artifacts of a job.
    pub const VERSIONS_MAX: usize = 1_000_000;

    /// A board with the versions that the journal holds; those of one artifact in their order.
    pub fn restore(versions: impl IntoIterator<Item = Arc<ArtifactVersion>>) -> Result<Self, PostError> {
        let mut board = Self::default();
        for version in versions {
            board.record(&version)?;
        }
        Ok(board)
    }

    /// Posts a version, or answers what the same key has posted before.
    pub fn post(&mut self, wanted: &Arc<ArtifactVersion>) -> Result<Arc<ArtifactVersion>, PostError> {
        let newest = self.chains.get(&wanted.artifact_id).and_then(Chain::newest);
        if let Some(first) = newest.filter(|newest| newest.key == wanted.key) {
            return Ok(Arc::clone(first));
        }
        if self.recorded >= Self::VERSIONS_MAX {
            return Err(PostError::Full {
                versions_max: Self::VERSIONS_MAX,
            });
        }
        let chain = self.chains.entry(wanted.artifact_id).or_default();
        chain.takes(wanted)?;
        chain.proposed = Some(Arc::clone(wanted));
        Ok(Arc::clone(wanted))
    }

    /// Makes a version part of its chain: the journal has it. Answers whether that is news.
    pub fn record(&mut self, version: &Arc<ArtifactVersion>) -> Result<bool, PostError> {
        let chain = self.chains.entry(version.artifact_id).or_default();
        let place = (version.version as usize).checked_sub(1);
        if place.and_then(|place| chain.recorded.get(place)) == Some(version) {
            return Ok(false);
        }
        chain.takes(version)?;
        chain.recorded.push(Arc::clone(version));
        chain.proposed = None;
        self.recorded += 1;
        Ok(true)
    }

    /// The versions of an artifact that the journal has, oldest first; each names the body before it.
    pub fn history(&self, artifact_id: ArtifactId) -> &[Arc<ArtifactVersion>] {
        self.chains
            .get(&artifact_id)
            .map_or(&[], |chain| chain.recorded.as_slice())
    }

    /// Whether every artifact is one chain: numbers without gaps, each naming the body before it.
    pub fn check(&self) -> Result<(), String> {
        for (artifact_id, chain) in &self.chains {
            let mut parent: Option<Digest> = None;
            for (position, version) in chain.recorded.iter().enumerate() {
                if version.version as usize != position + 1 || version.parent != parent {
                    return Err(format!(
                        "the history of {artifact_id} is broken at version {}",
                        version.version
                    ));
                }
                parent = Some(version.body);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;
