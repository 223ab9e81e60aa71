//! One incarnation of the daemon's node: its stores, actors and services.
//!
//! After a failed write, a store accepts no more writes, and any actor that uses it may hold state that is not on disk.
//! To recover from a full disk, the daemon therefore discards the whole incarnation and builds a new one, as a new
//! process would; reopening only the stores under a running node would not be enough. Client connections belong to the
//! daemon context, which outlives incarnations.
//!
//! This is the `rest_for_one` strategy, implemented without a supervisor. A supervisor would stop the failed store
//! immediately and count each restart, whereas the store must serve reads until someone frees disk space, however long that
//! takes.
//!
//! ```text
//! daemon
//! |- incarnation: stores, then all that follows
//! |  |- node (one_for_one): executor, knowledge, tenants
//! |  `- services (one_for_one): probes, integrity, erasures, collector, fleet, census, budgets, levels, reflection, gateway,
//! |     schedules, webhooks, rollouts, conversations
//! `- edge (one_for_one): socket, http
//! ```

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::services::conversations::ConversationService;
use crate::services::holds::{HoldService, HoldServiceArguments};
use crate::services::jobs::{JobService, JobServiceArguments};
use crate::services::knowledge::{KnowledgeService, KnowledgeServiceArguments, ReflectionService};
use crate::services::rollouts::{RolloutDeps, Rollouts};
use crate::services::tenants::TenantService;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{AuditedControl, ControlStore};
use anthill_contracts::ports::store::Store;
use anthill_fleet::Enrollment;
use anthill_otp::tasks::{TaskSupervisor, TaskSupervisorBuilder};
use anthill_store::{NodeDirectory, SqliteStore};
use anthill_text::network::NetworkRules;
use rustix::process::geteuid;
use tokio::time::sleep;

use crate::builder::{DaemonParts, NodeBuilder, SharedStores};
use crate::certificate::DaemonCertificate;
use crate::config::{Config, LiveConfig};
use crate::database::{self, Database};
use crate::local_node::LocalNode;
use crate::policy::LivePolicy;
use crate::reload::Startup;
use crate::reload::{ReloadTargets, Reloader, SharedSettings};
use crate::services::admission::DaemonAdmission;
use crate::services::admission::needs::NodeResources;
use crate::services::bundles::PushedBundles;
use crate::services::cluster::Cluster;
use crate::services::files::DaemonFiles;
use crate::services::fleet::{ClusterFleet, FleetParts, FleetService, enroll};
use crate::services::gateway::{GatewayParts, GatewayService};
use crate::services::gc::{Collector, CollectorArguments};
use crate::services::health::integrity::REBUILDING;
use crate::services::health::{ProbeTargets, Vitals};
use crate::services::inspection::Inspector;
use crate::services::keys::{KeyAndTokenAuthenticator, Keys};
use crate::services::maintenance::MaintenanceService;
use crate::services::private_paths::PrivatePaths;
use crate::services::provider::{DaemonServices, LiveServiceProvider};
use crate::services::settings;
use crate::services::triggers::ScheduleService;
use crate::services::webhooks::WebhookService;
use crate::systemd::SystemdNotifier;
use crate::{bundles, degrade, learning};
use anthill_contracts::secret::Vault;

/// The state that lives as long as the daemon, across incarnations.
pub(super) struct DaemonContext {
    pub(super) clock: Arc<dyn Clock>,
    /// The health of the process.
    pub(super) vitals: Vitals,
    pub(super) systemd: SystemdNotifier,
    pub(super) data_dir: PathBuf,
    /// The current `[serve]` settings.
    pub(super) live: LiveConfig,
    network: NetworkRules,
    /// The policy. It outlives the node, so that an edited file takes effect only through a reload.
    policy: Arc<LivePolicy>,
    pub(super) reloader: Arc<Reloader>,
    /// Routes callers to the services of the current incarnation.
    pub(super) gate: LiveServiceProvider,
    /// The TLS certificate, if TLS is configured.
    pub(super) certificate: Option<DaemonCertificate>,
    /// The API keys.
    pub(super) keys: Keys,
    /// Authenticates callers by API key or token.
    pub(super) identities: KeyAndTokenAuthenticator,
    /// The control store, which contains API keys and other small records.
    pub(super) control: Arc<dyn AuditedControl>,
    /// The cluster's database, or `None` on a single daemon. Operations on this handle fail during an outage.
    pub(super) database: Option<Database>,
    /// The URL of the daemon's TCP port, once it is bound.
    pub(super) local_url: Arc<OnceLock<String>>,
    /// Resolves the secret references in the configuration.
    pub(super) vault: Arc<dyn Vault>,
    _directory: Option<NodeDirectory>,
    /// Whether `node drain` was run on an earlier incarnation.
    pub(super) is_drained: AtomicBool,
    uploads: DaemonFiles,
    /// The bundles that callers have pushed.
    bundles: PushedBundles,
    private_paths: PrivatePaths,
}

