//! The [`KnowledgeReads`] implementation, limited to the knowledge that one caller may see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::prompts::{bundle_class, model_family};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ScopePath, SignalId, TenantId};
use anthill_contracts::knowledge::benefit::Benefit;
use anthill_contracts::knowledge::external::{ArmReports, ExternalRecallStats};
use anthill_contracts::knowledge::recall::ModelOption;
use anthill_contracts::knowledge::report::{
    GuardEnforcement, Interval, KnowledgeBaseStats, KnowledgeQuery, KnowledgeStats, QueryAnswer,
    SignalDetails, SignalFilter, SignalRow,
};
use anthill_contracts::knowledge::signal::{EvidenceClass, FactOrigin, GuardMode};
use anthill_contracts::knowledge::usage::KindCost;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::services::{KnowledgeReads, PortFuture};
use anthill_signals::base::{ExplainQuery, KnowledgeBase};
use anthill_signals::facts::codec::{decode_snapshot, encode_snapshot};
use anthill_signals::facts::fact::{Fact, OriginStream};
use anthill_signals::facts::replica::notes;

use super::{KnowledgeServiceInner, KnowledgeView};

/// The default number of rows in a response.
const DEFAULT_ROWS: u32 = 50;

/// Maximum number of rows in a response.
pub(super) const ROWS_MAX: u32 = 100_000;

/// One caller's read access to the knowledge base.
pub(super) struct CallerKnowledgeReads {
    shared: Arc<KnowledgeServiceInner>,
    /// The tenant to whose knowledge the caller is limited; `None` for no limit.
    limited_to: Option<TenantId>,
    /// The tenant for which the caller acts.
    acts_for: TenantId,
    role: CallerRole,
}

impl CallerKnowledgeReads {
    pub(super) fn new(caller: &Caller, shared: Arc<KnowledgeServiceInner>) -> Self {
        Self {
            shared,
            limited_to: caller.tenant.clone(),
            acts_for: caller.acting_tenant(),
            role: caller.role,
        }
    }

    /// Runs `read` on a copy of the knowledge that the caller may see. Also passes it the numeric ID of the tenant that the
    /// caller acts for.
    async fn with_view<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut KnowledgeView, u128) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let tenant = FactOrigin::tenant_number(&self.acts_for);
        let for_tenant = move |look: &mut KnowledgeView| read(look, tenant);
        self.shared
            .with_view(self.limited_to.clone(), None, for_tenant)
            .await
    }
}

impl KnowledgeReads for CallerKnowledgeReads {
    fn signals(&self, filter: SignalFilter) -> PortFuture<'_, Vec<SignalRow>> {
        Box::pin(async move {
            let rows_max = rows_max(&filter)?;
            self.with_view(move |look, tenant| {
                let rows = look.report.base.list(tenant, look.now).into_iter();
                let fitting = rows.filter(|row| matches_filter(row, &filter));
                let from = filter.from.unwrap_or(0) as usize;
                Ok(fitting.skip(from).take(rows_max).collect())
            })
            .await
        })
    }

    fn signal(&self, signal: SignalId) -> PortFuture<'_, SignalDetails> {
        let mode_max = self.shared.arguments.guards;
        Box::pin(self.with_view(move |look, tenant| {
            let life = look.report.base.signal_history(signal, tenant, look.now);
            let life = life.ok_or_else(|| not_found(signal))?;
            let guard = guard_status(look, (tenant, signal), mode_max);
            Ok(SignalDetails { life, guard })
        }))
    }

    fn query(&self, query: KnowledgeQuery) -> PortFuture<'_, QueryAnswer> {
        let shared = Arc::clone(&self.shared);
        let tenant = self.acts_for.clone();
        Box::pin(async move {
            let vector = match &shared.arguments.live {
                Some(handle) => handle.embed_task(&tenant, &query.text).await,
                None => None,
            };
            self.shared
                .with_view(self.limited_to.clone(), Some(query.scope.clone()), move |look| {
                    let roles = &shared.arguments.builtin_roles;
                    let KnowledgeQuery {
                        scope,
                        text,
                        mut state,
                        model,
                        quality_min,
                        run,
                    } = query;
                    let family = model_family(&model);
                    state.entry("model_family".to_owned()).or_insert(family);
                    let base = &mut look.report.base;
                    let asked = ExplainQuery {
                        vector,
                        models: model_options(&*shared.arguments.models, base, &scope),
                        quality_min,
                        judge: EvidenceClass::Verifier,
                        bundle: bundle_class(&model, roles.role_for_scope(&scope), &[]),
                        tenant,
                        scope,
                        text,
                        state,
                        run,
                    };
                    Ok(base.query(&asked, look.now))
                })
                .await
        })
    }

    fn stats(&self) -> PortFuture<'_, KnowledgeStats> {
        let sees_all = self.limited_to.is_none();
        Box::pin(self.with_view(move |look, tenant| {
            let reporting = look.report.reporting.iter();
            let seen = reporting.filter(|(of, _)| sees_all || **of == tenant);
            Ok(KnowledgeStats {
                external: ExternalRecallStats {
                    treated: sum_arm_reports(seen.clone().map(|(_, counts)| counts.treated)),
                    control: sum_arm_reports(seen.map(|(_, counts)| counts.control)),
                },
                stats: drop_non_finite(look.report.base.stats(tenant, look.now)),
                benefit: look.report.base.benefit(tenant, look.now),
                damaged_rows: look.report.damaged,
            })
        }))
    }

    fn benefit(&self) -> PortFuture<'_, Benefit> {
        Box::pin(self.with_view(|look, tenant| Ok(look.report.base.benefit(tenant, look.now))))
    }

    fn costs(&self) -> PortFuture<'_, Vec<KindCost>> {
        Box::pin(self.with_view(|look, _| Ok(look.report.base.costs(look.now))))
    }

    fn export(&self, known: Vec<u8>) -> PortFuture<'_, Vec<u8>> {
        let tenant = FactOrigin::tenant_number(&self.acts_for);
        // Agents' keys have roles below operator, and must not read other callers' tasks.
        let has_tasks = self.role >= CallerRole::Operator;
        // Use the unrestricted view, because the facts that another node may read are selected individually below.
        Box::pin(self.shared.with_view(None, None, move |look| {
            let known = read_export_stamps(&known)?;
            let mut facts = look.report.base.facts_shared_with(tenant);
            facts.retain(|fact| !known.contains(&(fact.stream(), fact.stamp().seq)));
            facts.retain(|fact| {
                has_tasks || !matches!(fact, Fact::Other { other, .. } if other.kind == notes::TASK)
            });
            Ok(encode_snapshot(&facts))
        }))
    }
}

