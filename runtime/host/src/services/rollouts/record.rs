//! A bundle's stored rollout state: its latest rollout, that rollout's shadows, and the versions with withdrawn lessons.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::ports::rollouts::RolloutState;
use anthill_scheduling::rollout::RolloutMachine;
use serde::{Deserialize, Serialize};

use crate::services::bundles::PushedBundleVersions;

/// Maximum number of rolled-back versions that are remembered, so that a node that was down can withdraw their lessons.
const WITHDRAWN_MAX: usize = 100;

/// The bundle that a rollout applies to: one that a tenant has pushed, or one in the configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RolloutSubject {
    pub(super) tenant: Option<TenantId>,
    pub(super) name: String,
}

impl RolloutSubject {
    pub(super) fn row_name(&self) -> String {
        format!(
            "{}/{}",
            self.tenant.as_ref().map_or("", TenantId::as_str),
            self.name
        )
    }

    pub(super) fn from_row_name(row: &str) -> Option<Self> {
        let (tenant, name) = row.split_once('/')?;
        Some(Self {
            tenant: tenant.parse().ok(),
            name: name.to_owned(),
        })
    }

    pub(super) fn label(&self, number: u64) -> String {
        format!("{}@{number}", self.name)
    }
}

/// A bundle's rollout row, stored as JSON.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RolloutRecord {
    pub(super) course: Option<RolloutMachine>,
    /// The addresses of the stable version and the candidate, if they were pushed.
    pub(super) addresses: Option<[Digest; 2]>,
    pub(super) samples: Vec<ShadowSample>,
    /// The versions whose lessons were withdrawn, each with the number of withdrawals. The number is part of the key under
    /// which lessons are recorded, so a version that is put back in use gets a new key.
    pub(super) withdrawn: Vec<(Digest, u32)>,
}

/// A live job that is shadowed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShadowSample {
    pub(super) live: JobId,
    /// The shadow's maximum cost, or its actual cost once it has ended.
    pub(super) usd_micro: u64,
    pub(super) has_ended: bool,
    /// Why the candidate rejected the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) problem: Option<String>,
}

impl RolloutRecord {
    pub(super) fn active(&self) -> Option<&RolloutMachine> {
        self.course.as_ref().filter(|course| course.rollout.is_active())
    }

    /// Returns an ID for the candidate version. This is its content address if it was pushed. A configured candidate has no
    /// stable address, so the rollout's id is used.
    pub(super) fn candidate(&self) -> Digest {
        let of_rollout = || {
            self.course
                .as_ref()
                .map_or_else(|| Digest::of(&[]), |course| course.rollout.rollout_id)
        };
        self.addresses.map_or_else(of_rollout, |[_, candidate]| candidate)
    }

    /// Whether a pushed candidate has passed every stage.
    pub(super) fn is_ready_to_promote(&self) -> bool {
        self.addresses.is_some() && self.active().is_some_and(|course| course.rollout.is_at_end())
    }

    /// Returns the final state and its reason if a change to the bundle's versions has ended the active
    /// rollout.
    pub(super) fn end_state(&self, versions: &PushedBundleVersions) -> Option<(RolloutState, &'static str)> {
        let [stable, candidate] = self.active().and(self.addresses)?;
        if versions.in_use.address == candidate {
            Some((RolloutState::Completed, "the candidate is in use"))
        } else if versions.in_use.address != stable {
            Some((RolloutState::Superseded, "another version was put in use"))
        } else {
            versions
                .all
                .iter()
                .all(|version| version.address != candidate)
                .then_some((RolloutState::Superseded, "the candidate was removed"))
        }
    }

    /// Returns the key under which a version's lessons are currently recorded.
    pub(super) fn lesson_key(&self, subject: &RolloutSubject, version: Digest) -> Digest {
        derive_lesson_key(
            subject,
            version,
            self.withdrawn
                .iter()
                .find(|(known, _)| *known == version)
                .map_or(0, |(_, times)| *times),
        )
    }

    pub(super) fn withdrawn_keys(&self, subject: &RolloutSubject) -> Vec<Digest> {
        self.withdrawn
            .iter()
            .flat_map(|(version, times)| (0..*times).map(|time| derive_lesson_key(subject, *version, time)))
            .collect()
    }

    pub(super) fn withdraw(&mut self, version: Digest) {
        let earlier = self
            .withdrawn
            .extract_if(.., |(known, _)| *known == version)
            .next();
        self.withdrawn
            .push((version, earlier.map_or(0, |(_, times)| times) + 1));
        self.withdrawn
            .drain(..self.withdrawn.len().saturating_sub(WITHDRAWN_MAX));
    }
}

fn derive_lesson_key(subject: &RolloutSubject, version: Digest, time: u32) -> Digest {
    Digest::of_parts([
        subject.row_name().as_bytes(),
        version.as_bytes(),
        &time.to_le_bytes(),
    ])
}

#[cfg(test)]
mod tests;
