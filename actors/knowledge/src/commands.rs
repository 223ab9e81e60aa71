//! Commands and queries on the knowledge base for operators and new jobs: contribution, revocation, import and reports.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ReceiptId, ScopePath, SignalId, TaskId, TenantId};
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::choice::{TrackRecord, option_signal_id};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::external::ExternalRecallStats;
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, Proposal, Receipt, SignalBody, Trigger,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::PeerCard;
use anthill_contracts::ports::knowledge::{KnowledgeError, KnowledgeStore};
use anthill_signals::base::{
    Contribution, ContributionResult, KnowledgeBase, KnowledgeInit, MergeReport, Revocation, RevocationResult,
};
use anthill_signals::choice::guard::Breaker;
use anthill_signals::facts::codec::{SnapshotError, decode_snapshot};
use anthill_signals::facts::fact::TombstoneReason;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::pages::ReceiptPages;
use super::persistence::{self, StoredKnowledge};
use super::{KnowledgeHandle, KnowledgeMessage, ReplicationArguments};

/// A run that was shown a revoked signal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExposedRun {
    pub receipt_id: ReceiptId,
    pub tenant: TenantId,
    pub job_id: JobId,
    pub task_id: TaskId,
    /// The revoked signals that the run was shown.
    pub signals: Vec<SignalId>,
    /// The time at which the receipt was issued.
    pub at: Timestamp,
}

/// The effects of a revocation.
#[derive(Debug, Clone, PartialEq)]
pub struct RevokeReport {
    pub revoked: RevocationResult,
    /// The runs on this node that were shown a revoked signal. Omits runs whose receipts have been deleted.
    pub exposed: Vec<ExposedRun>,
}

/// A copy of the knowledge base for inspection. It can be read with or without a running node.
pub struct KnowledgeReport {
    /// The facts and the state derived from them.
    pub base: KnowledgeBase,
    /// The node's numeric ID, or 0 if the node has not written anything.
    pub node: u64,
    /// The breakers of this node's guards, by tenant and signal. Guards that have never blocked are absent.
    pub breakers: BTreeMap<(u128, SignalId), Breaker>,
    /// The number of unreadable rows.
    pub damaged: usize,
    /// The counts of external agents' receipts, by tenant.
    pub reporting: BTreeMap<u128, ExternalRecallStats>,
}

impl KnowledgeReport {
    /// Loads a report from `store`. The facts, node identity and stream versions come from the store, and all
    /// other settings from `opening`.
    pub async fn open(store: &dyn KnowledgeStore, opening: KnowledgeInit) -> Result<Self, KnowledgeError> {
        let kept = StoredKnowledge::load(store).await?;
        let (node, inc, versions) = kept.node.map_or_default(|row| (row.node, row.inc, row.versions));
        let opening = KnowledgeInit {
            facts: kept.facts,
            node,
            inc,
            versions,
            ..opening
        };
        Ok(Self {
            base: KnowledgeBase::open(opening),
            node,
            breakers: kept.breakers,
            damaged: kept.damaged,
            reporting: kept.open_receipts.reporting,
        })
    }
}

/// Returns the runs that were shown any of `signals`, oldest first.
pub async fn exposed_runs(
    store: &dyn KnowledgeStore,
    signals: &[SignalId],
) -> Result<Vec<ExposedRun>, KnowledgeError> {
    let wanted: BTreeSet<SignalId> = signals.iter().copied().collect();
    let mut pages = ReceiptPages::new(store);
    let mut exposed = Vec::new();
    while let Some(rows) = pages.next_page().await? {
        for row in &rows {
            let receipt = match persistence::decode_receipt(row) {
                Err(error @ KnowledgeError::Damaged { .. }) => {
                    tracing::warn!(%error, "a damaged receipt is missing from the list of affected runs");
                    continue;
                }
                decoded => decoded?,
            };
            let shown: Vec<SignalId> = receipt
                .exposures
                .iter()
                .filter(|exposure| exposure.kept && wanted.contains(&exposure.signal))
                .map(|exposure| exposure.signal)
                .collect();
            if !shown.is_empty() {
                exposed.push(ExposedRun {
                    receipt_id: receipt.receipt_id,
                    tenant: receipt.tenant,
                    job_id: receipt.job_id,
                    task_id: receipt.task_id,
                    signals: shown,
                    at: receipt.at,
                });
            }
        }
    }
    Ok(exposed)
}

impl KnowledgeHandle {
    /// Returns up to `receipts_max` stored receipts that have no conclusion, newest first. Unreadable receipts are
    /// skipped.
    pub async fn open_receipts(&self, receipts_max: usize) -> Result<Vec<Receipt>, KnowledgeError> {
        let rows = self.store.open_receipts(Timestamp(0), receipts_max).await?;
        Ok(rows
            .iter()
            .filter_map(|row| persistence::decode_receipt(row).ok())
            .collect())
    }