fn sum_arm_reports(arms: impl Iterator<Item = ArmReports>) -> ArmReports {
    arms.fold(ArmReports::default(), |sum, arm| ArmReports {
        issued: sum.issued + arm.issued,
        reported: sum.reported + arm.reported,
        priced: sum.priced + arm.priced,
        cost: sum.cost + arm.cost,
    })
}

/// Returns the filter's validated row limit.
fn rows_max(filter: &SignalFilter) -> Result<usize, UserError> {
    let limit = filter.limit.unwrap_or(DEFAULT_ROWS);
    if !(1..=ROWS_MAX).contains(&limit) {
        let message = format!("invalid limit `{limit}`: expected 1 to {ROWS_MAX}");
        return Err(UserError::new(&codes::REQUEST_INVALID, message));
    }
    Ok(limit as usize)
}

fn matches_filter(row: &SignalRow, filter: &SignalFilter) -> bool {
    let SignalFilter { state, scope, id, .. } = filter;
    let is_below = |scope: &ScopePath| row.scope.lineage().any(|of| of == *scope);
    state.is_none_or(|state| row.state == state)
        && scope.as_ref().is_none_or(is_below)
        && id
            .as_ref()
            .is_none_or(|beginning| row.signal.to_string().starts_with(beginning.as_str()))
}

/// Returns the error for an unknown signal. It is also used for a signal that only other tenants may read.
pub(super) fn not_found(signal: SignalId) -> UserError {
    UserError::new(&codes::SIGNAL_NOT_FOUND, format!("no such signal `{signal}`"))
}

/// Returns how this node enforces a signal as a guard, or `None` if the signal is not an active guard.
fn guard_status(view: &KnowledgeView, of: (u128, SignalId), mode_max: GuardMode) -> Option<GuardEnforcement> {
    let (tenant, signal) = of;
    let book = view.report.base.guards(tenant, mode_max, view.now);
    let entry = book.entries().find(|entry| entry.signal == signal)?;
    let breaker = view.report.breakers.get(&of).copied().unwrap_or_default();
    let state = breaker.state(entry.cool_down_ms(&breaker), view.now);
    Some(GuardEnforcement {
        mode: entry.mode,
        breaker: state.as_str().to_owned(),
        blocked_since: breaker.blocked_since.map(Timestamp),
        probes_ok: breaker.probes_ok,
        probes_failed: breaker.probes_failed,
    })
}

/// Returns the models for which a scope has evidence, with this node's configured prices.
fn model_options(models: &dyn Models, base: &KnowledgeBase, scope: &ScopePath) -> Vec<ModelOption> {
    let known = base.known_models(scope).into_iter();
    let option = known.map(|(model, bundle)| ModelOption {
        // A model that this node lacks is reported without a price.
        price: models.provider(&model).ok().and_then(|own| own.price(&model)),
        model,
        bundle,
        state: BTreeMap::new(),
        schemas: Vec::new(),
        reads_text: true,
        refused: false,
    });
    option.collect()
}

/// Replaces non-finite statistics with `None`. JSON cannot represent them, so they would arrive as `null` or invalidate
/// the whole response.
fn drop_non_finite(stats: KnowledgeBaseStats) -> KnowledgeBaseStats {
    let interval =
        |of: Option<Interval>| of.filter(|of| [of.mean, of.low, of.high].into_iter().all(f64::is_finite));
    KnowledgeBaseStats {
        gain: interval(stats.gain),
        lift: stats.lift.filter(|lift| lift.is_finite()),
        against_control: interval(stats.against_control),
        against_withheld: interval(stats.against_withheld),
        novelty: stats.novelty.filter(|novelty| novelty.is_finite()),
        ..stats
    }
}

/// Returns the stream and sequence number of each fact in an export, which may be empty. The highest number of each stream
/// would not suffice, because other nodes' facts arrive in any order, so a fact with a lower number may have arrived since
/// the export.
fn read_export_stamps(export: &[u8]) -> Result<BTreeSet<(OriginStream, u64)>, UserError> {
    if export.is_empty() {
        return Ok(BTreeSet::new());
    }
    let facts = decode_snapshot(export).map_err(|error| UserError::new(error.code(), error))?;
    let stamps = facts.iter().map(|fact| (fact.stream(), fact.stamp().seq));
    Ok(stamps.collect())
}
