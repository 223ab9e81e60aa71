//! The [`KnowledgeControl`] implementation, which limits the changes that each caller may make.
//!
//! Revocations and imported facts apply to every tenant of the node. A caller that is limited to one tenant may therefore
//! revoke only signals that no other tenant contributed. It may not import, because an export file can name any tenant as an
//! author. Nor may it share signals publicly, because other tenants' agents would follow those signals with their own tools
//! and documents.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::external::{
    AcceptedLesson, Consolidation, DEFAULT_KIND, LessonProposal, OutcomeReport, OutcomeResponse, PinRequest,
    RecallQuery, RecallResponse,
};
use anthill_contracts::knowledge::report::{
    ContributionOutcome, ImportOutcome, RevocationImpact, RevocationRequest, RevocationTarget,
    SignalContribution,
};
use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin, Signal, Visibility};
use anthill_contracts::ports::identity::{Caller, caller_id};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::services::{KnowledgeControl, PortFuture};
use anthill_knowledge::{KnowledgeHandle, RevokeReport};
use anthill_signals::base::{Contribution, KnowledgeBase, Revocation};
use anthill_signals::facts::codec::SNAPSHOT_MAGIC;
use anthill_signals::facts::fact::{Fact, TombstoneReason};
use anthill_signals::facts::lineage;
use tokio::runtime::Handle;

use super::external::ExternalCalls;
use super::impact;
use super::reads::not_found;
use super::{KnowledgeServiceInner, KnowledgeView};
use crate::services::audit_log::AuditedRequest;

/// One caller's handle for changing the knowledge base.
pub(super) struct CallerKnowledgeControl {
    caller: Caller,
    handle: KnowledgeHandle,
    shared: Arc<KnowledgeServiceInner>,
}

/// A revocation that the caller is permitted to make.
struct AuthorizedRevocation {
    revocation: Revocation,
    /// The signals that the caller may read; `None` for all.
    readable: Option<BTreeSet<SignalId>>,
}

impl CallerKnowledgeControl {
    pub(super) const fn new(
        caller: Caller,
        handle: KnowledgeHandle,
        shared: Arc<KnowledgeServiceInner>,
    ) -> Self {
        Self {
            caller,
            handle,
            shared,
        }
    }

    /// Whether the caller may act for all tenants.
    const fn acts_for_all_tenants(&self) -> bool {
        self.caller.tenant.is_none() || self.caller.is_owner
    }

    fn tenant_number(&self) -> u128 {
        FactOrigin::tenant_number(&self.caller.acting_tenant())
    }

    async fn contribute(&self, contribution: SignalContribution) -> Result<ContributionOutcome, UserError> {
        let SignalContribution {
            scope,
            mut proposal,
            share,
        } = contribution;
        if share == Visibility::Public && !self.acts_for_all_tenants() {
            let because = "`public` signals are shown to the agents of all tenants";
            return Err(single_tenant_error(&self.caller.name, because));
        }
        if proposal.source.is_empty() {
            caller_id(&self.caller.name).clone_into(&mut proposal.source);
        }
        let (of_role, warning) = self.resolve_unread_scope(&scope).await?;
        let scope = of_role.clone().unwrap_or(scope);
        let object = format!("{scope} from {}", proposal.source);
        let asked = self.audit_intent("knowledge contribute", &object).await?;
        let contribution = Contribution {
            scope,
            proposal,
            tenant: self.tenant_number(),
            share,
            born_in: None,
            bundle: BundleClass::default(),
        };
        let taken = self.handle.contribute(contribution).await;
        let taken = asked.finish(taken.map_err(UserError::from)).await?;
        Ok(ContributionOutcome {
            signal: taken.signal,
            is_new: taken.is_new,
            is_revoked: taken.is_revoked,
            near: self.filter_readable(taken.near_duplicates).await?,
            scope: of_role,
            warning,
        })
    }

