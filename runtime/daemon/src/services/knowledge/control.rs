//! The [`KnowledgeControl`] implementation, which limits the changes that each caller may make.
//!
//! Tombstones and imported facts apply to every tenant of the node. A caller that is limited to one tenant may
//! therefore revoke only what its tenant alone contributed, and may not import, because an export declares its own
//! authors. Nor may it share publicly, because agents follow signals with the tools and documents of their own tenant.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::external::{
    Consolidation, DEFAULT_KIND, LessonProposal, OutcomeReport, OutcomeResponse, Pin, Proposed, RecallQuery,
    Recalled,
};
use anthill_contracts::knowledge::report::{
    ContributionOutcome, ImportOutcome, Reach, RevocationRequest, Revoked, SignalContribution,
};
use anthill_contracts::knowledge::signal::{BundleClass, Origin, Signal, Visibility};
use anthill_contracts::ports::colony::{Answer, KnowledgeControl};
use anthill_contracts::ports::identity::{Caller, caller_id};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_knowledge::{KnowledgeHandle, RevokeReport};
use anthill_signals::base::{Contribution, KnowledgeBase, Revocation};
use anthill_signals::facts::codec::SNAPSHOT_MAGIC;
use anthill_signals::facts::fact::{Fact, Why};
use anthill_signals::facts::lineage;
use tokio::runtime::Handle;

use super::external::ExternalCalls;
use super::reach;
use super::reads::not_found;
use super::{Look, Shared};
use crate::services::trail::Asked;

/// One caller's handle for changing the knowledge base.
pub(super) struct Control {
    caller: Caller,
    handle: KnowledgeHandle,
    shared: Arc<Shared>,
}

/// A revocation that the caller is permitted to make.
struct Revoking {
    what: Revocation,
    /// The signals that the caller may read; `None` for all.
    seen: Option<BTreeSet<SignalId>>,
}

impl Control {
    pub(super) const fn new(caller: Caller, handle: KnowledgeHandle, shared: Arc<Shared>) -> Self {
        Self {
            caller,
            handle,
            shared,
        }
    }

    /// Whether the caller may act for all tenants.
    const fn is_steward(&self) -> bool {
        self.caller.tenant.is_none() || self.caller.is_owner
    }

    fn tenant_number(&self) -> u128 {
        Origin::tenant_number(&self.caller.acting_tenant())
    }

    async fn contribute(&self, contribution: SignalContribution) -> Result<ContributionOutcome, UserError> {
        let SignalContribution {
            scope,
            mut proposal,
            share,
        } = contribution;
        if share == Visibility::Public && !self.is_steward() {
            let because = "`public` signals are shown to the agents of all tenants";
            return Err(of_one_tenant(&self.caller.name, because));
        }
        if proposal.source.is_empty() {
            caller_id(&self.caller.name).clone_into(&mut proposal.source);
        }
        let (of_role, warning) = self.readers_of(&scope).await?;
        let scope = of_role.clone().unwrap_or(scope);
        let object = format!("{scope} from {}", proposal.source);
        let asked = self.record("knowledge contribute", &object).await?;
        let contribution = Contribution {
            scope,
            proposal,
            tenant: self.tenant_number(),
            share,
            born_in: None,
            bundle: BundleClass::default(),
        };
        let taken = self.handle.contribute(contribution).await;
        let taken = asked.settled(taken.map_err(UserError::from)).await?;
        Ok(ContributionOutcome {
            signal: taken.signal,
            is_new: taken.is_new,
            is_revoked: taken.is_revoked,
            near: self.seen_of(taken.near).await?,
            scope: of_role,
            warning,
        })
    }

