//! The gateway: leases tasks to SDK workers, forwards their messages, and makes the calls of the model endpoint.
//!
//! Leases are held in memory on the node that runs their job. A lease token identifies that node, so any node can
//! forward a message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anthill_actors::gate::workers::WorkerQueues;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName, is_name};
use anthill_contracts::job::protocol::AskRequest;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::gateway::{
    DeclarationOutcome, Gateway, Heartbeat, LeaseRequest, LeaseResponse, LostLeases, MessageResponse,
    PendingReply, PlainCall, RoleDeclaration, TaskMessage, WorkerDirectory,
};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::inspection::WorkerGroup;
use anthill_contracts::ports::model::DeltaSink;
use anthill_contracts::ports::services::{BundleControl, PortFuture};
use anthill_models::Registry;
use tokio::sync::SetOnce;

use self::leases::Leases;
use self::routing::PeerDemands;
use crate::config::LiveConfig;
use crate::services::bundles::PushedBundles;
use crate::services::cluster::Cluster;
use crate::services::jobs::JobService;

mod calls;
mod leases;
mod roles;
mod routing;
mod streams;

/// The interval between sweeps of ended leases.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

/// The dependencies of the gateway.
pub(crate) struct GatewayParts {
    pub(crate) control: Arc<dyn ControlStore>,
    pub(crate) queues: Arc<WorkerQueues>,
    pub(crate) jobs: JobService,
    pub(crate) bundles: PushedBundles,
    pub(crate) cluster: Cluster,
    pub(crate) models: Arc<Registry>,
    pub(crate) serve: LiveConfig,
    pub(crate) clock: Arc<dyn Clock>,
}

/// A handle to a node's gateway.
#[derive(Clone)]
pub(crate) struct GatewayService {
    shared: Arc<GatewayInner>,
}

struct GatewayInner {
    parts: GatewayParts,
    leases: Leases,
    hints: Mutex<PeerDemands>,
    /// Set when the daemon stops.
    stopping: SetOnce<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl GatewayService {
    pub(crate) fn new(parts: GatewayParts) -> Self {
        let shared = Arc::new(GatewayInner {
            leases: Leases::new(parts.cluster.node_id()),
            hints: Mutex::new(BTreeMap::new()),
            stopping: SetOnce::new(),
            parts,
        });
        shared.serve_peers();
        Self { shared }
    }

    /// Returns the gateway API for `caller`.
    pub(crate) fn for_caller(&self, caller: &Caller, bundles: Arc<dyn BundleControl>) -> Arc<dyn Gateway> {
        Arc::new(CallerGateway {
            service: self.clone(),
            caller: caller.clone(),
            bundles,
        })
    }

    /// Returns the workers of all nodes, and the names of the nodes that did not respond.
    pub(crate) async fn workers(&self) -> (Vec<WorkerGroup>, Vec<String>) {
        self.shared.workers().await
    }

    /// Returns a weak handle to the directory of worker roles.
    pub(crate) fn directory(&self) -> Weak<dyn WorkerDirectory> {
        Arc::<GatewayInner>::downgrade(&self.shared)
    }

    /// Ends all polls for new leases. Tasks that are already leased continue.
    pub(crate) fn stop_leasing(&self) {
        // This may be called twice.
        let _ = self.shared.stopping.set(());
    }

    /// Sweeps ended leases and advertises the demand for workers to other nodes, until the future is dropped.
    pub(crate) async fn run(self) {
        let sweeping = async {
            loop {
                tokio::time::sleep(SWEEP_INTERVAL).await;
                self.shared.leases.sweep();
            }
        };
        tokio::join!(sweeping, self.shared.advertise_loop());
    }
}

struct CallerGateway {
    service: GatewayService,
    caller: Caller,
    bundles: Arc<dyn BundleControl>,
}

fn check_field(name: &str, is_valid: bool, expected: &str) -> Result<(), UserError> {
    let invalid = || {
        UserError::new(
            &codes::REQUEST_INVALID,
            format!("invalid `{name}`: expected {expected}"),
        )
    };
    is_valid.then_some(()).ok_or_else(invalid)
}

fn check_version(version: Option<&str>) -> Result<(), UserError> {
    let is_valid = |version: &str| {
        (1..=100).contains(&version.len()) && version.bytes().all(|byte| byte.is_ascii_graphic())
    };
    check_field(
        "version",
        version.is_none_or(is_valid),
        "1 to 100 visible ASCII characters",
    )
}

impl Gateway for CallerGateway {
    fn declare(&self, role: RoleDeclaration) -> PortFuture<'_, DeclarationOutcome> {
        Box::pin(async move {
            check_field("name", is_name(&role.name), "1 to 63 of a-z, 0-9, - and _")?;
            check_version(role.version.as_deref())?;
            check_field(
                "candidate",
                role.version.is_some() || !role.candidate,
                "a `version` with it",
            )?;
            let is_known = |output: &String| ["text", "json"].contains(&output.as_str());
            check_field(
                "output",
                role.output.as_ref().is_none_or(is_known),
                "`text` or `json`",
            )?;
            roles::declare(&*self.bundles, role).await
        })
    }

