//! The knowledge service: per-caller reads of and changes to the knowledge base.
//!
//! A caller that is limited to one tenant is served from a copy of the base without the facts that its tenant may not
//! read, so nothing else can leak into a row, a statistic or a count. Responses are not filtered individually, because
//! one forgotten field would expose another team's text. A caller with access to all tenants reads everything, as the
//! tenant for which it acts.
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
use anthill_contracts::knowledge::report::Reach;
use anthill_contracts::knowledge::signal::{GuardMode, Origin};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::colony::{KnowledgeControl, KnowledgeReads};
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::fleet::FleetQuestions;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::knowledge::{KnowledgeError, KnowledgeStore};
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::store::Store;
use anthill_knowledge::{Builtin, KnowledgeHandle, KnowledgeReport, Params};
use anthill_signals::base::Opening;
use control::Control;
use reads::Reads;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

mod control;
mod external;
mod reach;
mod reads;
mod reflection;

pub use reflection::Reflection;

/// Maximum number of concurrent reports; further ones wait. Each holds all facts in memory.
const LOOKS: usize = 2;

/// The dependencies of a [`KnowledgeService`].
pub struct KnowledgeServiceArguments {
    /// The store of facts and receipts, which may be read-only.
    pub store: Arc<dyn KnowledgeStore>,
    /// The running actor; `None` in a process that only reads.
    pub live: Option<KnowledgeHandle>,
    /// The job store, for reporting a revocation's impact; `None` if no job has run yet.
    pub jobs: Option<Arc<dyn Store>>,
    /// The built-in signals.
    pub builtins: Arc<[Builtin]>,
    /// The tuning parameters of the knowledge base.
    pub params: Params,
    /// Groups that this node's tenants have joined.
    pub groups: BTreeSet<u32>,
    /// The strictest action that a learned guard may take on a tool call.
    pub guards: GuardMode,
    /// The model providers, which supply prices.
    pub models: Arc<dyn Models>,
    /// The built-in bundle, whose roles a query assumes for a run.
    pub usual: Arc<Roles>,
    /// The bundles that tenants have pushed or declared; `None` without a daemon.
    pub bundles: Option<super::bundles::PushedBundles>,
    /// The other nodes, for reporting a revocation's impact there; `None` on a standalone node.
    pub fleet: Option<Arc<dyn FleetQuestions>>,
    /// The store of the audit log; `None` for a read-only service.
    pub control: Option<Arc<dyn ControlStore>>,
    /// The service that runs lesson-writing jobs; `None` without a daemon or a model for them.
    pub reflection: Option<Arc<Reflection>>,
    pub clock: Arc<dyn Clock>,
}

/// The service through which callers read and change the knowledge base. Clones share their state.
#[derive(Clone)]
pub struct KnowledgeService(Arc<Shared>);

/// The state that all callers of a [`KnowledgeService`] share.
struct Shared {
    arguments: KnowledgeServiceArguments,
    looks: Arc<Semaphore>,
}

impl KnowledgeService {
    pub fn new(arguments: KnowledgeServiceArguments) -> Self {
        Self(Arc::new(Shared {
            arguments,
            looks: Arc::new(Semaphore::new(LOOKS)),
        }))
    }

    /// Returns read access to the knowledge that `caller` may see.
    pub fn reads(&self, caller: &Caller) -> Arc<dyn KnowledgeReads> {
        Arc::new(Reads::new(caller, Arc::clone(&self.0)))
    }

    /// Returns a handle with which `caller` adds and revokes knowledge, through the actor at `handle`.
    pub fn control(&self, handle: KnowledgeHandle, caller: &Caller) -> Arc<dyn KnowledgeControl> {
        Arc::new(Control::new(caller.clone(), handle, Arc::clone(&self.0)))
    }

    /// Returns the impact that revoking a signal would have.
    pub(crate) async fn preview(
        &self,
        handle: KnowledgeHandle,
        caller: &Caller,
        signal: SignalId,
    ) -> Result<Reach, UserError> {
        Control::new(caller.clone(), handle, Arc::clone(&self.0))
            .preview(signal)
            .await
    }

    /// Adds the lessons that reflection jobs write, and periodically consolidates the lessons of `tenants`. Runs for as
    /// long as it is polled.
    pub(crate) async fn keep_reflecting(self, tenants: watch::Receiver<BTreeSet<TenantId>>) {
        let Some(reflection) = &self.0.arguments.reflection else {
            return std::future::pending().await;
        };
        let consolidating = async {
            loop {
                tokio::time::sleep(reflection.consolidate_every()).await;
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
            reflection.collect(),
            reflection.reflect_on_runs(control),
            consolidating
        );
    }
}

/// A copy of the knowledge base at one moment.
struct Look {
    report: KnowledgeReport,
    /// The time of the copy, in milliseconds since the Unix epoch.
    now: u64,
}

impl Shared {
    /// Runs `read` on a copy of the knowledge base, restricted to `tenant` if one is given. A query passes its `scope`.
    async fn look<T: Send + 'static>(
        self: &Arc<Self>,
        tenant: Option<TenantId>,
        scope: Option<ScopePath>,
        read: impl FnOnce(&mut Look) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let shared = Arc::clone(self);
        let room = Arc::clone(&self.looks).acquire_owned().await;
        let looking = tokio::task::spawn_blocking(move || {
            // Hold the permit until the read ends, even if the caller stops waiting.
            let _room = room;
            let mut look = Handle::current().block_on(shared.open(tenant.as_ref(), scope))?;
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
        let number = Origin::tenant_number(&tenant);
        let find = move |look: &mut Look| Ok(look.report.base.mergeable(number, look.now));
        let groups = self.look(Some(tenant.clone()), None, find).await?;
        reflection.consolidate(&tenant, groups).await
    }

    async fn open(
        &self,
        tenant: Option<&TenantId>,
        scope: Option<ScopePath>,
    ) -> Result<Look, KnowledgeError> {
        let live = match &self.arguments.live {
            Some(handle) => handle.report(scope).await.ok(),
            None => None,
        };
        let now = self.arguments.clock.now().0;
        let mut report = match live {
            Some(report) => report,
            None => KnowledgeReport::open(&*self.arguments.store, self.opening(now)).await?,
        };
        if let Some(tenant) = tenant {
            report.base.restrict(Origin::tenant_number(tenant));
        }
        Ok(Look { report, now })
    }

    fn opening(&self, now: u64) -> Opening {
        Opening {
            builtins: self.arguments.builtins.to_vec(),
            params: self.arguments.params.clone(),
            groups: self.arguments.groups.clone(),
            now,
            ..Opening::default()
        }
    }
}

#[cfg(test)]
mod tests;