    /// Returns the jobs that have a snapshot on this node.
    pub async fn snapshot_jobs(&self) -> Result<Vec<JobId>, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::GetSnapshotJobs { reply })
            .await
    }

    /// Returns a copy of the current knowledge base for reports, including the search index for `scope`.
    pub async fn report(&self, scope: Option<ScopePath>) -> Result<KnowledgeReport, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::Report { scope, reply }).await
    }

    /// Returns the track record of each of `options`, in order.
    pub async fn track_records(
        &self,
        tenant: &TenantId,
        scope: ScopePath,
        options: &[String],
    ) -> Result<Vec<TrackRecord>, KnowledgeError> {
        let tenant = FactOrigin::tenant_number(tenant);
        let options = options.iter().map(|name| option_signal_id(name)).collect();
        self.call(|reply| KnowledgeMessage::GetRecords {
            options,
            scope,
            tenant,
            reply,
        })
        .await
    }

    /// Returns the subset of `signals` that a tenant may read.
    pub async fn filter_readable(
        &self,
        signals: Vec<SignalId>,
        tenant: &TenantId,
    ) -> Result<Vec<SignalId>, KnowledgeError> {
        let tenant = FactOrigin::tenant_number(tenant);
        self.call(|reply| KnowledgeMessage::FilterReadable {
            signals,
            tenant,
            reply,
        })
        .await
    }

    /// Whether a tenant's runs have reported outcomes in a scope.
    pub async fn has_runs(&self, scope: ScopePath, tenant: &TenantId) -> Result<bool, KnowledgeError> {
        let tenant = FactOrigin::tenant_number(tenant);
        self.call(|reply| KnowledgeMessage::HasRuns { scope, tenant, reply })
            .await
    }

    /// Adds a signal contributed by a person or another program. Returns once it is durable.
    pub async fn contribute(&self, contribution: Contribution) -> Result<ContributionResult, KnowledgeError> {
        self.contribute_with_version(contribution, None).await
    }

    async fn contribute_with_version(
        &self,
        contribution: Contribution,
        version: Option<Digest>,
    ) -> Result<ContributionResult, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::Contribute {
            contribution: Box::new(contribution),
            version,
            reply,
        })
        .await
    }

    /// Revokes signals and everything derived from them. Once that is durable, returns them with the runs that were
    /// shown them.
    pub async fn revoke(
        &self,
        what: Revocation,
        why: TombstoneReason,
        tenant: &TenantId,
    ) -> Result<RevokeReport, KnowledgeError> {
        let tenant = FactOrigin::tenant_number(tenant);
        let revoked = self
            .call(|reply| KnowledgeMessage::Revoke {
                what,
                why,
                tenant,
                reply,
            })
            .await?;
        let exposed = exposed_runs(&*self.store, &revoked.signals).await?;
        Ok(RevokeReport { revoked, exposed })
    }

    /// Imports an exported snapshot. Returns once all its new facts are durable.
    pub async fn import(&self, snapshot: &[u8]) -> Result<MergeReport, KnowledgeError> {
        let facts = decode_snapshot(snapshot).map_err(|error| {
            let detail = error.to_string();
            match error {
                SnapshotError::Newer { .. } => KnowledgeError::TooNew { detail },
                SnapshotError::NotASnapshot | SnapshotError::Corrupt => KnowledgeError::Refused { detail },
            }
        })?;
        self.call(|reply| KnowledgeMessage::Import { facts, reply }).await
    }

    /// Adds the prior lessons and strategies of a new job's bundle, as if a person in the job's tenant had
    /// contributed them. Signals that already exist are unaffected.
    pub async fn add_bundle_priors(
        &self,
        spec: &JobSpec,
        bundle: &Bundle,
        version: Option<Digest>,
    ) -> Result<(), KnowledgeError> {
        if !spec.knowledge.used {
            return Ok(());
        }
        let lessons = bundle.prior.iter().map(|lesson| {
            let text = lesson.text.clone();
            (lesson.scope.clone(), lesson.polarity, SignalBody::Text { text })
        });
        // Collect first. Holding the iterator across an await would make the future `!Send`.
        let known: Vec<_> = lessons.chain(strategy_signals(bundle)).collect();
        for (scope, polarity, body) in known {
            // Strategies need no version, because they are only chosen for a bundle that lists them.
            let version = version.filter(|_| matches!(body, SignalBody::Text { .. }));
            let contribution = Contribution {
                scope,
                proposal: Proposal {
                    polarity,
                    body,
                    trigger: Trigger::default(),
                    parents: Vec::new(),
                    source: format!("bundle {}", bundle.name),
                },
                tenant: FactOrigin::tenant_number(&spec.tenant),
                share: spec.knowledge.share,
                born_in: None,
                bundle: BundleClass::default(),
            };
            self.contribute_with_version(contribution, version).await?;
        }
        Ok(())
    }

    /// Starts replicating facts with other nodes. This also applies after the actor restarts.
    pub fn start_replication(&self, exchange: ReplicationArguments) {
        self.fleet.replication.send_replace(Some(exchange));
    }

    /// Subscribes to the `PeerCard` that describes this node to its peers. The card changes when a tenant is added. It lacks
    /// the node's ID until replication has started.
    pub fn subscribe_card(&self) -> watch::Receiver<PeerCard> {
        self.fleet.card.subscribe()
    }

    /// Adds tenants that this node serves, so that it receives their knowledge before their first job. The tenants of
    /// jobs are added automatically.
    pub fn add_tenants(&self, tenants: &[TenantId]) {
        self.fleet
            .add_tenants(tenants.iter().map(FactOrigin::tenant_number));
    }

    /// Returns the number of each peer's facts that this node lacks, based on the peer's last report.
    pub fn peer_lags(&self) -> BTreeMap<u64, u64> {
        self.fleet.lags.borrow().clone()
    }
}

/// Returns a signal for each strategy that a bundle's roles list, scoped to the role's kind of task.
fn strategy_signals(bundle: &Bundle) -> impl Iterator<Item = (ScopePath, Polarity, SignalBody)> {
    bundle.roles.iter().flat_map(|(name, role)| {
        let scope = role.base_scope(name);
        let listed = role.strategies.iter().filter_map(|strategy| {
            Some((
                bundle.strategy_schema_name(strategy),
                bundle.strategy_values(strategy)?,
            ))
        });
        listed.flat_map(move |(schema, ways)| {
            let scope = scope.clone();
            ways.iter().filter_map(move |way| {
                let schema = schema.clone();
                let args = way.to_string();
                Some((scope.clone()?, Polarity::Do, SignalBody::Action { schema, args }))
            })
        })
    })
}
