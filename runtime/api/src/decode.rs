//! Parsers of responses, for clients in other crates.
//!
//! A generic parser is compiled again in each crate that uses it. These are compiled once, here, where the
//! typed client already needs them, so that the console does not duplicate the code.

use anthill_contracts::job::comparison::JobComparison;
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::rows::BatchResults;
use anthill_contracts::knowledge::report::{KnowledgeStats, RevocationImpact, SignalDetails, SignalRow};
use anthill_contracts::ports::actor_tree::ActorTree;
use anthill_contracts::ports::calls::CallView;
use anthill_contracts::ports::conversations::{ConversationEntry, ConversationRow};
use anthill_contracts::ports::fleet::FleetNode;
use anthill_contracts::ports::inspection::{CitedSource, DaemonActivity, SpendingReport};
use anthill_contracts::ports::operations::{DaemonHealth, Degradation, Hold, TenantRow};
use anthill_contracts::ports::rollouts::{Rollout, ShadowReport};
use anthill_contracts::ports::services::{BundleRow, JobView};
use anthill_contracts::ports::store::{ArtifactRow, TaskRow};
use serde_json::Value;

use crate::inspection::Identity;
use crate::team::TeamMember;
use crate::timeline::Timeline;
use crate::transcript::Transcript;
use crate::tree::JobTaskTree;
use crate::trend::Trend;
use crate::wire::Page;

/// A type that can be parsed from the body of an API response.
pub trait Decode: Sized {
    /// Parses a JSON response body.
    fn decode(json: &[u8]) -> serde_json::Result<Self>;
}

macro_rules! decode {
    ($($body:ty),*) => {$(
        impl Decode for $body {
            #[inline(never)]
            fn decode(json: &[u8]) -> serde_json::Result<Self> {
                serde_json::from_slice(json)
            }
        }
    )*};
}

decode!(
    DaemonActivity,
    CallView,
    CitedSource,
    JobComparison,
    DaemonHealth,
    Identity,
    JobView,
    KnowledgeStats
);
decode!(ConversationRow, Page<ConversationEntry>, Page<ConversationRow>);
decode!(
    ActorTree,
    BatchResults,
    Page<Rollout>,
    ShadowReport,
    SpendingReport
);
decode!(
    Plan,
    RevocationImpact,
    SignalDetails,
    Timeline,
    Transcript,
    JobTaskTree,
    Vec<TeamMember>,
    Trend,
    Value,
    JobExplanation
);
decode!(
    Page<ArtifactRow>,
    Page<BundleRow>,
    Page<CallView>,
    Page<Degradation>,
    Page<FleetNode>
);
decode!(
    Page<Hold>,
    Page<JobView>,
    Page<SignalRow>,
    Page<TaskRow>,
    Page<TenantRow>
);