    /// If no run or role is known to read `scope`, returns the scope of the role with that name, or else a warning.
    async fn readers_of(&self, scope: &ScopePath) -> Result<(Option<ScopePath>, Option<String>), UserError> {
        let tenant = self.caller.acting_tenant();
        if scope.as_str() == DEFAULT_KIND || self.handle.has_runs(scope.clone(), &tenant).await? {
            return Ok((None, None));
        }
        let arguments = &self.shared.arguments;
        let pushed = match &arguments.bundles {
            Some(bundles) => bundles.in_use(&tenant).await?,
            None => Vec::new(),
        };
        let roles = pushed
            .iter()
            .chain([&**arguments.usual.bundle()])
            .flat_map(|bundle| &bundle.roles);
        let mut of_role = None;
        for (name, role) in roles {
            let Some(kind) = role.kind_of_tasks(name) else {
                continue;
            };
            // A template may add levels to its kind.
            let is_within = role.scope.is_some() && scope.lineage().any(|level| level == kind);
            if is_within || kind.lineage().any(|level| level == *scope) {
                return Ok((None, None));
            }
            of_role = of_role.or((name == scope.as_str()).then_some(kind));
        }
        let warning = format!(
            "no run has reported an outcome in `{scope}`, and no role of the tenant `{tenant}` is known to read it; \
             by default a role reads `work/ROLE`"
        );
        let warning = of_role.is_none().then_some(warning);
        Ok((of_role, warning))
    }

