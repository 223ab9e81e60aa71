//! The knowledge service: per-caller reads of and changes to the knowledge base.
//!
//! A caller that is limited to one tenant is served from a copy of the knowledge base. The copy contains only the facts that
//! this tenant may read, so no other fact can leak into a row, a statistic or a count. Responses are not filtered
//! individually, because one forgotten field would expose another team's text. A caller with access to all tenants reads
//! everything, from the perspective of the tenant that it acts for.
//!
//! The copy comes from the running knowledge actor and shares its signals and indexes. If there is no actor, or it has
//! failed, the facts are read from the store. A report's cost grows with the number of facts, so only a few run at
//! once, on the blocking pool.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::SignalId;
use anthill_contracts::id::{JobId, ScopePath, TenantId};
use anthill_contracts::knowledge::report::RevocationImpact;
use anthill_contracts::knowledge::signal::{FactOrigin, GuardMode};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::fleet::FleetQuestions;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::knowledge::{KnowledgeError, KnowledgeStore};
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::services::{KnowledgeControl, KnowledgeReads};
use anthill_contracts::ports::store::Store;
use anthill_knowledge::{BuiltinSignal, KnowledgeHandle, KnowledgeReport, Params};
use anthill_signals::base::KnowledgeInit;
use control::CallerKnowledgeControl;
use reads::CallerKnowledgeReads;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

mod control;
mod external;
mod impact;
mod reads;
mod reflection;

pub use reflection::ReflectionService;

/// Maximum number of concurrent reports; further ones wait. Each holds all facts in memory.
const CONCURRENT_VIEWS_MAX: usize = 2;

/// The dependencies of a [`KnowledgeService`].
pub struct KnowledgeServiceArguments {
    /// The store of facts and receipts, which may be read-only.
    pub store: Arc<dyn KnowledgeStore>,
    /// The running actor; `None` in a process that only reads.
    pub live: Option<KnowledgeHandle>,
    /// The job store, for reporting a revocation's impact; `None` if no job has run yet.
    pub jobs: Option<Arc<dyn Store>>,
    /// The built-in signals.
    pub builtins: Arc<[BuiltinSignal]>,
    /// The tuning parameters of the knowledge base.
    pub params: Params,
    /// Groups that this node's tenants have joined.
    pub groups: BTreeSet<u32>,
    /// The strictest action that a learned guard may take on a tool call.
    pub guards: GuardMode,
    /// The model providers, which supply prices.
    pub models: Arc<dyn Models>,
    /// The roles of the built-in bundle. A knowledge query uses them to simulate an agent run.
    pub builtin_roles: Arc<Roles>,
    /// The bundles that tenants have pushed or declared; `None` without a daemon.
    pub bundles: Option<super::bundles::PushedBundles>,
    /// Queries the other nodes for a revocation's impact on them; `None` on a standalone node.
    pub fleet: Option<Arc<dyn FleetQuestions>>,
    /// The store of the audit log; `None` for a read-only service.
    pub control: Option<Arc<dyn ControlStore>>,
    /// The service that runs lesson-writing jobs; `None` without a daemon or a model for them.
    pub reflection: Option<Arc<ReflectionService>>,
    pub clock: Arc<dyn Clock>,
}

/// The service through which callers read and change the knowledge base. Clones share their state.
#[derive(Clone)]
pub struct KnowledgeService(Arc<KnowledgeServiceInner>);

/// The state that all callers of a [`KnowledgeService`] share.
struct KnowledgeServiceInner {
    arguments: KnowledgeServiceArguments,
    view_permits: Arc<Semaphore>,
}

impl KnowledgeService {
    pub fn new(arguments: KnowledgeServiceArguments) -> Self {
        Self(Arc::new(KnowledgeServiceInner {
            arguments,
            view_permits: Arc::new(Semaphore::new(CONCURRENT_VIEWS_MAX)),
        }))
    }

    /// Returns read access to the knowledge that `caller` may see.
    pub fn reads(&self, caller: &Caller) -> Arc<dyn KnowledgeReads> {
        Arc::new(CallerKnowledgeReads::new(caller, Arc::clone(&self.0)))
    }

    /// Returns a handle with which `caller` adds and revokes knowledge, through the actor at `handle`.
    pub fn control(&self, handle: KnowledgeHandle, caller: &Caller) -> Arc<dyn KnowledgeControl> {
        Arc::new(CallerKnowledgeControl::new(
            caller.clone(),
            handle,
            Arc::clone(&self.0),
        ))
    }

