//! Reloads the configuration of a running daemon, from the same file and flags as at startup.
//!
//! Settings that can change at runtime apply immediately, and are reported separately from settings that need a
//! restart. Both lists come from comparing configurations, so new keys are covered without being named here. An invalid
//! file changes nothing. In a cluster, a reload also publishes the node's policy to all nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::prices;
use crate::services::jobs::JobService;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::{AuditedControl, ControlStore};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::{AuditEntry, ReloadOutcome};
use anthill_models::{ModelsConfig, PriceTable};
use tokio::sync::{Mutex, MutexGuard, watch};
use tracing::{info, warn};

use crate::certificate::{CertificateRenewal, DaemonCertificate};
use crate::config::{Config, LiveConfig, Overrides, ServeConfig, TelemetryConfig};
use crate::gate_config::GateComponents;
use crate::local_node::LocalNode;
use crate::policy::{self, LivePolicy, PolicySettings, PolicySource, SharedPolicy};
use crate::services::cluster::Cluster;
use crate::services::keys::KeyAndTokenAuthenticator;
use crate::services::peers::CurrentMembership;
use crate::services::settings::{self, SettingHashes};
use crate::systemd::SystemdNotifier;
use crate::telemetry::{self, LogFilterHandle};

/// The configuration that a daemon starts with, and the sources that a reload reads again.
pub struct Startup {
    /// The configuration, with the overrides applied.
    pub config: Config,
    /// The configuration file, if one was named.
    pub config_file: Option<PathBuf>,
    /// The flags that override the file.
    pub overrides: Overrides,
    pub log: LogFilterHandle,
}

/// The configuration key of the certificate files.
const TLS_KEY: &str = "serve.tls";

/// The configuration key of the policy's rules file.
const POLICY_FILE_KEY: &str = "policy.file";

/// The contents of all files that a reload reads.
struct ReloadedFiles {
    config: Config,
    renewal: Option<CertificateRenewal>,
    prices: Option<PriceTable>,
    policy: PolicySettings,
}

/// The reload state that is shared with the other nodes of a cluster.
pub(crate) struct SharedSettings {
    policy: Arc<SharedPolicy>,
    hashes: watch::Sender<SettingHashes>,
    peers: CurrentMembership,
}

impl SharedSettings {
    /// Loads the cluster's policy into `live`.
    pub(crate) async fn open(
        config: &Config,
        control: Arc<dyn ControlStore>,
        live: Arc<LivePolicy>,
    ) -> Result<Self, UserError> {
        let (own, settings) = PolicySource::load(&config.policy)?;
        live.replace(settings);
        let hashes = settings::hashes(config, prices::load(&config.data.dir)?.as_ref());
        let node = config.cluster.node_name(&config.data.dir);
        Ok(Self {
            policy: SharedPolicy::open(control, live, node, own).await?,
            hashes: watch::Sender::new(hashes),
            peers: CurrentMembership::default(),
        })
    }

    /// Publishes a policy, and replaces the `policy.*` keys in `outcome` with the keys that changed for the cluster.
    async fn publish(
        &self,
        own: PolicySource,
        mut outcome: ReloadOutcome,
    ) -> Result<ReloadOutcome, UserError> {
        outcome.changed.retain(|key| !key.starts_with("policy."));
        let changed = self.policy.publish(own).await.map_err(|problem| {
            let message = format!(
                "the other settings apply, but the policy may not: {}",
                problem.message
            );
            UserError::new(problem.code, message)
        })?;
        outcome.changed.extend(changed);
        Ok(outcome)
    }
}

/// Reloads the daemon's configuration.
pub(crate) struct Reloader {
    file: Option<PathBuf>,
    overrides: Overrides,
    log: LogFilterHandle,
    live: LiveConfig,
    systemd: SystemdNotifier,
    /// The audit log, which records who requested each reload.
    control: Arc<dyn AuditedControl>,
    clock: Arc<dyn Clock>,
    /// `None` if TLS is off.
    certificate: Option<DaemonCertificate>,
    /// `None` on a single daemon.
    shared: Option<SharedSettings>,
    /// The lock is held for a whole reload: from before the files are read until the new configuration is fully applied.
    active: Mutex<ActiveConfig>,
}

/// The configuration in effect and the components that it is applied to.
pub(crate) struct ActiveConfig {
    pub(crate) config: Config,
    /// `None` until the daemon has started its node.
    pub(crate) targets: Option<ReloadTargets>,
    /// The most recently loaded store size limit. It takes effect when the stores are next opened.
    journal_bytes_max: Option<u64>,
}

/// The components that a reload reconfigures.
pub(crate) struct ReloadTargets {
    /// The node, with its models and stores.
    pub(crate) local_node: LocalNode,
    /// Concurrency limits and budgets.
    pub(crate) gate_components: Arc<GateComponents>,
    /// The job service. A reload updates its job limit and resumes held jobs, because a budget may have been raised.
    pub(crate) jobs: JobService,
    /// The authentication of callers.
    pub(crate) identities: KeyAndTokenAuthenticator,
    /// The rules for tool calls.
    pub(crate) policy: Arc<LivePolicy>,
}

