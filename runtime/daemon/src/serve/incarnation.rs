//! One incarnation of the daemon's node: its stores, actors and services.
//!
//! After a failed write, a store accepts no more writes, and any actor that uses it may hold state that is not on disk.
//! To recover from a full disk, the daemon therefore discards the whole incarnation and builds a new one, as a new
//! process would; reopening only the stores under a running node would not be enough. Client connections belong to the
//! daemon context, which outlives incarnations.
//!
//! This is `rest_for_one`, but no supervisor implements it: a supervisor would stop the failed store immediately and
//! count each restart, whereas the store must serve reads until someone frees disk space, however long that takes.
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
use crate::services::knowledge::{KnowledgeService, KnowledgeServiceArguments, Reflection};
use crate::services::rollouts::{RolloutParts, Rollouts};
use crate::services::tenants::TenantService;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{AuditedControl, ControlStore};
use anthill_contracts::ports::store::Store;
use anthill_otp::tasks::{TaskSupervisor, Tasks};
use anthill_postgres::Database;
use anthill_postgres::control::PgControl;
use anthill_postgres::facts::PgFacts;
use anthill_postgres::store::PgStore;
use anthill_store::{NodeDirectory, SqliteStore};
use anthill_text::network::NetworkRules;
use rustix::process::geteuid;
use tokio::time::sleep;

use crate::builder::{DaemonParts, NodeBuilder, SharedStores};
use crate::certificate::DaemonCertificate;
use crate::config::{Config, LiveConfig};
use crate::manager::Manager;
use crate::own_node::OwnNode;
use crate::policy::LivePolicy;
use crate::reload::Startup;
use crate::reload::{Reloader, RuledParts, SharedSettings};
use crate::services::bundles::PushedBundles;
use crate::services::cluster::Cluster;
use crate::services::colony::{LiveGate, LocalGate};
use crate::services::files::Files;
use crate::services::fleet::{ClusterFleet, FleetParts, FleetService};
use crate::services::gateway::{GatewayParts, GatewayService};
use crate::services::gc::{Collector, CollectorArguments};
use crate::services::health::integrity::REBUILDING;
use crate::services::health::{Probed, Vitals};
use crate::services::inspection::Inspector;
use crate::services::intake::Intake;
use crate::services::intake::needs::Equipment;
use crate::services::keys::{Keys, KeysAndTokens};
use crate::services::private_paths::PrivatePaths;
use crate::services::settings;
use crate::services::triggers::Schedules;
use crate::services::upkeep::UpkeepService;
use crate::services::webhooks::Webhooks;
use crate::{bundles, degrade, learning};
use anthill_contracts::secret::Vault;

/// The state that lives as long as the daemon, across incarnations.
pub(super) struct Ground {
    pub(super) clock: Arc<dyn Clock>,
    /// The health of the process.
    pub(super) vitals: Vitals,
    pub(super) manager: Manager,
    pub(super) data_dir: PathBuf,
    /// The current `[serve]` settings.
    pub(super) live: LiveConfig,
    network: NetworkRules,
    /// The policy. It outlives the node, so that an edited file takes effect only through a reload.
    policy: Arc<LivePolicy>,
    pub(super) reloader: Arc<Reloader>,
    /// Routes callers to the services of the current incarnation.
    pub(super) gate: LiveGate,
    /// The TLS certificate, if TLS is configured.
    pub(super) certificate: Option<DaemonCertificate>,
    /// The API keys.
    pub(super) keys: Keys,
    /// Authenticates callers by API key or token.
    pub(super) identities: KeysAndTokens,
    /// The control store, which contains API keys and other small records.
    pub(super) control: Arc<dyn AuditedControl>,
    /// The prompt database handle, if the daemon is a node of a cluster.
    pub(super) database: Option<Database>,
    /// The URL of the daemon's TCP port, once it is bound.
    pub(super) own_url: Arc<OnceLock<String>>,
    /// Resolves the secret references in the configuration.
    pub(super) vault: Arc<dyn Vault>,
    _directory: Option<NodeDirectory>,
    /// Whether `node drain` was run on an earlier incarnation.
    pub(super) is_drained: AtomicBool,
    uploads: Files,
    /// The bundles that callers have pushed.
    bundles: PushedBundles,
    private_paths: PrivatePaths,
}