    fn external(&self) -> ExternalCalls<'_> {
        ExternalCalls {
            caller: &self.caller,
            handle: &self.handle,
            arguments: &self.shared.arguments,
        }
    }

    async fn pin(&self, Pin { signal, pinned }: Pin) -> Result<(), UserError> {
        let tenant = self.caller.acting_tenant();
        if self.handle.readable(vec![signal], &tenant).await?.is_empty() {
            return Err(not_found(signal));
        }
        let command = if pinned {
            "knowledge pin"
        } else {
            "knowledge unpin"
        };
        let asked = self.record(command, &signal.to_string()).await?;
        let changed = self.handle.pin(&tenant, signal, pinned).await;
        asked.settled(changed.map_err(UserError::from)).await
    }

    async fn consolidate(&self) -> Result<Consolidation, UserError> {
        let tenant = self.caller.acting_tenant();
        let asked = self
            .record("knowledge consolidate", &format!("tenant {tenant}"))
            .await?;
        let jobs = asked.settled(self.shared.consolidate(tenant).await).await?;
        Ok(Consolidation { jobs })
    }

    /// Filters `signals` to the ones that the caller may read.
    async fn seen_of(&self, signals: Vec<SignalId>) -> Result<Vec<SignalId>, UserError> {
        match &self.caller.tenant {
            Some(tenant) if !signals.is_empty() => Ok(self.handle.readable(signals, tenant).await?),
            _ => Ok(signals),
        }
    }

    async fn revoke(&self, request: RevocationRequest) -> Result<Reach, UserError> {
        let why = if request.erase {
            Why::Erasure
        } else {
            Why::Quarantine
        };
        let missing = match &request.what {
            Revoked::Source(source) => Some(UserError::new(
                &codes::SIGNAL_NOT_FOUND,
                format!("no signal came from the source `{source}`"),
            )),
            Revoked::Node(node) => Some(UserError::new(
                &codes::NODE_NOT_FOUND,
                format!("no knowledge from the node `{node}` is in use here"),
            )),
            Revoked::Signal(_) | Revoked::Tenant(_) => None,
        };
        let object = match &request.what {
            Revoked::Signal(signal) => signal.to_string(),
            Revoked::Source(source) => format!("source {source}"),
            Revoked::Tenant(tenant) => format!("tenant {tenant}"),
            Revoked::Node(node) => format!("node {node}"),
        };
        let Revoking { what, seen } = self.revoking(request.what).await?;
        let asked = self.record("knowledge revoke", &object).await?;
        let tenant = self.caller.acting_tenant();
        let revoked = self.handle.revoke(what, why, &tenant).await;
        let revoked = revoked.map_err(UserError::from).and_then(|report| {
            let is_void = report.revoked.named.is_empty() && report.revoked.facts.is_empty();
            match missing {
                Some(problem) if is_void => Err(problem),
                _ => Ok(report),
            }
        });
        self.reach_of(asked.settled(revoked).await?, seen).await
    }

    /// Returns the impact that revoking a signal would have.
    pub(super) async fn preview(&self, signal: SignalId) -> Result<Reach, UserError> {
        let Revoking { what, seen } = self.revoking(Revoked::Signal(signal)).await?;
        let looking = self.shared.look(None, None, move |look| {
            Ok(lineage::reach(look.report.base.replica(), &what))
        });
        let signals: Vec<SignalId> = looking.await?.into_iter().collect();
        let exposed = anthill_knowledge::exposed(&*self.shared.arguments.store, &signals).await?;
        let revoked = anthill_signals::base::Revoked {
            named: vec![signal],
            signals,
            facts: Vec::new(),
        };
        self.reach_of(RevokeReport { revoked, exposed }, seen).await
    }

    /// Traces revoked signals through the caller's jobs, and queries the other nodes.
    async fn reach_of(
        &self,
        mut report: RevokeReport,
        seen: Option<BTreeSet<SignalId>>,
    ) -> Result<Reach, UserError> {
        if let Some(seen) = seen {
            report.revoked.signals.retain(|signal| seen.contains(signal));
        }
        let mut reach = reach::of(&report, self.shared.arguments.jobs.as_deref(), &self.caller).await?;
        // Other nodes count the runs of all tenants, which a single tenant may not see.
        if let Some(fleet) = self.shared.arguments.fleet.as_deref()
            && self.caller.tenant.is_none()
        {
            reach.elsewhere = reach::elsewhere(&reach.revoked, fleet).await;
        }
        Ok(reach)
    }

    /// Records the caller's intended change in the audit log.
    async fn record(&self, command: &str, object: &str) -> Result<Asked, UserError> {
        let arguments = &self.shared.arguments;
        let Some(control) = &arguments.control else {
            return Ok(Asked::default());
        };
        let by = (&self.caller, arguments.clock.now());
        let entry = AuditEntry::new(by, command, object, AuditEntry::ASKED);
        Asked::record(Arc::clone(control), entry).await
    }

    async fn revoking(&self, what: Revoked) -> Result<Revoking, UserError> {
        if self.is_steward() {
            let what = match what {
                Revoked::Signal(signal) => Revocation::Signal(signal),
                Revoked::Source(source) => Revocation::Source(source),
                Revoked::Tenant(tenant) => Revocation::Tenant(Origin::tenant_number(&tenant)),
                Revoked::Node(node) => of_node(&node, None)?,
            };
            return Ok(Revoking { what, seen: None });
        }
        let tenant = self.tenant_number();
        let name = self.caller.name.clone();
        let look = self.shared.look(None, None, move |look: &mut Look| {
            own_alone(&mut look.report.base, &what, (tenant, &name))
        });
        look.await
    }

    async fn import(&self, export: Vec<u8>) -> Result<ImportOutcome, UserError> {
        if !self.is_steward() {
            return Err(if export.starts_with(SNAPSHOT_MAGIC) {
                of_one_tenant(&self.caller.name, "an export contains facts attributed to others")
            } else {
                let message = "invalid export: expected a file written by `anthill knowledge export`";
                UserError::new(&codes::SNAPSHOT_INVALID, message)
            });
        }
        let size = format!("an export of {} bytes", export.len());
        let asked = self.record("knowledge import", &size).await?;
        let handle = self.handle.clone();
        // Parsing a large export is slow, and must not block the async runtime.
        let taking = tokio::task::spawn_blocking(move || Handle::current().block_on(handle.import(&export)));
        let taken = match taking.await {
            Ok(Ok(taken)) => Ok(taken),
            Ok(Err(KnowledgeError::Refused { detail })) => {
                Err(UserError::new(&codes::SNAPSHOT_INVALID, detail))
            }
            Ok(Err(error)) => Err(error.into()),
            Err(error) => Err(UserError::new(&codes::DEFECT, error)),
        };
        let taken = asked.settled(taken).await?;
        Ok(ImportOutcome {
            taken: taken.news.len() - taken.unfit,
            known: taken.known,
            revoked: taken.dead,
            parked: taken.parked,
            refused: taken.refused + taken.unfit,
        })
    }
}