impl Reloader {
    pub(crate) fn new(
        startup: &Startup,
        live: LiveConfig,
        certificate: Option<DaemonCertificate>,
        systemd: SystemdNotifier,
        control: Arc<dyn AuditedControl>,
        clock: Arc<dyn Clock>,
        shared: Option<SharedSettings>,
    ) -> Self {
        let config = startup.config.clone();
        Self {
            file: startup.config_file.clone(),
            overrides: startup.overrides.clone(),
            log: startup.log.clone(),
            live,
            systemd,
            control,
            clock,
            certificate,
            shared,
            active: Mutex::new(ActiveConfig {
                journal_bytes_max: config.data.journal_bytes_max,
                config,
                targets: None,
            }),
        }
    }

    /// Subscribes to the cluster's policy. Returns the hashes of the settings that should match on all nodes, or `None`
    /// outside a cluster.
    pub(crate) fn follow_cluster(&self, cluster: &Cluster) -> Option<watch::Receiver<SettingHashes>> {
        let shared = self.shared.as_ref()?;
        shared.peers.set(cluster);
        shared.policy.follow(cluster);
        Some(shared.hashes.subscribe())
    }

    /// Returns warnings if this node's configuration differs from the cluster's policy, or if the nodes' settings
    /// differ from each other.
    pub(crate) fn cluster_warnings(&self) -> Vec<String> {
        let Some(shared) = &self.shared else {
            return Vec::new();
        };
        let differing = shared
            .peers
            .cluster()
            .and_then(|cluster| settings::drift_warning(&cluster.cards()));
        shared.policy.warning().into_iter().chain(differing).collect()
    }