impl Ground {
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
            Some(database) => Arc::new(PgControl::new(database.clone())),
            None => Arc::new(crate::boot::open_control(data_dir)?),
        };
        let uploads = Files::open(data_dir, database.as_ref())?;
        crate::policy::mark(&startup.config)?;
        let owner = geteuid().as_raw();
        let keys = Keys::open(Arc::clone(&control) as _, Arc::clone(&clock), owner).await?;
        let manager = Manager::of_environment();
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
            manager.clone(),
            Arc::clone(&control),
            Arc::clone(&clock),
            shared,
        ));
        let private_paths = PrivatePaths::new(&startup.config, reloader.file());
        let identities = KeysAndTokens::new(keys.clone(), live.clone(), Arc::clone(&clock));
        Ok(Self {
            clock,
            vitals,
            manager,
            data_dir: data_dir.clone(),
            live,
            network,
            policy,
            reloader,
            gate: LiveGate::default(),
            certificate,
            keys,
            identities,
            control,
            database,
            own_url: Arc::default(),
            vault: Arc::new(bundles::host(data_dir)),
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

    /// Opens the journals in the database, if the daemon is a node of a cluster.
    fn shared_stores(&self, config: &Config, patient: Option<&Database>) -> Option<SharedStores> {
        let name = config.cluster.node_name(&self.data_dir);
        let store = PgStore::open(self.database.as_ref()?, Arc::clone(&self.clock), &name);
        Some(SharedStores {
            patient: Arc::new(store.patient()),
            prompt: Arc::new(store),
            open_sources: self.uploads.open_sources(self.live.clone(), patient?)?,
            facts: Arc::new(PgFacts::new(patient?.clone())),
            control: Arc::clone(&self.control) as _,
        })
    }
}

/// A running node and the services built on it.
pub(super) struct Incarnation {
    /// The node's membership in the cluster.
    pub(super) cluster: Cluster,
    /// The patient database handle that the cluster's coordinator uses.
    patient: Option<Database>,
    own: OwnNode,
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
    pub(super) async fn begin(ground: &Ground) -> Result<Self, UserError> {
        let config = ground.reloader.hold().await.config.clone();
        let patient = ground.database.as_ref().map(Database::patient);
        let database = ground.database.as_ref().zip(patient.as_ref());
        let cluster = super::membership::join(&config, database, Arc::clone(&ground.clock)).await?;
        let started = Self::begin_in(ground, &cluster, patient.as_ref()).await;
        if started.is_err() {
            patient.iter().for_each(Database::close);
            cluster.leave().await;
        }
        Ok(Self { patient, ..started? })
    }

    async fn begin_in(
        ground: &Ground,
        cluster: &Cluster,
        patient: Option<&Database>,
    ) -> Result<Self, UserError> {
        let mut ruled = ground.reloader.hold().await;
        let config = &ruled.config;
        let builder = NodeBuilder::new(config).of_daemon(DaemonParts {
            policy: Arc::clone(&ground.policy),
            node_id: cluster.node_id(),
            trust: cluster.trust(),
            clock: Arc::clone(&ground.clock),
            stores: ground.shared_stores(config, patient),
        });
        let own = Box::pin(builder.start()).await?;
        let parts = RuledParts {
            jobs: jobs(ground, config, &own, cluster),
            shares: own.shares.clone().expect("a daemon's node has a gate"),
            identities: ground.identities.clone(),
            policy: Arc::clone(&ground.policy),
            own,
        };
        let opened = Self::open(ground, config, &parts, cluster).await;
        if opened.is_ok() {
            ruled.parts = Some(parts);
        } else {
            // Report the original error; one from closing is only a consequence.
            let _ = parts.own.close().await;
        }
        opened
    }

    async fn open(
        ground: &Ground,
        config: &Config,
        parts: &RuledParts,
        cluster: &Cluster,
    ) -> Result<Self, UserError> {
        let RuledParts {
            own, shares, jobs, ..
        } = parts;
        let control = Arc::clone(&ground.control);
        let store = Arc::clone(&own.store);
        shares.open_accounts(cluster, control, store).await?;
        shares.switch_drafts_of(&ground.policy);
        // Load the holds before any job resumes, so that held work stays held.
        let holds = holds(ground, parts, cluster).await?;
        let rollouts = rollouts(ground, parts, cluster).await?;
        let collector = collector(ground, config, parts, cluster);
        collector.serve();
        collector.apply_missed_erasures().await?;
        ground.keys.follow(cluster);
        let hashes = ground.reloader.follow(cluster);
        ground
            .private_paths
            .follow(cluster, Arc::clone(&ground.control) as _);
        // A change that was confirmed before its subscriber was registered must still apply to the first job.
        let fleet = fleet(ground, config, own, cluster);
        cluster.apply_changes().await?;
        let knowledge = knowledge(ground, config, own, jobs, &fleet);
        let inspector = Arc::new(inspector(ground, parts, cluster, &knowledge));
        let open_jobs = jobs.open().await?;
        let tenants = TenantService {
            jobs: jobs.clone(),
            turns: Arc::clone(&shares.turns),
            accounts: Arc::clone(&shares.accounts),
            disk: Arc::clone(&shares.disk),
            levels: Arc::clone(&shares.levels),
            cluster: cluster.clone(),
        };
        let gateway = inspector.gateway.clone();
        inspector.report_warnings().await;
        let conversations = Arc::clone(&inspector.schedules.conversations);
        collector.conversations.get_or_init(|| Arc::clone(&conversations));
        ground.gate.open(LocalGate {
            conversations: Arc::clone(&conversations),
            gateway: gateway.clone(),
            inspector: Arc::clone(&inspector),
            jobs: jobs.clone(),
            fleet: fleet.clone(),
            knowledge: knowledge.clone(),
            teaching: own.node.knowledge().clone(),
            uploads: ground.uploads.clone(),
            serve: ground.live.clone(),
            bundles: ground.bundles.clone(),
            keys: ground.keys.clone(),
            holds,
            rollouts: Arc::clone(&rollouts),
            tenants: tenants.clone(),
            private_paths: ground.private_paths.clone(),
            upkeep: upkeep(ground, parts, &collector, &inspector),
        });
        let mut services = services(ground, parts, collector, fleet.clone(), tenants, knowledge);
        services = services
            .with("gateway", gateway.clone(), GatewayService::run)
            .with("schedules", inspector.schedules.clone(), Schedules::run)
            .with("webhooks", inspector.webhooks.clone(), Webhooks::run)
            .with("rollouts", rollouts, Rollouts::run)
            .with("conversations", conversations, ConversationService::run);
        if let Some(hashes) = hashes {
            services = services.with("settings", (cluster.clone(), hashes), |(cluster, hashes)| {
                settings::watch(cluster, hashes)
            });
        }
        let services = services
            .start()
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        Ok(Self {
            cluster: cluster.clone(),
            patient: None,
            own: own.clone(),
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
        let local = self.own.local.as_ref();
        let is_damaged = local.is_some_and(|local| local.has_damaged_views());
        self.own.failure().or_else(|| is_damaged.then(rebuilding))
    }

    /// Whether the supervisor of the node or of the services has exceeded its restart limit and stopped.
    pub(super) fn has_ended(&self) -> bool {
        self.own.node.has_ended() || self.services.has_ended()
    }

    /// Returns the database size that counts toward `data.journal_bytes_max`.
    pub(super) async fn database_bytes(&self) -> u64 {
        self.own.database_bytes().await
    }

    /// Waits up to `patience` for in-flight calls, then pauses the remaining jobs. Returns the outcome of each run.
    /// Reads are served until the incarnation is closed.
    pub(super) async fn drain(&self, patience: Duration) -> Vec<(JobId, JobEnd)> {
        self.gateway.stop_leasing();
        let giving_up = async {
            sleep(patience).await;
            while !self.give_up_if_cut_off() {
                sleep(Duration::from_millis(200)).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            ends = self.jobs.drain(patience) => ends,
            never = giving_up => never,
        }
    }

    /// Aborts pending database operations if the lease has lapsed, because no pause can be written then. Returns
    /// whether it did.
    fn give_up_if_cut_off(&self) -> bool {
        // A node that knows it was expired can reach the database, which fences its writes.
        let is_cut_off = !self.cluster.is_trusted() && !self.cluster.is_lost();
        if is_cut_off {
            self.patient.iter().for_each(Database::close);
            // Closing the node reports any error.
            let _ = self.own.store.close();
        }
        is_cut_off
    }

    /// Leaves the fleet, stops the node and releases the data directory.
    pub(super) async fn close(&self) -> Result<(), UserError> {
        self.patient.iter().for_each(Database::close);
        self.give_up_if_cut_off();
        self.fleet.end().await;
        let closed = self.own.close().await;
        self.cluster.leave().await;
        closed
    }
}

/// Builds the periodic background tasks.
fn services(
    ground: &Ground,
    RuledParts { own, shares, .. }: &RuledParts,
    collector: Arc<Collector>,
    fleet: FleetService,
    tenants: TenantService,
    knowledge: KnowledgeService,
) -> Tasks {
    let probed = Probed {
        node: own.node.clone(),
        store: Arc::clone(&own.store),
        local: own.local.clone(),
        cluster: ground
            .database
            .clone()
            .map(|database| (tenants.cluster.clone(), database)),
        control: Arc::clone(&ground.control) as _,
        turns: Arc::clone(&shares.turns),
    };
    let clock = || Arc::clone(&own.clock);
    let census = (tenants, ground.keys.tenants(), clock());
    let shared = ground
        .database
        .as_ref()
        .map(|_| Arc::clone(&ground.control) as Arc<dyn ControlStore>);
    let paths = (ground.private_paths.clone(), shared, ground.live.clone());
    let rule = (ground.live.clone(), Arc::clone(shares), clock());
    ground
        .vitals
        .probe(probed, Tasks::new("services", clock()))
        .with("erasures", Arc::clone(&collector), Collector::follow_erasures)
        .with("collector", collector, Collector::run)
        .with("fleet", fleet, FleetService::follow)
        .with(
            "reflection",
            (knowledge, ground.keys.tenants()),
            |(knowledge, tenants)| knowledge.keep_reflecting(tenants),
        )
        .with("census", census, |(tenants, keys, clock)| {
            tenants.watch(keys, clock)
        })
        .with("budgets", Arc::clone(&shares.accounts), |accounts| async move {
            accounts.keep_chunks().await;
        })
        .with("cache", (ground.uploads.clone(), clock()), |(files, clock)| {
            files.keep_trimming(clock)
        })
        .with("paths", paths, |(paths, control, serve)| {
            paths.publish(control, serve)
        })
        .with("levels", rule, |(serve, shares, clock)| {
            degrade::regulate(serve, shares, clock)
        })
}

async fn holds(
    ground: &Ground,
    RuledParts {
        own, shares, jobs, ..
    }: &RuledParts,
    cluster: &Cluster,
) -> Result<HoldService, UserError> {
    HoldService::open(HoldServiceArguments {
        control: Arc::clone(&ground.control) as _,
        holds: Arc::clone(&shares.holds),
        levels: Arc::clone(&shares.levels),
        jobs: jobs.clone(),
        cluster: cluster.clone(),
        clock: Arc::clone(&own.clock),
    })
    .await
}

/// Opens the rollouts and makes the job service route new jobs through them.
async fn rollouts(
    ground: &Ground,
    parts: &RuledParts,
    cluster: &Cluster,
) -> Result<Arc<Rollouts>, UserError> {
    let rollouts = Rollouts::open(RolloutParts {
        control: Arc::clone(&ground.control) as _,
        store: Arc::clone(&parts.own.store) as _,
        bundles: ground.bundles.clone(),
        serve: ground.live.clone(),
        node: parts.own.node.clone(),
        cluster: cluster.clone(),
        clock: Arc::clone(&parts.own.clock),
    })
    .await?;
    parts.jobs.roll_out(Arc::clone(&rollouts));
    Ok(rollouts)
}

/// Builds the gateway service for SDK workers and the model endpoint.
fn gateway(ground: &Ground, parts: &RuledParts, cluster: &Cluster) -> GatewayService {
    let gateway = GatewayService::new(GatewayParts {
        control: Arc::clone(&ground.control) as _,
        bundles: ground.bundles.clone(),
        queues: Arc::clone(&parts.shares.workers),
        jobs: parts.jobs.clone(),
        cluster: cluster.clone(),
        models: Arc::clone(&parts.own.models),
        serve: ground.live.clone(),
        clock: Arc::clone(&parts.own.clock),
    });
    parts.own.node.offer_workers(gateway.directory());
    let cluster = cluster.clone();
    parts.own.node.follow_format(Box::new(move |format| {
        let cluster = cluster.clone();
        Box::pin(async move { cluster.has_format(format).await })
    }));
    gateway
}

/// Builds the inspector, which produces the daemon's reports, and the services that only it and their own tasks refer
/// to.
fn inspector(
    ground: &Ground,
    parts: &RuledParts,
    cluster: &Cluster,
    knowledge: &KnowledgeService,
) -> Inspector {
    let own = &parts.own;
    let data_dir = ground.data_dir.clone();
    let shared = ground
        .database
        .as_ref()
        .and_then(|database| ground.uploads.open_sources(ground.live.clone(), database));
    Inspector {
        schedules: Schedules {
            holds: Arc::clone(&parts.shares.holds),
            conversations: ConversationService::new(
                Arc::clone(&ground.control) as _,
                parts.jobs.clone(),
                cluster.clone(),
                own,
            ),
            jobs: parts.jobs.clone(),
            control: Arc::clone(&ground.control) as _,
            cluster: cluster.clone(),
            serve: ground.live.clone(),
            vault: Arc::clone(&ground.vault),
            clock: Arc::clone(&own.clock),
        },
        webhooks: Webhooks {
            network: ground.network.clone(),
            store: Arc::clone(&own.store),
            control: Arc::clone(&ground.control) as _,
            cluster: cluster.clone(),
            serve: ground.live.clone(),
            own_url: Arc::clone(&ground.own_url),
            vault: Arc::clone(&ground.vault),
            clock: Arc::clone(&own.clock),
            started_at: own.clock.now(),
        },
        gateway: gateway(ground, parts, cluster),
        knowledge: (knowledge.clone(), own.node.knowledge().clone()),
        models: Arc::clone(&own.models),
        open_sources: shared
            .unwrap_or_else(|| Arc::new(move |spec| crate::boot::open_sources(spec, &data_dir))),
    }
}

/// Builds the garbage collector.
fn collector(ground: &Ground, config: &Config, parts: &RuledParts, cluster: &Cluster) -> Arc<Collector> {
    let RuledParts {
        own, shares, jobs, ..
    } = parts;
    Arc::new(Collector::new(CollectorArguments {
        store: Arc::clone(&own.store),
        knowledge: Arc::clone(&own.knowledge) as _,
        lessons: own.node.knowledge().clone(),
        keep_receipts: config.knowledge.keep_receipts,
        control: Arc::clone(&ground.control),
        uploads: ground.uploads.clone(),
        bundles: ground.bundles.clone(),
        programs: Arc::clone(&own.programs),
        jobs: jobs.clone(),
        serve: ground.live.clone(),
        disk: Arc::clone(&shares.disk),
        cluster: cluster.clone(),
        clock: Arc::clone(&own.clock),
    }))
}

/// Builds the service for reloads, garbage collection and diagnostics.
fn upkeep(
    ground: &Ground,
    parts: &RuledParts,
    collector: &Arc<Collector>,
    inspector: &Arc<Inspector>,
) -> UpkeepService {
    UpkeepService {
        inspector: Arc::clone(inspector),
        serve: ground.live.clone(),
        vitals: ground.vitals.clone(),
        jobs: parts.jobs.clone(),
        reloader: Arc::clone(&ground.reloader),
        collector: Arc::clone(collector),
        control: Arc::clone(&ground.control),
        certificate: ground.certificate.clone(),
        keys: ground.keys.clone(),
        bundles: ground.bundles.clone(),
        identities: ground.identities.clone(),
        accounts: Arc::clone(&parts.shares.accounts),
        models: Arc::clone(&parts.own.models),
        database: ground.database.clone(),
        cluster: inspector.schedules.cluster.clone(),
    }
}

fn jobs(ground: &Ground, config: &Config, own: &OwnNode, cluster: &Cluster) -> JobService {
    let pushed = ground.bundles.clone();
    let jobs = JobService::new(JobServiceArguments {
        node: own.node.clone(),
        cluster: cluster.clone(),
        store: Arc::clone(&own.store) as _,
        control: Some(Arc::clone(&ground.control) as Arc<dyn ControlStore>),
        admission: Arc::new(Intake {
            serve: ground.live.clone(),
            scripts: config.models.scripts.keys().cloned().collect(),
            files: ground.uploads.clone(),
            pushed: Arc::new(move |tenant, name| futures::executor::block_on(pushed.find(tenant, name))),
            equipment: ground.database.as_ref().map(|_| {
                Equipment::new(
                    Arc::clone(&own.models),
                    Arc::clone(&own.store) as _,
                    Arc::clone(&ground.vault),
                )
            }),
        }),
        clock: Arc::clone(&own.clock),
        jobs_max: config.serve.jobs_max,
    });
    if ground.is_drained.load(Ordering::Relaxed) {
        jobs.stay_drained();
    }
    let live = ground.live.clone();
    jobs.serve_drain(move || live.now().drain.duration());
    jobs
}

fn fleet(ground: &Ground, config: &Config, own: &OwnNode, cluster: &Cluster) -> FleetService {
    let join = |enrollment| ClusterFleet::new(cluster.clone(), enrollment, Arc::clone(&ground.control) as _);
    FleetService::new(FleetParts {
        shared: own.enrollment.clone().map(join),
        folder: ground.data_dir.join(anthill_fleet::FOLDER),
        config: config.fleet.clone(),
        knowledge: own.node.knowledge().clone(),
        models: Arc::clone(&own.models),
        tenants: ground.keys.tenants(),
        trail: Arc::clone(&ground.control) as _,
        vitals: ground.vitals.clone(),
        clock: Arc::clone(&own.clock),
    })
}

fn knowledge(
    ground: &Ground,
    config: &Config,
    own: &OwnNode,
    jobs: &JobService,
    fleet: &FleetService,
) -> KnowledgeService {
    let reflection = config.knowledge.reflection.clone().map(|config| {
        Reflection::new(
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
        usual: Arc::clone(bundles::own()),
        bundles: Some(ground.bundles.clone()),
        fleet: Some(Arc::new(fleet.clone())),
        reflection: reflection.map(Arc::new),
        control: Some(Arc::clone(&ground.control) as Arc<dyn ControlStore>),
        clock: Arc::clone(&own.clock),
    })
}

#[cfg(test)]
mod tests;