    fn lease(&self, request: LeaseRequest) -> PortFuture<'_, LeaseResponse> {
        Box::pin(async move {
            let are_names = request.roles.iter().all(|role| is_name(role));
            check_field(
                "roles",
                are_names && (1..=64).contains(&request.roles.len()),
                "1 to 64 names of roles",
            )?;
            check_version(request.version.as_deref())?;
            let held = request.holding.as_ref().map_or(0, BTreeSet::len);
            check_field("holding", held <= 10_000, "at most 10000 tasks")?;
            check_field(
                "slots",
                (usize::from(held == 0)..=1000).contains(&request.slots),
                "1 to 1000",
            )?;
            check_field("wait_seconds", request.wait_seconds <= 25, "0 to 25")?;
            check_field(
                "lease_seconds",
                (1..=300).contains(&request.lease_seconds),
                "1 to 300",
            )?;
            self.service.shared.lease(&self.caller, &request).await
        })
    }

    fn send(&self, message: TaskMessage) -> PortFuture<'_, MessageResponse> {
        Box::pin(self.service.shared.send(&self.caller, message))
    }

    fn heartbeat(&self, heartbeat: Heartbeat) -> PortFuture<'_, LostLeases> {
        Box::pin(async move {
            check_field("tokens", heartbeat.tokens.len() <= 10_000, "at most 10000")?;
            Ok(self.service.shared.renew(&self.caller, heartbeat.tokens).await)
        })
    }

    fn ask_in_task(&self, token: String, mut question: AskRequest, deltas: DeltaSink) -> PendingReply {
        let shared = Arc::clone(&self.service.shared);
        let caller = self.caller.clone();
        if let Some(raw) = &mut question.raw {
            raw.delivery.own_model = Some(shared.requested_model(&caller, raw));
        }
        Box::pin(async move { shared.call_model(&caller, token, question, deltas).await })
    }

    fn models(&self) -> Vec<ModelName> {
        self.service.shared.allowed_models(&self.caller)
    }

    fn ask(&self, call: PlainCall, deltas: DeltaSink) -> PortFuture<'_, (JobId, PendingReply)> {
        Box::pin(async move {
            let shared = Arc::clone(&self.service.shared);
            let caller = self.caller.clone();
            let jobs = shared.parts.jobs.clone();
            // Run detached, so that a disconnect between these steps cannot leave a job without its call.
            let starting = async move {
                let job_id = shared.submit_call(&caller, &call).await?;
                shared.link_receipt(&caller, &call, job_id).await;
                let reply = shared.make_call(caller, job_id, Box::new(call.question), deltas);
                Ok(((job_id, reply), std::future::ready(())))
            };
            jobs.run_detached(starting).await
        })
    }
}