    /// Checks whether anything reads `scope`, and returns `(role_scope, warning)`. Both are `None` if a run or role is known
    /// to read it. Otherwise, if `scope` is the name of a role, `role_scope` is that role's scope; if not, `warning` is set.
    async fn resolve_unread_scope(
        &self,
        scope: &ScopePath,
    ) -> Result<(Option<ScopePath>, Option<String>), UserError> {
        let tenant = self.caller.acting_tenant();
        if scope.as_str() == DEFAULT_KIND || self.handle.has_runs(scope.clone(), &tenant).await? {
            return Ok((None, None));
        }
        let arguments = &self.shared.arguments;
        let pushed = match &arguments.bundles {
            Some(bundles) => bundles.active_bundles(&tenant).await?,
            None => Vec::new(),
        };
        let roles = pushed
            .iter()
            .chain([&**arguments.builtin_roles.bundle()])
            .flat_map(|bundle| &bundle.roles);
        let mut of_role = None;
        for (name, role) in roles {
            let Some(kind) = role.base_scope(name) else {
                continue;
            };
            // A role's scope template may add levels below its base scope.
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

    fn external_calls(&self) -> ExternalCalls<'_> {
        ExternalCalls {
            caller: &self.caller,
            handle: &self.handle,
            arguments: &self.shared.arguments,
        }
    }

    async fn pin(&self, PinRequest { signal, pinned }: PinRequest) -> Result<(), UserError> {
        let tenant = self.caller.acting_tenant();
        if self
            .handle
            .filter_readable(vec![signal], &tenant)
            .await?
            .is_empty()
        {
            return Err(not_found(signal));
        }
        let command = if pinned {
            "knowledge pin"
        } else {
            "knowledge unpin"
        };
        let asked = self.audit_intent(command, &signal.to_string()).await?;
        let changed = self.handle.pin(&tenant, signal, pinned).await;
        asked.finish(changed.map_err(UserError::from)).await
    }

    async fn consolidate(&self) -> Result<Consolidation, UserError> {
        let tenant = self.caller.acting_tenant();
        let asked = self
            .audit_intent("knowledge consolidate", &format!("tenant {tenant}"))
            .await?;
        let jobs = asked.finish(self.shared.consolidate(tenant).await).await?;
        Ok(Consolidation { jobs })
    }

    /// Filters `signals` to the ones that the caller may read.
    async fn filter_readable(&self, signals: Vec<SignalId>) -> Result<Vec<SignalId>, UserError> {
        match &self.caller.tenant {
            Some(tenant) if !signals.is_empty() => Ok(self.handle.filter_readable(signals, tenant).await?),
            _ => Ok(signals),
        }
    }

    async fn revoke(&self, request: RevocationRequest) -> Result<RevocationImpact, UserError> {
        let why = if request.erase {
            TombstoneReason::Erasure
        } else {
            TombstoneReason::Quarantine
        };
        let missing = match &request.what {
            RevocationTarget::Source(source) => Some(UserError::new(
                &codes::SIGNAL_NOT_FOUND,
                format!("no signal came from the source `{source}`"),
            )),
            RevocationTarget::Node(node) => Some(UserError::new(
                &codes::NODE_NOT_FOUND,
                format!("no knowledge from the node `{node}` is in use here"),
            )),
            RevocationTarget::Signal(_) | RevocationTarget::Tenant(_) => None,
        };
        let object = match &request.what {
            RevocationTarget::Signal(signal) => signal.to_string(),
            RevocationTarget::Source(source) => format!("source {source}"),
            RevocationTarget::Tenant(tenant) => format!("tenant {tenant}"),
            RevocationTarget::Node(node) => format!("node {node}"),
        };
        let AuthorizedRevocation { revocation, readable } = self.authorize_revocation(request.what).await?;
        let asked = self.audit_intent("knowledge revoke", &object).await?;
        let tenant = self.caller.acting_tenant();
        let revoked = self.handle.revoke(revocation, why, &tenant).await;
        let revoked = revoked.map_err(UserError::from).and_then(|report| {
            let is_void = report.revoked.named.is_empty() && report.revoked.facts.is_empty();
            match missing {
                Some(problem) if is_void => Err(problem),
                _ => Ok(report),
            }
        });
        self.revocation_impact(asked.finish(revoked).await?, readable)
            .await
    }

    /// Returns the impact that revoking a signal would have.
    pub(super) async fn preview(&self, signal: SignalId) -> Result<RevocationImpact, UserError> {
        let AuthorizedRevocation { revocation, readable } = self
            .authorize_revocation(RevocationTarget::Signal(signal))
            .await?;
        let looking = self.shared.with_view(None, None, move |look| {
            Ok(lineage::affected_signals(look.report.base.replica(), &revocation))
        });
        let signals: Vec<SignalId> = looking.await?.into_iter().collect();
        let exposed = anthill_knowledge::exposed_runs(&*self.shared.arguments.store, &signals).await?;
        let revoked = anthill_signals::base::RevocationResult {
            named: vec![signal],
            signals,
            facts: Vec::new(),
        };
        self.revocation_impact(RevokeReport { revoked, exposed }, readable)
            .await
    }

    /// Traces revoked signals through the caller's jobs, and queries the other nodes.
    async fn revocation_impact(
        &self,
        mut report: RevokeReport,
        seen: Option<BTreeSet<SignalId>>,
    ) -> Result<RevocationImpact, UserError> {
        if let Some(seen) = seen {
            report.revoked.signals.retain(|signal| seen.contains(signal));
        }
        let mut reach =
            impact::local_impact(&report, self.shared.arguments.jobs.as_deref(), &self.caller).await?;
        // Other nodes count the runs of all tenants, which a single tenant may not see.
        if let Some(fleet) = self.shared.arguments.fleet.as_deref()
            && self.caller.tenant.is_none()
        {
            reach.elsewhere = impact::remote_impact(&reach.revoked, fleet).await;
        }
        Ok(reach)
    }

    /// Records the caller's intended change in the audit log.
    async fn audit_intent(&self, command: &str, object: &str) -> Result<AuditedRequest, UserError> {
        let arguments = &self.shared.arguments;
        let Some(control) = &arguments.control else {
            return Ok(AuditedRequest::default());
        };
        let by = (&self.caller, arguments.clock.now());
        let entry = AuditEntry::new(by, command, object, AuditEntry::ASKED);
        AuditedRequest::record(Arc::clone(control), entry).await
    }

    async fn authorize_revocation(&self, what: RevocationTarget) -> Result<AuthorizedRevocation, UserError> {
        if self.acts_for_all_tenants() {
            let revocation = match what {
                RevocationTarget::Signal(signal) => Revocation::Signal(signal),
                RevocationTarget::Source(source) => Revocation::Source(source),
                RevocationTarget::Tenant(tenant) => Revocation::Tenant(FactOrigin::tenant_number(&tenant)),
                RevocationTarget::Node(node) => node_revocation(&node, None)?,
            };
            return Ok(AuthorizedRevocation {
                revocation,
                readable: None,
            });
        }
        let tenant = self.tenant_number();
        let name = self.caller.name.clone();
        let look = self
            .shared
            .with_view(None, None, move |look: &mut KnowledgeView| {
                tenant_revocation(&mut look.report.base, &what, (tenant, &name))
            });
        look.await
    }

    async fn import(&self, export: Vec<u8>) -> Result<ImportOutcome, UserError> {
        if !self.acts_for_all_tenants() {
            return Err(if export.starts_with(SNAPSHOT_MAGIC) {
                single_tenant_error(&self.caller.name, "an export contains facts attributed to others")
            } else {
                let message = "invalid export: expected a file written by `anthill knowledge export`";
                UserError::new(&codes::SNAPSHOT_INVALID, message)
            });
        }
        let size = format!("an export of {} bytes", export.len());
        let asked = self.audit_intent("knowledge import", &size).await?;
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
        let taken = asked.finish(taken).await?;
        Ok(ImportOutcome {
            taken: taken.new_facts.len() - taken.invalid_signals,
            known: taken.known,
            revoked: taken.revoked,
            parked: taken.parked,
            refused: taken.rejected + taken.invalid_signals,
        })
    }
}

impl KnowledgeControl for CallerKnowledgeControl {
    fn recall(&self, query: RecallQuery) -> PortFuture<'_, RecallResponse> {
        Box::pin(self.external_calls().recall(query, None, Vec::new()))
    }