impl DaemonContext {
    /// Opens everything that does not depend on a node.
    pub(super) async fn open(
        startup: &Startup,
        clock: Arc<dyn Clock>,
        vitals: Vitals,
    ) -> Result<Self, UserError> {
        let policy = crate::boot::policy(&startup.config)?;
        // Must run before any database is migrated.
        crate::boot::check_formats(&startup.config)?;
        let data_dir = &startup.config.data.dir;
        let (database, directory) = super::database::open(&startup.config, &vitals).await?.unzip();
        let control: Arc<dyn AuditedControl> = match &database {
            Some(database) => database::control(database),
            None => Arc::new(crate::boot::open_control(data_dir)?),
        };
        let uploads = DaemonFiles::open(data_dir, database.as_ref())?;
        crate::policy::write_markers(&startup.config)?;
        let owner = geteuid().as_raw();
        let keys = Keys::open(Arc::clone(&control) as _, Arc::clone(&clock), owner).await?;
        let systemd = SystemdNotifier::from_environment();
        let network = startup.config.network.rules();
        let live = LiveConfig::new(startup.config.serve.clone());
        let files = startup.config.serve.tls.clone();
        let certificate = files.map(|files| DaemonCertificate::open(files, Arc::clone(&clock)));
        let certificate = certificate.transpose()?;
        let bundles = PushedBundles::open(
            Arc::clone(&control) as _,
            uploads.clone(),
            live.clone(),
            Arc::clone(&clock),
        );
        let bundles = bundles.await?;
        let mut shared = None;
        if database.is_some() {
            shared = Some(
                SharedSettings::open(&startup.config, Arc::clone(&control) as _, Arc::clone(&policy)).await?,
            );
        }
        let reloader = Arc::new(Reloader::new(
            startup,
            live.clone(),
            certificate.clone(),
            systemd.clone(),
            Arc::clone(&control),
            Arc::clone(&clock),
            shared,
        ));
        let private_paths = PrivatePaths::new(&startup.config, reloader.file());
        let identities = KeyAndTokenAuthenticator::new(keys.clone(), live.clone(), Arc::clone(&clock));
        Ok(Self {
            clock,
            vitals,
            systemd,
            data_dir: data_dir.clone(),
            live,
            network,
            policy,
            reloader,
            gate: LiveServiceProvider::default(),
            certificate,
            keys,
            identities,
            control,
            database,
            local_url: Arc::default(),
            vault: Arc::new(bundles::program_host(data_dir)),
            _directory: directory,
            is_drained: AtomicBool::default(),
            uploads,
            bundles,
            private_paths,
        })
    }

    /// Whether the journal exists. Always true in a cluster, whose journals are in the database.
    pub(super) fn has_journal(&self) -> bool {
        self.database.is_some() || SqliteStore::is_at(&self.data_dir)
    }