impl KnowledgeControl for Control {
    fn recall(&self, query: RecallQuery) -> Answer<'_, Recalled> {
        Box::pin(self.external().recall(query, None, Vec::new()))
    }

    fn recall_for_call(
        &self,
        query: RecallQuery,
        response: Option<Digest>,
        users: Vec<String>,
    ) -> Answer<'_, Recalled> {
        Box::pin(self.external().recall(query, response, users))
    }

    fn outcome(&self, report: OutcomeReport) -> Answer<'_, OutcomeResponse> {
        Box::pin(self.external().outcome(report))
    }

    fn propose(&self, proposal: LessonProposal) -> Answer<'_, Proposed> {
        Box::pin(self.external().propose(proposal))
    }

    fn pin(&self, pin: Pin) -> Answer<'_, ()> {
        Box::pin(self.pin(pin))
    }

    fn consolidate(&self) -> Answer<'_, Consolidation> {
        Box::pin(self.consolidate())
    }

    fn contribute(&self, contribution: SignalContribution) -> Answer<'_, ContributionOutcome> {
        Box::pin(self.contribute(contribution))
    }

    fn revoke(&self, request: RevocationRequest) -> Answer<'_, Reach> {
        Box::pin(self.revoke(request))
    }

    fn import(&self, export: Vec<u8>) -> Answer<'_, ImportOutcome> {
        Box::pin(self.import(export))
    }
}

/// Resolves a revocation to a tenant's own signals in the whole base. Fails if another tenant would lose anything.
fn own_alone(base: &mut KnowledgeBase, what: &Revoked, by: (u128, &str)) -> Result<Revoking, UserError> {
    let (tenant, name) = by;
    let is_meant = |signal: &Signal| match what {
        Revoked::Signal(id) => signal.id == *id,
        Revoked::Source(source) => signal.source == *source,
        Revoked::Tenant(_) | Revoked::Node(_) => false,
    };
    if let Revoked::Tenant(_) = what {
        return Err(of_one_tenant(
            name,
            "this revokes all of a tenant's knowledge at once",
        ));
    }
    let mut named = BTreeSet::new();
    let mut of_others = BTreeSet::new();
    for fact in base.facts() {
        match fact {
            Fact::Signal { signal, .. } if signal.author.tenant != tenant => {
                of_others.insert(signal.id);
            }
            Fact::Signal { signal, .. } if is_meant(&signal) => {
                named.insert(signal.id);
            }
            _ => {}
        }
    }
    let mut seen = BTreeSet::new();
    let mut is_of_others = false;
    let mut readable = base.for_reading(None);
    readable.restrict(tenant);
    for fact in readable.facts() {
        if let Fact::Signal { signal, .. } = fact {
            is_of_others |= is_meant(&signal);
            seen.insert(signal.id);
        }
    }
    let mut known = base.replica().signals();
    is_of_others |= known.any(|signal| signal.author == Origin::BUILTIN && is_meant(signal));
    if named.is_empty() && is_of_others {
        let because = "signals from other tenants and built-in signals apply to all tenants";
        return Err(of_one_tenant(name, because));
    }
    if let Revoked::Signal(signal) = what
        && named.is_empty()
    {
        return Err(not_found(*signal));
    }
    let revocation = match what {
        Revoked::Node(node) => of_node(node, Some(tenant))?,
        _ => Revocation::Signals(named.into_iter().collect()),
    };
    // Signals derived from the revoked ones are revoked too.
    let reached = lineage::reach(base.replica(), &revocation);
    if !reached.is_disjoint(&of_others) {
        let because =
            "other tenants have contributed the same signal or built on it, and would lose their work";
        return Err(of_one_tenant(name, because));
    }
    Ok(Revoking {
        what: revocation,
        seen: Some(seen),
    })
}

/// Builds the revocation of everything from the node with this hexadecimal number, for one tenant or for all.
fn of_node(number: &str, tenant: Option<u128>) -> Result<Revocation, UserError> {
    let node = u64::from_str_radix(number, 16).map_err(|_| {
        let message = format!("invalid node number `{number}`: expected hexadecimal digits");
        UserError::new(&codes::REQUEST_INVALID, message)
    })?;
    Ok(Revocation::Node { node, tenant })
}

/// Returns the error for a change that would affect tenants other than the caller's.
fn of_one_tenant(name: &str, because: &str) -> UserError {
    let message = format!("{name} is limited to one tenant, but {because}: use an API key for all tenants");
    UserError::new(&codes::CALLER_REFUSED, message)
}