    /// Returns the impact that revoking a signal would have.
    pub(crate) async fn preview_revocation(
        &self,
        handle: KnowledgeHandle,
        caller: &Caller,
        signal: SignalId,
    ) -> Result<RevocationImpact, UserError> {
        CallerKnowledgeControl::new(caller.clone(), handle, Arc::clone(&self.0))
            .preview(signal)
            .await
    }

    /// Adds the lessons that reflection jobs write, and periodically consolidates the lessons of `tenants`. Runs for as
    /// long as it is polled.
    pub(crate) async fn run_reflection(self, tenants: watch::Receiver<BTreeSet<TenantId>>) {
        let Some(reflection) = &self.0.arguments.reflection else {
            return std::future::pending().await;
        };
        let consolidating = async {
            loop {
                tokio::time::sleep(reflection.consolidation_interval()).await;
                let mut all = tenants.borrow().clone();
                all.insert(TenantId::default());
                for tenant in all {
                    if let Err(problem) = self.0.consolidate(tenant.clone()).await {
                        tracing::warn!(%tenant, %problem, "cannot consolidate lessons");
                    }
                }
            }
        };
        let control = self.0.arguments.control.as_deref();
        tokio::join!(
            reflection.collect_lessons(),
            reflection.reflect_on_runs(control),
            consolidating
        );
    }
}

/// A copy of the knowledge base at one moment.
struct KnowledgeView {
    report: KnowledgeReport,
    /// The time of the copy, in milliseconds since the Unix epoch.
    now: u64,
}

impl KnowledgeServiceInner {
    /// Runs `read` on a copy of the knowledge base, restricted to `tenant` if one is given. `scope` is set only for a
    /// `knowledge query` request.
    async fn with_view<T: Send + 'static>(
        self: &Arc<Self>,
        tenant: Option<TenantId>,
        scope: Option<ScopePath>,
        read: impl FnOnce(&mut KnowledgeView) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let shared = Arc::clone(self);
        let room = Arc::clone(&self.view_permits).acquire_owned().await;
        let looking = tokio::task::spawn_blocking(move || {
            // Hold the permit until the read ends, even if the caller stops waiting.
            let _room = room;
            let mut look = Handle::current().block_on(shared.open_view(tenant.as_ref(), scope))?;
            read(&mut look)
        });
        looking
            .await
            .unwrap_or_else(|error| Err(UserError::new(&codes::DEFECT, error)))
    }

    /// Starts the jobs that rewrite a tenant's lessons.
    async fn consolidate(self: &Arc<Self>, tenant: TenantId) -> Result<Vec<JobId>, UserError> {
        let reflection = self.arguments.reflection.as_ref().ok_or_else(|| {
            let message =
                "consolidation needs a running daemon with `knowledge.reflection.model` in its configuration";
            UserError::new(&codes::REQUEST_INVALID, message)
        })?;
        let number = FactOrigin::tenant_number(&tenant);
        let find = move |look: &mut KnowledgeView| Ok(look.report.base.duplicate_groups(number, look.now));
        let groups = self.with_view(Some(tenant.clone()), None, find).await?;
        reflection.consolidate(&tenant, groups).await
    }

    async fn open_view(
        &self,
        tenant: Option<&TenantId>,
        scope: Option<ScopePath>,
    ) -> Result<KnowledgeView, KnowledgeError> {
        let live = match &self.arguments.live {
            Some(handle) => handle.report(scope).await.ok(),
            None => None,
        };
        let now = self.arguments.clock.now().0;
        let mut report = match live {
            Some(report) => report,
            None => KnowledgeReport::open(&*self.arguments.store, self.knowledge_init(now)).await?,
        };
        if let Some(tenant) = tenant {
            report.base.restrict_to_tenant(FactOrigin::tenant_number(tenant));
        }
        Ok(KnowledgeView { report, now })
    }

    fn knowledge_init(&self, now: u64) -> KnowledgeInit {
        KnowledgeInit {
            builtins: self.arguments.builtins.to_vec(),
            params: self.arguments.params.clone(),
            groups: self.arguments.groups.clone(),
            now,
            ..KnowledgeInit::default()
        }
    }
}

#[cfg(test)]
mod tests;