    /// Opens the journals in the database, if the daemon is a node of a cluster. `enrolled` is set while the node starts.
    fn shared_stores(
        &self,
        config: &Config,
        patient: Option<&Database>,
        enrolled: Arc<OnceLock<Enrollment>>,
    ) -> Option<SharedStores> {
        let name = config.cluster.node_name(&self.data_dir);
        let [prompt, retrying] = database::journals(self.database.as_ref()?, Arc::clone(&self.clock), &name);
        let facts = database::facts(patient?);
        let config = config.clone();
        let control = Arc::clone(&self.control);
        let clock = Arc::clone(&self.clock);
        Some(SharedStores {
            patient: retrying,
            prompt,
            open_sources: self.uploads.open_sources(self.live.clone(), patient?)?,
            open_archive: Box::new(move |knowledge| {
                Box::pin(async move {
                    let (enrollment, archive) =
                        enroll(&config, &*knowledge, &*control, facts, &clock).await?;
                    enrolled.get_or_init(|| enrollment);
                    Ok(archive)
                })
            }),
            control: Arc::clone(&self.control) as _,
        })
    }
}

/// A running node and the services built on it.
pub(super) struct Incarnation {
    /// The node's membership in the cluster.
    pub(super) cluster: Cluster,
    /// The database handle whose operations retry until an outage ends. The cluster's coordinator uses it.
    patient: Option<Database>,
    local_node: LocalNode,
    pub(super) jobs: JobService,
    fleet: FleetService,
    gateway: GatewayService,
    /// The number of jobs resumed from earlier incarnations.
    pub(super) open_jobs: usize,
    /// The supervisor of the background services.
    services: TaskSupervisor,
}

impl Incarnation {
    /// Opens the stores, resumes their open jobs, and routes callers to the new services.
    pub(super) async fn start(context: &DaemonContext) -> Result<Self, UserError> {
        let config = context.reloader.lock_active().await.config.clone();
        let patient = context.database.as_ref().map(Database::patient);
        let database = context.database.as_ref().zip(patient.as_ref());
        let cluster = super::membership::join(&config, database, Arc::clone(&context.clock)).await?;
        let started = Self::start_in_cluster(context, &cluster, patient.as_ref()).await;
        if started.is_err() {
            patient.iter().for_each(Database::make_prompt);
            cluster.leave().await;
        }
        Ok(Self { patient, ..started? })
    }

    async fn start_in_cluster(
        context: &DaemonContext,
        cluster: &Cluster,
        patient: Option<&Database>,
    ) -> Result<Self, UserError> {
        let mut ruled = context.reloader.lock_active().await;
        let config = &ruled.config;
        let enrolled = Arc::new(OnceLock::new());
        let builder = NodeBuilder::new(config).with_daemon_parts(DaemonParts {
            policy: Arc::clone(&context.policy),
            node_id: cluster.node_id(),
            lease_validity: cluster.lease_validity(),
            clock: Arc::clone(&context.clock),
            stores: context.shared_stores(config, patient, Arc::clone(&enrolled)),
        });
        let local_node = Box::pin(builder.start()).await?;
        let parts = ReloadTargets {
            jobs: build_job_service(context, config, &local_node, cluster),
            gate_components: local_node
                .gate_components
                .clone()
                .expect("a daemon's node has a gate"),
            identities: context.identities.clone(),
            policy: Arc::clone(&context.policy),
            local_node,
        };
        let opened = Self::open(context, config, &parts, cluster, enrolled.get().cloned()).await;
        if opened.is_ok() {
            ruled.targets = Some(parts);
        } else {
            // Report the original error; one from closing is only a consequence.
            let _ = parts.local_node.close().await;
        }
        opened
    }