    /// Returns the configuration file, if one was named.
    pub(crate) fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Locks the active configuration before the daemon opens its stores, and copies the most recently loaded
    /// `journal_bytes_max` into it. Reloads wait until the guard is dropped.
    pub(crate) async fn lock_active(&self) -> MutexGuard<'_, ActiveConfig> {
        let mut ruled = self.active.lock().await;
        ruled.config.data.journal_bytes_max = ruled.journal_bytes_max;
        ruled
    }

    /// Returns the size limit that the stores will have when they are next opened.
    pub(crate) async fn journal_bytes_max(&self) -> Option<u64> {
        self.active.lock().await.journal_bytes_max
    }

    /// Reloads the configuration on behalf of `caller`, and returns what changed.
    pub(crate) async fn reload(&self, caller: &Caller) -> Result<ReloadOutcome, UserError> {
        let mut ruled = self.active.lock().await;
        let file = self.file.clone();
        let overrides = self.overrides.clone();
        let certificate = self.certificate.clone();
        let data_dir = ruled.config.data.dir.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let config = Config::load(file.as_deref(), overrides)?;
            crate::services::triggers::check_files(&config.serve)?;
            let pair = certificate.as_ref().zip(config.serve.tls.as_ref());
            let renewal = pair.map(|(certificate, files)| certificate.read(files));
            let renewal = renewal.transpose()?.flatten();
            let prices = prices::load(&data_dir)?;
            let (source, policy) = PolicySource::load(&config.policy)?;
            Ok((
                source,
                ReloadedFiles {
                    config,
                    renewal,
                    prices,
                    policy,
                },
            ))
        });
        let read = reading
            .await
            .unwrap_or_else(|error| Err(UserError::new(&codes::DEFECT, error)));
        // `apply` has no await point, so a caller that disconnects cannot leave this node half reconfigured.
        self.systemd.notify_reloading();
        let taken = read.and_then(|(source, loaded)| Ok((source, self.apply(&mut ruled, loaded)?)));
        self.systemd.notify_ready();
        let reloaded = match (taken, &self.shared) {
            (Ok((source, reloaded)), Some(shared)) => shared.publish(source, reloaded).await,
            (taken, _) => taken.map(|(_, reloaded)| reloaded),
        };
        match &reloaded {
            Ok(told) => info!(?told, "reloaded the configuration"),
            Err(problem) => warn!(%problem, "cannot reload the configuration; keeping the current one"),
        }
        drop(ruled);
        self.audit(caller, &reloaded).await;
        let reloaded = reloaded?;
        if let Some(cluster) = self.shared.as_ref().and_then(|shared| shared.peers.cluster())
            && reloaded.changed.iter().any(|key| key.starts_with("policy."))
        {
            cluster.wait_until_applied().await?;
        }
        Ok(reloaded)
    }

    /// Records the outcome of a reload in the audit log. Once started, the write completes even if the caller
    /// disconnects. A failure is only logged, so that a full disk cannot block a reload that would fix it.
    async fn audit(&self, caller: &Caller, reloaded: &Result<ReloadOutcome, UserError>) {
        let outcome = match reloaded {
            Ok(told) if told.changed.is_empty() => AuditEntry::DONE.to_owned(),
            Ok(told) => format!("changed {}", told.changed.join(", ")),
            Err(problem) => problem.code.id.to_owned(),
        };
        let by = (caller, self.clock.now());
        let entry = AuditEntry::new(by, "reload", "configuration", &outcome);
        if let Err(error) = self.control.record(entry, None).await {
            warn!(%error, "cannot record the reload in the audit log");
        }
    }

    /// Applies the settings that can change at runtime, or rejects the whole configuration.
    fn apply(&self, config: &mut ActiveConfig, files: ReloadedFiles) -> Result<ReloadOutcome, UserError> {
        let read = &files.config;
        let Some(parts) = &config.targets else {
            return Err(UserError::new(&codes::SERVER_BUSY, "the daemon is starting"));
        };
        read.health_socket()?;
        let filter = telemetry::log_filter(&read.telemetry, telemetry::DAEMON_LOG)?;
        let mut next = merge_reloadable(&config.config, read);
        if parts.local_node.failure().is_some() {
            // The failed stores are reopened as soon as possible, so the new limit needs no restart.
            next.data.journal_bytes_max = read.data.journal_bytes_max;
        }
        let embeddings = parts.local_node.embeddings.as_ref();
        let renewed = embeddings.map(|embeddings| embeddings.renewed(&next.models));
        let renewed = renewed.transpose().map_err(|error| {
            let message = format!("`knowledge.embeddings` would become unusable: {error}");
            UserError::new(&codes::CONFIG_INVALID, message)
        });
        let renewed = embeddings.zip(renewed?);
        parts.local_node.models.change(next.models.clone())?;
        if let Err(problem) = policy::write_markers(&next) {
            warn!(%problem, "cannot record whether the daemon has a policy");
        }
        let has_new_rules = parts.policy.settings().file.digest() != files.policy.file.digest();
        match &self.shared {
            Some(shared) => drop(
                shared
                    .hashes
                    .send_replace(settings::hashes(&next, files.prices.as_ref())),
            ),
            None => parts.policy.replace(files.policy),
        }
        parts.local_node.models.import(files.prices);
        if let Some((embeddings, server)) = renewed {
            embeddings.set_server(server);
        }
        self.log.change(filter);
        self.live.set(next.serve.clone());
        parts.identities.reload();
        parts.gate_components.reconfigure(&next);
        parts.jobs.set_jobs_max(next.serve.jobs_max);
        parts.jobs.resume_held_jobs();
        let mut reloaded = ReloadOutcome {
            changed: differing_keys(&config.config, &next),
            needs_restart: differing_keys(&next, read),
        };
        let renewed = self.certificate.as_ref().zip(files.renewal);
        let is_renewed = renewed.is_some_and(|(certificate, renewal)| certificate.apply(renewal));
        // A file's content may have changed although its path has not.
        for (key, has_changed) in [(POLICY_FILE_KEY, has_new_rules), (TLS_KEY, is_renewed)] {
            if has_changed && !reloaded.changed.iter().any(|known| known == key) {
                reloaded.changed.push(key.to_owned());
            }
        }
        config.journal_bytes_max = read.data.journal_bytes_max;
        config.config = next;
        Ok(reloaded)
    }
}

/// Returns the `running` configuration with its reloadable settings taken from `read`.
fn merge_reloadable(running: &Config, read: &Config) -> Config {
    Config {
        data: running.data.clone(),
        telemetry: TelemetryConfig {
            log: read.telemetry.log.clone(),
            ..running.telemetry.clone()
        },
        models: ModelsConfig {
            scripts: running.models.scripts.clone(),
            ..read.models.clone()
        },
        knowledge: running.knowledge.clone(),
        policy: read.policy.clone(),
        serve: ServeConfig {
            listen: running.serve.listen.clone(),
            plaintext: running.serve.plaintext,
            connections_max: running.serve.connections_max,
            // TLS cannot be turned on or off at runtime, but the certificate can change.
            tls: match (&running.serve.tls, &read.serve.tls) {
                (Some(_), Some(files)) => Some(files.clone()),
                (kept, _) => kept.clone(),
            },
            ..read.serve.clone()
        },
        fleet: running.fleet.clone(),
        cluster: running.cluster.clone(),
        network: running.network.clone(),
    }
}

/// Returns the keys in which two configurations differ, such as `serve.tenants`.
fn differing_keys(one: &Config, other: &Config) -> Vec<String> {
    let [one, other] = [one, other].map(|config| serde_json::to_value(config).unwrap_or_default());
    let mut keys = Vec::new();
    for (section, values) in one.as_object().into_iter().flatten() {
        for (key, value) in values.as_object().into_iter().flatten() {
            if other.get(section).and_then(|values| values.get(key)) != Some(value) {
                keys.push(format!("{section}.{key}"));
            }
        }
    }
    keys.sort_unstable();
    keys
}

#[cfg(test)]
mod tests;
