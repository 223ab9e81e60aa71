//! What a colony has learned, for one caller at a time.
//!
//! A caller of one tenant is answered from a copy of the base without the facts that the tenant may not read: nothing else
//! is there to slip into a row, a figure or a count. The way rejected was to filter each answer, where one forgotten field
//! shows another team's words. A caller who sees all tenants reads everything, as the tenant for which it acts.
//!
//! The copy comes from the running actor and shares its signals and indexes. Without an actor, or if it has failed, the facts are
//! read from the store. Reports take time that grows with the facts, so only a few run at once, on the blocking pool.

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

/// Looks that are taken at once; the others wait. Each holds all facts in memory.
const LOOKS: usize = 2;

/// What the service stands on.
pub struct KnowledgeServiceArguments {
    /// Where facts and receipts are kept; also one that was opened for reading alone.
    pub store: Arc<dyn KnowledgeStore>,
    /// The running actor; `None` in a process that only reads.
    pub live: Option<KnowledgeHandle>,
    /// Where jobs are kept, to say what a revocation has reached; `None` where none was run yet.
    pub jobs: Option<Arc<dyn Store>>,
    /// What is known from the start.
    pub builtins: Arc<[Builtin]>,
    /// The numbers of the layer.
    pub params: Params,
    /// Groups that this node's tenants have joined.
    pub groups: BTreeSet<u32>,
    /// The most that a learned guard may do to a tool call.
    pub guards: GuardMode,
    /// Whose prices are told.
    pub models: Arc<dyn Models>,
    /// The program's own bundle, whose roles say with what a run would be made.
    pub usual: Arc<Roles>,
    /// The bundles that tenants have pushed or declared; `None` without a daemon.
    pub bundles: Option<super::bundles::PushedBundles>,
    /// The other nodes, to say what a revocation has reached there; `None` for a node alone.
    pub fleet: Option<Arc<dyn FleetQuestions>>,
    /// Where it is put on record who changes something; `None` for a service that only reads.
    pub control: Option<Arc<dyn ControlStore>>,
    /// The jobs that write lessons; `None` without a daemon or a model for them.
    pub reflection: Option<Arc<Reflection>>,
    /// Its clocks.
    pub clock: Arc<dyn Clock>,
}

/// The knowledge of a colony for its callers. Clones are the same service.
#[derive(Clone)]
pub struct KnowledgeService(Arc<Shared>);

/// What the views of all callers have in common.
struct Shared {
    arguments: KnowledgeServiceArguments,
    looks: Arc<Semaphore>,
}

impl KnowledgeService {
    /// A service over what is kept.
    pub fn new(arguments: KnowledgeServiceArguments) -> Self {
        Self(Arc::new(Shared {
            arguments,
            looks: Arc::new(Semaphore::new(LOOKS)),
        }))
    }

    /// What was learned, as far as a caller may see it, to look at.
    pub fn reads(&self, caller: &Caller) -> Arc<dyn KnowledgeReads> {
        Arc::new(Reads::new(caller, Arc::clone(&self.0)))
    }

    /// The same knowledge, to add to and to take back, by the actor behind this handle.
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

    /// Adds the lessons that jobs write, and consolidates those of these tenants, for as long as it is polled.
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

/// The knowledge at one moment.
struct Look {
    report: KnowledgeReport,
    /// The moment, in milliseconds since 1970.
    now: u64,
}

impl Shared {
    /// Has something read from what there is for a tenant now, or from everything. A query names its scope.
    async fn look<T: Send + 'static>(
        self: &Arc<Self>,
        tenant: Option<TenantId>,
        scope: Option<ScopePath>,
        read: impl FnOnce(&mut Look) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let shared = Arc::clone(self);
        let room = Arc::clone(&self.looks).acquire_owned().await;
        let looking = tokio::task::spawn_blocking(move || {
            // It is held until the look has ended, also where the caller does not wait for that.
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