    async fn open(
        context: &DaemonContext,
        config: &Config,
        parts: &ReloadTargets,
        cluster: &Cluster,
        enrollment: Option<Enrollment>,
    ) -> Result<Self, UserError> {
        let ReloadTargets {
            local_node,
            gate_components,
            jobs,
            ..
        } = parts;
        let control = Arc::clone(&context.control);
        let store = Arc::clone(&local_node.store);
        gate_components.open_budgets(cluster, control, store).await?;
        gate_components.connect_policy(&context.policy);
        // Load the holds before any job resumes, so that held work stays held.
        let holds = open_holds(context, parts, cluster).await?;
        let rollouts = open_rollouts(context, parts, cluster).await?;
        let collector = build_collector(context, config, parts, cluster);
        collector.serve();
        collector.apply_missed_erasures().await?;
        context.keys.follow_changes(cluster);
        let hashes = context.reloader.follow_cluster(cluster);
        let control = Arc::clone(&context.control);
        context.private_paths.follow(cluster, control);
        // Apply pending control changes before any job starts, including those that were confirmed before
        // their subscribers registered.
        let fleet = build_fleet_service(context, config, local_node, cluster, enrollment);
        cluster.apply_changes().await?;
        let knowledge = build_knowledge_service(context, config, local_node, jobs, &fleet);
        let inspector = Arc::new(build_inspector(context, parts, cluster, &knowledge));
        let open_jobs = jobs.open().await?;
        let tenants = TenantService {
            jobs: jobs.clone(),
            scheduler: Arc::clone(&gate_components.scheduler),
            budgets: Arc::clone(&gate_components.budgets),
            disk: Arc::clone(&gate_components.disk),
            degradation: Arc::clone(&gate_components.degradation),
            cluster: cluster.clone(),
        };
        let gateway = inspector.gateway.clone();
        inspector.report_warnings().await;
        let conversations = Arc::clone(&inspector.schedules.conversations);
        collector.conversations.get_or_init(|| Arc::clone(&conversations));
        context.gate.open(DaemonServices {
            conversations: Arc::clone(&conversations),
            gateway: gateway.clone(),
            inspector: Arc::clone(&inspector),
            jobs: jobs.clone(),
            fleet: fleet.clone(),
            knowledge: knowledge.clone(),
            knowledge_actor: local_node.node.knowledge().clone(),
            uploads: context.uploads.clone(),
            serve: context.live.clone(),
            bundles: context.bundles.clone(),
            keys: context.keys.clone(),
            holds,
            rollouts: Arc::clone(&rollouts),
            tenants: tenants.clone(),
            private_paths: context.private_paths.clone(),
            maintenance: build_maintenance_service(context, parts, &collector, &inspector),
        });
        let mut services = background_tasks(context, parts, collector, fleet.clone(), tenants, knowledge);
        services = services
            .task("gateway", gateway.clone(), GatewayService::run)
            .task("schedules", inspector.schedules.clone(), ScheduleService::run)
            .task("webhooks", inspector.webhooks.clone(), WebhookService::run)
            .task("rollouts", rollouts, Rollouts::run)
            .task("conversations", conversations, ConversationService::run);
        if let Some(hashes) = hashes {
            services = services.task("settings", (cluster.clone(), hashes), |(cluster, hashes)| {
                settings::watch_drift(cluster, hashes)
            });
        }
        let started = services.start().await;
        let services = started.map_err(|error| UserError::new(&codes::DEFECT, error))?;
        Ok(Self {
            cluster: cluster.clone(),
            patient: None,
            local_node: local_node.clone(),
            jobs: jobs.clone(),
            fleet,
            gateway,
            open_jobs,
            services,
        })
    }

    /// Returns the reason why the stores have to be reopened, if any.
    pub(super) fn failure(&self) -> Option<UserError> {
        let rebuilding = || UserError::new(&codes::DATA_CORRUPT, REBUILDING);
        let local = self.local_node.local_store.as_ref();
        let is_damaged = local.is_some_and(|local| local.has_damaged_views());
        self.local_node.failure().or_else(|| is_damaged.then(rebuilding))
    }

    /// Whether the supervisor of the node or of the services has exceeded its restart limit and stopped.
    pub(super) fn has_ended(&self) -> bool {
        self.local_node.node.has_ended() || self.services.has_ended()
    }

    /// Returns the database size that counts toward `data.journal_bytes_max`.
    pub(super) async fn database_bytes(&self) -> u64 {
        self.local_node.database_bytes().await
    }

