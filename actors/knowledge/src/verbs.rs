//! What people and new jobs tell the knowledge, and the knowledge as people look at it.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ReceiptId, ScopePath, SignalId, TaskId, TenantId};
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::choice::{TrackRecord, signal_of};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::external::Reporting;
use anthill_contracts::knowledge::signal::{
    BundleClass, Origin, Polarity, Proposal, Receipt, SignalBody, Trigger,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::PeerCard;
use anthill_contracts::ports::knowledge::{KnowledgeError, KnowledgeStore};
use anthill_signals::base::{
    Contributed, Contribution, KnowledgeBase, Opening, Received, Revocation, Revoked,
};
use anthill_signals::choice::guard::Breaker;
use anthill_signals::facts::codec::{SnapshotError, read_snapshot};
use anthill_signals::facts::fact::Why;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::kept::{self, Kept};
use super::pages::Pages;
use super::{ExchangeArguments, KnowledgeHandle, KnowledgeMessage};

/// A run that was shown something that is revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposed {
    /// The receipt.
    pub receipt_id: ReceiptId,
    /// The tenant.
    pub tenant: TenantId,
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// Which of the revoked signals it was shown.
    pub signals: Vec<SignalId>,
    /// When.
    pub at: Timestamp,
}

/// What a revocation reaches.
#[derive(Debug, Clone, PartialEq)]
pub struct RevokeReport {
    /// The signals that are out of use now.
    pub revoked: Revoked,
    /// Runs on this node that were shown one of them, as far back as receipts are kept.
    pub exposed: Vec<Exposed>,
}

/// The knowledge as people look at it, without a node and beside a running one.
pub struct KnowledgeReport {
    /// The facts and their readings.
    pub base: KnowledgeBase,
    /// The node's number in them; 0 where it has not written any.
    pub node: u64,
    /// What guards of this node have seen when they blocked, by tenant and signal; none of those that never have.
    pub breakers: BTreeMap<(u128, SignalId), Breaker>,
    /// Rows that could not be read.
    pub damaged: usize,
    /// The counts of external agents' receipts, by tenant.
    pub reporting: BTreeMap<u128, Reporting>,
}

impl KnowledgeReport {
    /// Reads what a store holds. Who the node is and what it has come to, the store says; the rest is taken as it is given.
    pub async fn open(store: &dyn KnowledgeStore, opening: Opening) -> Result<Self, KnowledgeError> {
        let kept = Kept::load(store).await?;
        let (node, inc, versions) = kept
            .node
            .map(|row| (row.node, row.inc, row.versions))
            .unwrap_or_default();
        let opening = Opening {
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
            reporting: kept.open.reporting,
        })
    }
}