    fn recall_for_call(
        &self,
        query: RecallQuery,
        response: Option<Digest>,
        users: Vec<String>,
    ) -> PortFuture<'_, RecallResponse> {
        Box::pin(self.external_calls().recall(query, response, users))
    }

    fn outcome(&self, report: OutcomeReport) -> PortFuture<'_, OutcomeResponse> {
        Box::pin(self.external_calls().outcome(report))
    }

    fn propose(&self, proposal: LessonProposal) -> PortFuture<'_, AcceptedLesson> {
        Box::pin(self.external_calls().propose(proposal))
    }

    fn pin(&self, pin: PinRequest) -> PortFuture<'_, ()> {
        Box::pin(self.pin(pin))
    }

    fn consolidate(&self) -> PortFuture<'_, Consolidation> {
        Box::pin(self.consolidate())
    }

    fn contribute(&self, contribution: SignalContribution) -> PortFuture<'_, ContributionOutcome> {
        Box::pin(self.contribute(contribution))
    }

    fn revoke(&self, request: RevocationRequest) -> PortFuture<'_, RevocationImpact> {
        Box::pin(self.revoke(request))
    }

    fn import(&self, export: Vec<u8>) -> PortFuture<'_, ImportOutcome> {
        Box::pin(self.import(export))
    }
}