    /// Waits up to `patience` for in-flight calls, then pauses the remaining jobs. Returns the outcome of each job that was
    /// running. Reads are served until the incarnation is closed.
    pub(super) async fn drain(&self, patience: Duration) -> Vec<(JobId, JobEnd)> {
        self.gateway.stop_leasing();
        let giving_up = async {
            sleep(patience).await;
            while !self.abort_if_disconnected() {
                sleep(Duration::from_millis(200)).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            ends = self.jobs.drain(patience) => ends,
            never = giving_up => never,
        }
    }

    /// Aborts pending database operations if the node could not renew its lease, because its jobs then cannot record that
    /// they have paused. Returns whether the operations were aborted.
    fn abort_if_disconnected(&self) -> bool {
        // A node that knows that its lease was expired is not disconnected: it can reach the database, which
        // fences its writes.
        let is_cut_off = !self.cluster.is_lease_valid() && !self.cluster.is_lost();
        if is_cut_off {
            self.patient.iter().for_each(Database::make_prompt);
            // Closing the node reports any error.
            let _ = self.local_node.store.close();
        }
        is_cut_off
    }

    /// Leaves the fleet, stops the node and releases the data directory.
    pub(super) async fn close(&self) -> Result<(), UserError> {
        self.patient.iter().for_each(Database::make_prompt);
        self.abort_if_disconnected();
        self.fleet.shutdown().await;
        let closed = self.local_node.close().await;
        self.cluster.leave().await;
        closed
    }
}

/// Builds the periodic background tasks.
fn background_tasks(
    context: &DaemonContext,
    ReloadTargets {
        local_node,
        gate_components,
        ..
    }: &ReloadTargets,
    collector: Arc<Collector>,
    fleet: FleetService,
    tenants: TenantService,
    knowledge: KnowledgeService,
) -> TaskSupervisorBuilder {
    let probed = ProbeTargets {
        node: local_node.node.clone(),
        store: Arc::clone(&local_node.store),
        local: local_node.local_store.clone(),
        cluster: context
            .database
            .clone()
            .map(|database| (tenants.cluster.clone(), database)),
        control: Arc::clone(&context.control) as _,
        scheduler: Arc::clone(&gate_components.scheduler),
    };
    let clock = || Arc::clone(&local_node.clock);
    let census = (tenants, context.keys.tenants(), clock());
    let shared = context
        .database
        .as_ref()
        .map(|_| Arc::clone(&context.control) as Arc<dyn ControlStore>);
    let paths = (context.private_paths.clone(), shared, context.live.clone());
    let rule = (context.live.clone(), Arc::clone(gate_components), clock());
    context
        .vitals
        .add_probes(probed, TaskSupervisorBuilder::new("services", clock()))
        .task("erasures", Arc::clone(&collector), Collector::follow_erasures)
        .task("collector", collector, Collector::run)
        .task("fleet", fleet, FleetService::run)
        .task(
            "reflection",
            (knowledge, context.keys.tenants()),
            |(knowledge, tenants)| knowledge.run_reflection(tenants),
        )
        .task("census", census, |(tenants, keys, clock)| {
            tenants.export_metrics(keys, clock)
        })
        .task(
            "budgets",
            Arc::clone(&gate_components.budgets),
            |accounts| async move {
                accounts.run_chunk_exchange().await;
            },
        )
        .task("cache", (context.uploads.clone(), clock()), |(files, clock)| {
            files.trim_loop(clock)
        })
        .task("paths", paths, |(paths, control, serve)| {
            paths.publish(control, serve)
        })
        .task("levels", rule, |(serve, shares, clock)| {
            degrade::adjust_levels(serve, shares, clock)
        })
}

async fn open_holds(
    context: &DaemonContext,
    ReloadTargets {
        local_node,
        gate_components,
        jobs,
        ..
    }: &ReloadTargets,
    cluster: &Cluster,
) -> Result<HoldService, UserError> {
    HoldService::open(HoldServiceArguments {
        control: Arc::clone(&context.control) as _,
        holds: Arc::clone(&gate_components.holds),
        levels: Arc::clone(&gate_components.degradation),
        jobs: jobs.clone(),
        cluster: cluster.clone(),
        clock: Arc::clone(&local_node.clock),
    })
    .await
}

/// Opens the rollouts and makes the job service route new jobs through them.
async fn open_rollouts(
    context: &DaemonContext,
    parts: &ReloadTargets,
    cluster: &Cluster,
) -> Result<Arc<Rollouts>, UserError> {
    let rollouts = Rollouts::open(RolloutDeps {
        control: Arc::clone(&context.control) as _,
        store: Arc::clone(&parts.local_node.store) as _,
        bundles: context.bundles.clone(),
        serve: context.live.clone(),
        node: parts.local_node.node.clone(),
        cluster: cluster.clone(),
        clock: Arc::clone(&parts.local_node.clock),
    })
    .await?;
    parts.jobs.set_rollouts(Arc::clone(&rollouts));
    Ok(rollouts)
}

/// Builds the gateway service for SDK workers and the model endpoint.
fn build_gateway(context: &DaemonContext, parts: &ReloadTargets, cluster: &Cluster) -> GatewayService {
    let gateway = GatewayService::new(GatewayParts {
        control: Arc::clone(&context.control) as _,
        bundles: context.bundles.clone(),
        queues: Arc::clone(&parts.gate_components.workers),
        jobs: parts.jobs.clone(),
        cluster: cluster.clone(),
        models: Arc::clone(&parts.local_node.models),
        serve: context.live.clone(),
        clock: Arc::clone(&parts.local_node.clock),
    });
    parts.local_node.node.offer_workers(gateway.directory());
    let cluster = cluster.clone();
    parts.local_node.node.follow_format(Box::new(move |format| {
        let cluster = cluster.clone();
        Box::pin(async move { cluster.allows_format(format).await })
    }));
    gateway
}

/// Builds the inspector, which produces the daemon's reports. This also builds the schedule, webhook and
/// gateway services, which only the inspector and their own tasks refer to.
fn build_inspector(
    context: &DaemonContext,
    parts: &ReloadTargets,
    cluster: &Cluster,
    knowledge: &KnowledgeService,
) -> Inspector {
    let own = &parts.local_node;
    let data_dir = context.data_dir.clone();
    let shared = context
        .database
        .as_ref()
        .and_then(|database| context.uploads.open_sources(context.live.clone(), database));
    Inspector {
        schedules: ScheduleService {
            holds: Arc::clone(&parts.gate_components.holds),
            conversations: ConversationService::new(
                Arc::clone(&context.control) as _,
                parts.jobs.clone(),
                cluster.clone(),
                own,
            ),
            jobs: parts.jobs.clone(),
            control: Arc::clone(&context.control) as _,
            cluster: cluster.clone(),
            serve: context.live.clone(),
            vault: Arc::clone(&context.vault),
            clock: Arc::clone(&own.clock),
        },
        webhooks: WebhookService {
            network: context.network.clone(),
            store: Arc::clone(&own.store),
            control: Arc::clone(&context.control) as _,
            cluster: cluster.clone(),
            serve: context.live.clone(),
            own_url: Arc::clone(&context.local_url),
            vault: Arc::clone(&context.vault),
            clock: Arc::clone(&own.clock),
            started_at: own.clock.now(),
        },
        gateway: build_gateway(context, parts, cluster),
        knowledge: (knowledge.clone(), own.node.knowledge().clone()),
        models: Arc::clone(&own.models),
        open_sources: shared
            .unwrap_or_else(|| Arc::new(move |spec| crate::boot::open_sources(spec, &data_dir))),
    }
}

/// Builds the garbage collector.
fn build_collector(
    context: &DaemonContext,
    config: &Config,
    parts: &ReloadTargets,
    cluster: &Cluster,
) -> Arc<Collector> {
    let ReloadTargets {
        local_node,
        gate_components,
        jobs,
        ..
    } = parts;
    Arc::new(Collector::new(CollectorArguments {
        store: Arc::clone(&local_node.store),
        knowledge: Arc::clone(&local_node.knowledge) as _,
        knowledge_actor: local_node.node.knowledge().clone(),
        keep_receipts: config.knowledge.keep_receipts,
        control: Arc::clone(&context.control),
        uploads: context.uploads.clone(),
        bundles: context.bundles.clone(),
        programs: Arc::clone(&local_node.programs),
        jobs: jobs.clone(),
        serve: context.live.clone(),
        disk: Arc::clone(&gate_components.disk),
        cluster: cluster.clone(),
        clock: Arc::clone(&local_node.clock),
    }))
}

/// Builds the service for reloads, garbage collection and diagnostics.
fn build_maintenance_service(
    context: &DaemonContext,
    parts: &ReloadTargets,
    collector: &Arc<Collector>,
    inspector: &Arc<Inspector>,
) -> MaintenanceService {
    MaintenanceService {
        inspector: Arc::clone(inspector),
        serve: context.live.clone(),
        vitals: context.vitals.clone(),
        jobs: parts.jobs.clone(),
        reloader: Arc::clone(&context.reloader),
        collector: Arc::clone(collector),
        control: Arc::clone(&context.control),
        certificate: context.certificate.clone(),
        keys: context.keys.clone(),
        bundles: context.bundles.clone(),
        identities: context.identities.clone(),
        budgets: Arc::clone(&parts.gate_components.budgets),
        models: Arc::clone(&parts.local_node.models),
        database: context.database.clone(),
        cluster: inspector.schedules.cluster.clone(),
    }
}

fn build_job_service(
    context: &DaemonContext,
    config: &Config,
    own: &LocalNode,
    cluster: &Cluster,
) -> JobService {
    let pushed = context.bundles.clone();
    let jobs = JobService::new(JobServiceArguments {
        node: own.node.clone(),
        cluster: cluster.clone(),
        store: Arc::clone(&own.store) as _,
        control: Some(Arc::clone(&context.control) as Arc<dyn ControlStore>),
        admission: Arc::new(DaemonAdmission {
            serve: context.live.clone(),
            scripts: config.models.scripts.keys().cloned().collect(),
            files: context.uploads.clone(),
            find_pushed: Arc::new(move |tenant, name| futures::executor::block_on(pushed.find(tenant, name))),
            resources: context.database.as_ref().map(|_| {
                NodeResources::new(
                    Arc::clone(&own.models),
                    Arc::clone(&own.store) as _,
                    Arc::clone(&context.vault),
                )
            }),
        }),
        clock: Arc::clone(&own.clock),
        jobs_max: config.serve.jobs_max,
    });
    if context.is_drained.load(Ordering::Relaxed) {
        jobs.mark_drained();
    }
    let live = context.live.clone();
    jobs.serve_drain(move || live.now().drain.duration());
    jobs
}

fn build_fleet_service(
    context: &DaemonContext,
    config: &Config,
    own: &LocalNode,
    cluster: &Cluster,
    enrollment: Option<Enrollment>,
) -> FleetService {
    let join = |enrollment| ClusterFleet::new(cluster.clone(), enrollment, Arc::clone(&context.control) as _);
    FleetService::new(FleetParts {
        cluster_fleet: enrollment.map(join),
        folder: context.data_dir.join(anthill_fleet::FLEET_DIR),
        config: config.fleet.clone(),
        knowledge: own.node.knowledge().clone(),
        models: Arc::clone(&own.models),
        tenants: context.keys.tenants(),
        audit_log: Arc::clone(&context.control) as _,
        vitals: context.vitals.clone(),
        clock: Arc::clone(&own.clock),
    })
}

fn build_knowledge_service(
    context: &DaemonContext,
    config: &Config,
    own: &LocalNode,
    jobs: &JobService,
    fleet: &FleetService,
) -> KnowledgeService {
    let reflection = config.knowledge.reflection.clone().map(|config| {
        ReflectionService::new(
            config,
            jobs.clone(),
            own.node.knowledge().clone(),
            Arc::clone(&own.clock),
        )
    });
    KnowledgeService::new(KnowledgeServiceArguments {
        store: Arc::clone(&own.knowledge) as _,
        live: Some(own.node.knowledge().clone()),
        jobs: Some(Arc::clone(&own.store) as Arc<dyn Store>),
        builtins: learning::builtins(config.knowledge.shipped).into(),
        params: config.knowledge.params(),
        groups: config.knowledge.groups.iter().copied().collect(),
        guards: config.knowledge.guards,
        models: Arc::clone(&own.models) as _,
        builtin_roles: Arc::clone(bundles::default_bundle()),
        bundles: Some(context.bundles.clone()),
        fleet: Some(Arc::new(fleet.clone())),
        reflection: reflection.map(Arc::new),
        control: Some(Arc::clone(&context.control) as Arc<dyn ControlStore>),
        clock: Arc::clone(&own.clock),
    })
}

#[cfg(test)]
mod tests;