/// Runs that were shown one of these signals, oldest first.
pub async fn exposed(
    store: &dyn KnowledgeStore,
    signals: &[SignalId],
) -> Result<Vec<Exposed>, KnowledgeError> {
    let wanted: BTreeSet<SignalId> = signals.iter().copied().collect();
    let mut pages = Pages::of(store);
    let mut exposed = Vec::new();
    while let Some(rows) = pages.next().await? {
        for row in &rows {
            let receipt = match kept::receipt_of(row) {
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
                exposed.push(Exposed {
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
    /// What runs were shown of which this knowledge does not know how they ended, newest first, at most `receipts_max`,
    /// as far back as receipts are kept. What cannot be read is passed over.
    pub async fn open_receipts(&self, receipts_max: usize) -> Result<Vec<Receipt>, KnowledgeError> {
        let rows = self.store.open_receipts(Timestamp(0), receipts_max).await?;
        Ok(rows.iter().filter_map(|row| kept::receipt_of(row).ok()).collect())
    }

    /// Returns the jobs that have a snapshot on this node.
    pub async fn readers(&self) -> Result<Vec<JobId>, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::GetReaders { reply }).await
    }

    /// Returns a copy of the current knowledge for reports, with the index for queries of `scope`.
    pub async fn report(&self, scope: Option<ScopePath>) -> Result<KnowledgeReport, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::Report { scope, reply }).await
    }

    /// Returns the track records of options, in their order.
    pub async fn track_records(
        &self,
        tenant: &TenantId,
        scope: ScopePath,
        options: &[String],
    ) -> Result<Vec<TrackRecord>, KnowledgeError> {
        let tenant = Origin::tenant_number(tenant);
        let options = options.iter().map(|name| signal_of(name)).collect();
        self.call(|reply| KnowledgeMessage::GetRecords {
            options,
            scope,
            tenant,
            reply,
        })
        .await
    }

    /// Returns those of the signals that a tenant may read.
    pub async fn readable(
        &self,
        signals: Vec<SignalId>,
        tenant: &TenantId,
    ) -> Result<Vec<SignalId>, KnowledgeError> {
        let tenant = Origin::tenant_number(tenant);
        self.call(|reply| KnowledgeMessage::Readable {
            signals,
            tenant,
            reply,
        })
        .await
    }

    /// Whether a tenant's runs have reported outcomes in a scope.
    pub async fn has_runs(&self, scope: ScopePath, tenant: &TenantId) -> Result<bool, KnowledgeError> {
        let tenant = Origin::tenant_number(tenant);
        self.call(|reply| KnowledgeMessage::HasRuns { scope, tenant, reply })
            .await
    }

    /// Takes in a signal of a person or of another program; answers when it is durable.
    pub async fn contribute(&self, contribution: Contribution) -> Result<Contributed, KnowledgeError> {
        self.contribute_as(contribution, None).await
    }

    async fn contribute_as(
        &self,
        contribution: Contribution,
        version: Option<Digest>,
    ) -> Result<Contributed, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::Contribute {
            contribution: Box::new(contribution),
            version,
            reply,
        })
        .await
    }

    /// Takes signals out of use, with everything that was made of them; answers when that is durable, with the runs
    /// that were shown them.
    pub async fn revoke(
        &self,
        what: Revocation,
        why: Why,
        tenant: &TenantId,
    ) -> Result<RevokeReport, KnowledgeError> {
        let tenant = Origin::tenant_number(tenant);
        let revoked = self
            .call(|reply| KnowledgeMessage::Revoke {
                what,
                why,
                tenant,
                reply,
            })
            .await?;
        let exposed = exposed(&*self.store, &revoked.signals).await?;
        Ok(RevokeReport { revoked, exposed })
    }

    /// Takes in a snapshot; answers when everything new in it is durable.
    pub async fn import(&self, snapshot: &[u8]) -> Result<Received, KnowledgeError> {
        let facts = read_snapshot(snapshot).map_err(|error| {
            let detail = error.to_string();
            match error {
                SnapshotError::Newer { .. } => KnowledgeError::TooNew { detail },
                SnapshotError::NotOne | SnapshotError::Damaged => KnowledgeError::Refused { detail },
            }
        })?;
        self.call(|reply| KnowledgeMessage::Import { facts, reply }).await
    }

    /// Takes in what the bundle of a new job knows from the start, as said by a person of the job's tenant. What is known
    /// already changes nothing.
    pub async fn learn_prior(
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
        // Gathered first: no iterator over the bundle is held while the knowledge answers, so jobs can be submitted from
        // tasks that move between threads.
        let known: Vec<_> = lessons.chain(ways(bundle)).collect();
        for (scope, polarity, body) in known {
            // A strategy is only ever chosen for a bundle that lists it.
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
                tenant: Origin::tenant_number(&spec.tenant),
                share: spec.knowledge.share,
                born_in: None,
                bundle: BundleClass::default(),
            };
            self.contribute_as(contribution, version).await?;
        }
        Ok(())
    }

    /// Exchanges facts with other nodes from now on, also after a restart of the actor.
    pub fn begin_exchange(&self, exchange: ExchangeArguments) {
        self.fleet.exchange.send_replace(Some(exchange));
    }

    /// This node, as its peers are to know it; the receiver hears of each tenant that it works for from then on. Without
    /// a number until an exchange has begun.
    pub fn card(&self) -> watch::Receiver<PeerCard> {
        self.fleet.card.subscribe()
    }

    /// The node works for these tenants from now on, so it gets what is known for them before their first job. Those of
    /// jobs need not be told.
    pub fn work_for(&self, tenants: &[TenantId]) {
        self.fleet.work_for(tenants.iter().map(Origin::tenant_number));
    }

    /// Facts that each peer has written and this node lacks, as far as the peer has said.
    pub fn lags(&self) -> BTreeMap<u64, u64> {
        self.fleet.lags.borrow().clone()
    }
}

/// Every way of working that a role of a bundle lists, each to be tried on tasks of its kind.
fn ways(bundle: &Bundle) -> impl Iterator<Item = (ScopePath, Polarity, SignalBody)> {
    bundle.roles.iter().flat_map(|(name, role)| {
        let scope = role.kind_of_tasks(name);
        let listed = role
            .strategies
            .iter()
            .filter_map(|strategy| Some((bundle.schema_of(strategy), bundle.ways(strategy)?)));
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