/// Resolves a revocation target to the signals of the caller's tenant. Searches all tenants' knowledge, and fails if the
/// revocation would affect another tenant's signals.
fn tenant_revocation(
    base: &mut KnowledgeBase,
    what: &RevocationTarget,
    by: (u128, &str),
) -> Result<AuthorizedRevocation, UserError> {
    let (tenant, name) = by;
    let is_meant = |signal: &Signal| match what {
        RevocationTarget::Signal(id) => signal.id == *id,
        RevocationTarget::Source(source) => signal.source == *source,
        RevocationTarget::Tenant(_) | RevocationTarget::Node(_) => false,
    };
    if let RevocationTarget::Tenant(_) = what {
        return Err(single_tenant_error(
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
    let mut readable = base.copy_for_reports(None);
    readable.restrict_to_tenant(tenant);
    for fact in readable.facts() {
        if let Fact::Signal { signal, .. } = fact {
            is_of_others |= is_meant(&signal);
            seen.insert(signal.id);
        }
    }
    let mut known = base.replica().signals();
    is_of_others |= known.any(|signal| signal.author == FactOrigin::BUILTIN && is_meant(signal));
    if named.is_empty() && is_of_others {
        let because = "signals from other tenants and built-in signals apply to all tenants";
        return Err(single_tenant_error(name, because));
    }
    if let RevocationTarget::Signal(signal) = what
        && named.is_empty()
    {
        return Err(not_found(*signal));
    }
    let revocation = match what {
        RevocationTarget::Node(node) => node_revocation(node, Some(tenant))?,
        _ => Revocation::Signals(named.into_iter().collect()),
    };
    // Signals derived from the revoked ones are revoked too.
    let reached = lineage::affected_signals(base.replica(), &revocation);
    if !reached.is_disjoint(&of_others) {
        let because =
            "other tenants have contributed the same signal or built on it, and would lose their work";
        return Err(single_tenant_error(name, because));
    }
    Ok(AuthorizedRevocation {
        revocation,
        readable: Some(seen),
    })
}

/// Builds a revocation of all knowledge from one node, for one tenant or for all. `number` is the node's ID in hexadecimal.
fn node_revocation(number: &str, tenant: Option<u128>) -> Result<Revocation, UserError> {
    let node = u64::from_str_radix(number, 16).map_err(|_| {
        let message = format!("invalid node number `{number}`: expected hexadecimal digits");
        UserError::new(&codes::REQUEST_INVALID, message)
    })?;
    Ok(Revocation::Node { node, tenant })
}

/// Returns the error for a change that would affect tenants other than the caller's.
fn single_tenant_error(name: &str, because: &str) -> UserError {
    let message = format!("{name} is limited to one tenant, but {because}: use an API key for all tenants");
    UserError::new(&codes::CALLER_REFUSED, message)
}
