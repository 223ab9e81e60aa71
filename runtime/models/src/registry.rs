//! The model registry: resolves model names to providers and prices.
//!
//! Providers are built on first use, so a missing key affects only the jobs that need it. Each is built once, so its
//! concurrency limit is shared by all jobs of the node. A daemon can reload the configuration in place, and providers
//! whose settings did not change are reused.
//!
//! In a fleet, a daemon polls [`Registry::poll_peer_update`] ten times a second, sends the result to all other nodes, and passes
//! their updates to [`Registry::apply_peer_update`].

mod metered;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::ModelName;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::ProviderReport;
use anthill_contracts::ports::model::{ModelDelay, ModelError, ModelProvider, ModelSimulator, Models, Price};
use metered::MeteredProvider;

use crate::builtin::{BuiltinProvider, EXTRACT};
use crate::catalog::{Catalog, ModelFacts, PriceTable};
use crate::config::{BUILTIN, ConfigError, ModelsConfig, ProviderConfig, SCRIPTED};
use crate::metrics::register_provider;
use crate::remote::credentials::Credentials;
use crate::remote::limiter::Limiters;
use crate::remote::peers::PeerReports;
use crate::remote::{RemoteProvider, RemoteProviderParts};
use crate::route::{ResolvedRoute, Route};
use crate::scripted::ScriptedProvider;
use crate::{KeyResolver, address};

/// Maximum number of scripts loaded at once.
const SCRIPTS_MAX: usize = 64;

/// Minimum similarity, from 0 to 1, for a known name to be suggested.
const SUGGESTION_SIMILARITY_MIN: f64 = 0.7;

/// The providers and model catalog of a node.
pub struct Registry {
    state: Mutex<RegistryState>,
    keys: KeyResolver,
    clock: Arc<dyn Clock>,
    catalog: Arc<Catalog>,
    answerer: ModelSimulator,
    builtin: Arc<dyn ModelProvider>,
    peers: Arc<Mutex<PeerReports>>,
}

/// The configuration and the providers built from it. They share one lock, so that no provider is built from a replaced
/// configuration.
struct RegistryState {
    config: ModelsConfig,
    /// All remote providers, including the presets.
    remotes: BTreeMap<String, ProviderConfig>,
    /// The providers that have a key or need none. Computed on first use.
    with_keys: Option<BTreeSet<String>>,
    built: BuiltProviders,
}

impl RegistryState {
    fn new(config: ModelsConfig) -> Self {
        let remotes = config.all_providers();
        for name in remotes.keys() {
            register_provider(name);
        }
        Self {
            remotes,
            config,
            with_keys: None,
            built: BuiltProviders::default(),
        }
    }

    /// Returns the error for an unknown model, which lists the known names and may suggest one.
    fn unknown_model_error(&self, model: &ModelName) -> ModelError {
        let mut known: Vec<String> = vec![format!("{BUILTIN}/{EXTRACT}")];
        known.extend(self.remotes.keys().map(|name| format!("{name}/MODEL")));
        known.extend(
            self.config
                .scripts
                .keys()
                .map(|name| format!("{SCRIPTED}/{name}")),
        );
        known.push(format!("{SCRIPTED}/FILE"));
        let nearest = self
            .remotes
            .keys()
            .map(|name| format!("{name}/{}", model.name()))
            .chain([format!("{BUILTIN}/{EXTRACT}")])
            .max_by(|a, b| similarity(a, model).total_cmp(&similarity(b, model)))
            .filter(|nearest| similarity(nearest, model) >= SUGGESTION_SIMILARITY_MIN);
        let mut text = known.join(", ");
        if let Some(nearest) = nearest {
            text = format!("{text}; did you mean `{nearest}`?");
        }
        ModelError::Unknown {
            model: model.to_string(),
            known: text,
        }
    }
}

/// The providers that have been used so far.
#[derive(Default)]
struct BuiltProviders {
    remotes: BTreeMap<String, BuiltRemote>,
    scripts: BTreeMap<String, Arc<dyn ModelProvider>>,
}

/// A remote provider with its limiters and credentials.
struct BuiltRemote {
    provider: Arc<dyn ModelProvider>,
    limiters: Arc<Limiters>,
    credentials: Arc<Credentials>,
}

impl Registry {
    /// Creates a registry, or fails if `config` is invalid. `answerer` produces the responses of `builtin/extract`.
    pub fn new(
        config: ModelsConfig,
        keys: KeyResolver,
        clock: Arc<dyn Clock>,
        answerer: ModelSimulator,
    ) -> Result<Self, ConfigError> {
        config.check()?;
        let catalog = Arc::new(Catalog::new(&config));
        let builtin = BuiltinProvider::new(Arc::clone(&answerer), Arc::clone(&catalog));
        let builtin = MeteredProvider::wrap(BUILTIN, Arc::new(builtin), &clock);
        Ok(Self {
            state: Mutex::new(RegistryState::new(config)),
            keys,
            clock,
            catalog,
            answerer,
            builtin,
            peers: Arc::default(),
        })
    }

    /// Replaces the configuration. If `config` is invalid, the old one stays in effect.
    ///
    /// A provider whose settings did not change keeps its learned dialects and rate limits, and rereads its
    /// key. Calls in flight finish with the old settings.
    pub fn change(&self, config: ModelsConfig) -> Result<(), ConfigError> {
        config.check()?;
        let mut new = RegistryState::new(config);
        let mut known = self.lock_state();
        let mut built = std::mem::take(&mut known.built);
        let remotes = &known.remotes;
        let scripts = &known.config.scripts;
        built
            .remotes
            .retain(|name, _| new.remotes.get(name) == remotes.get(name));
        built
            .scripts
            .retain(|name, _| new.config.scripts.get(name) == scripts.get(name));
        for remote in built.remotes.values() {
            remote.credentials.renew();
        }
        new.built = built;
        self.catalog.set_config(&new.config);
        *known = new;
        Ok(())
    }

    /// Sets the imported price table, or removes it.
    pub fn import(&self, table: Option<PriceTable>) {
        self.catalog.set_imported_table(table);
    }

    /// Returns the price and the options of a model.
    pub fn facts(&self, model: &ModelName) -> ModelFacts {
        self.catalog.facts(model)
    }

    /// Returns the dates of the built-in price table and of the imported one, as `YYYY-MM-DD`.
    pub fn price_dates(&self) -> (&'static str, Option<String>) {
        self.catalog.dates()
    }

    /// Returns the network route to a provider, or `None` if `name` is not a remote provider.
    pub fn route(&self, name: &str) -> Option<Result<Route, ConfigError>> {
        let config = self.lock_state().remotes.get(name)?.clone();
        let found = config
            .endpoint(name)
            .and_then(|url| ResolvedRoute::resolve(name, &config, &url, &self.keys));
        Some(found.map(|way| way.route))
    }

    /// Returns the names of the providers that the configuration lists.
    pub fn configured_providers(&self) -> Vec<String> {
        self.lock_state().config.providers.keys().cloned().collect()
    }

    /// Returns the configured providers whose URL matches `server`, a host with an optional port.
    pub fn providers_at(&self, server: &str) -> Vec<String> {
        let known = self.lock_state();
        let providers = known.config.providers.iter();
        providers
            .filter(|(name, config)| {
                config
                    .endpoint(name)
                    .is_ok_and(|url| address::matches(server, &url))
            })
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the price of each model that a table or the configuration lists.
    pub fn prices(&self) -> BTreeMap<ModelName, Price> {
        let models = self
            .catalog
            .names()
            .into_iter()
            .filter_map(|name| name.parse().ok());
        models
            .filter_map(|model| self.catalog.price(&model).map(|price| (model, price)))
            .collect()
    }

    /// Returns the names of all providers.
    pub fn provider_names(&self) -> BTreeSet<String> {
        let local = [BUILTIN, SCRIPTED].map(str::to_owned);
        self.lock_state().remotes.keys().cloned().chain(local).collect()
    }

    /// Returns the remote providers that have a key or need none. The result is cached until the next [`Self::change`].
    pub fn providers_with_keys(&self) -> BTreeSet<String> {
        let mut known = self.lock_state();
        let RegistryState {
            remotes, with_keys, ..
        } = &mut *known;
        let with_keys = with_keys.get_or_insert_with(|| {
            let usable = remotes
                .iter()
                .filter(|(name, config)| config.key(name, &self.keys).is_ok());
            usable.map(|(name, _)| name.clone()).collect()
        });
        with_keys.clone()
    }

    /// Returns the models that have a price or options and whose provider has a key or needs none.
    pub fn known_models(&self) -> Vec<ModelName> {
        let providers = self.providers_with_keys();
        let models = self
            .catalog
            .names()
            .into_iter()
            .filter_map(|name| name.parse().ok());
        models
            .filter(|model: &ModelName| providers.contains(model.provider()))
            .collect()
    }

    /// Returns the names of the configured scripts.
    pub fn script_names(&self) -> BTreeSet<String> {
        self.lock_state().config.scripts.keys().cloned().collect()
    }

    /// Returns the name, start time and reason of each provider outage.
    pub fn outages(&self) -> Vec<(String, Timestamp, String)> {
        let known = self.lock_state();
        let outages = known.built.remotes.iter().filter_map(|(name, remote)| {
            let (since, why) = remote.limiters.outage()?;
            Some((name.clone(), since, why))
        });
        outages.collect()
    }

    /// Sets this node's ID in its fleet. The IDs determine the order in which nodes probe a provider during an outage.
    pub fn enter_fleet(&self, node: u64) {
        self.peers().local_node = node;
    }

    /// Returns the status of the models that this node uses, to send to the other nodes, or `None` if no update is due.
    pub fn poll_peer_update(&self) -> Option<Vec<ProviderReport>> {
        let found = self
            .limiters()
            .into_iter()
            .flat_map(|limiters| limiters.peer_reports());
        let news: Vec<ProviderReport> = found.take(ProviderReport::MODELS_MAX).collect();
        self.peers()
            .record_if_due(self.clock.mono(), &news)
            .then_some(news)
    }

    /// Applies a status update from node `from`. It affects the models that both nodes call with the same key.
    pub fn apply_peer_update(&self, from: u64, news: Vec<ProviderReport>) {
        self.peers().receive(self.clock.mono(), from, news);
        for limiters in self.limiters() {
            limiters.wake();
        }
    }

    fn limiters(&self) -> Vec<Arc<Limiters>> {
        let known = self.lock_state();
        let remotes = known.built.remotes.values();
        remotes.map(|remote| Arc::clone(&remote.limiters)).collect()
    }

    fn peers(&self) -> MutexGuard<'_, PeerReports> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_state(&self) -> MutexGuard<'_, RegistryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remote_provider(
        &self,
        built: &mut BuiltProviders,
        name: &str,
        config: &ProviderConfig,
    ) -> Result<Arc<dyn ModelProvider>, ModelError> {
        if let Some(remote) = built.remotes.get(name) {
            return Ok(Arc::clone(&remote.provider));
        }
        let key = config.key(name, &self.keys)?;
        let remote = RemoteProvider::new(RemoteProviderParts {
            name: name.to_owned(),
            config: config.clone(),
            key,
            catalog: Arc::clone(&self.catalog),
            clock: Arc::clone(&self.clock),
            variables: Arc::clone(&self.keys),
            peers: Arc::clone(&self.peers),
        })
        .map_err(|error| ModelError::Refused {
            provider: name.to_owned(),
            detail: error.to_string(),
        })?;
        let limiters = remote.limiters();
        let credentials = remote.credentials();
        let provider = MeteredProvider::wrap(name, Arc::new(remote), &self.clock);
        let built_remote = BuiltRemote {
            provider: Arc::clone(&provider),
            limiters,
            credentials,
        };
        built.remotes.insert(name.to_owned(), built_remote);
        Ok(provider)
    }

    fn scripted_provider(
        &self,
        state: &mut RegistryState,
        model: &ModelName,
    ) -> Result<Arc<dyn ModelProvider>, ModelError> {
        let RegistryState { config, built, .. } = state;
        if let Some(provider) = built.scripts.get(model.name()) {
            return Ok(Arc::clone(provider));
        }
        let path = match config.scripts.get(model.name()) {
            Some(path) => path.clone(),
            None => model.name().into(),
        };
        let builtin = BuiltinProvider::new(Arc::clone(&self.answerer), Arc::clone(&self.catalog));
        let scripted = ScriptedProvider::open(&path, builtin).map_err(|error| ModelError::Refused {
            provider: SCRIPTED.to_owned(),
            detail: error.to_string(),
        })?;
        if built.scripts.len() >= SCRIPTS_MAX {
            return Err(ModelError::Refused {
                provider: SCRIPTED.to_owned(),
                detail: format!("the limit of {SCRIPTS_MAX} scripts has been reached"),
            });
        }
        let provider = MeteredProvider::wrap(SCRIPTED, Arc::new(scripted), &self.clock);
        built
            .scripts
            .insert(model.name().to_owned(), Arc::clone(&provider));
        Ok(provider)
    }
}

impl Models for Registry {
    fn would_disclose(&self, server: &str, model: &ModelName) -> bool {
        let is_hosted = |name: &str| {
            let url = self
                .lock_state()
                .remotes
                .get(name)
                .and_then(|config| config.endpoint(name).ok());
            url.is_some_and(|url| address::is_hosted(&url))
        };
        address::is_local(server) && !is_hosted(server) && is_hosted(model.provider())
    }

    fn provider(&self, model: &ModelName) -> Result<Arc<dyn ModelProvider>, ModelError> {
        let mut known = self.lock_state();
        let known = &mut *known;
        match model.provider() {
            BUILTIN if model.name() == EXTRACT => Ok(Arc::clone(&self.builtin)),
            SCRIPTED => self.scripted_provider(known, model),
            name => match known.remotes.get(name) {
                Some(config) => self.remote_provider(&mut known.built, name, config),
                None => Err(known.unknown_model_error(model)),
            },
        }
    }

    fn delay(&self, model: &ModelName) -> Option<ModelDelay> {
        let known = self.lock_state();
        let remote = known.built.remotes.get(model.provider())?;
        remote.limiters.delay(model.name())
    }

    fn fallback(&self, model: &ModelName) -> Option<ModelName> {
        self.catalog.facts(model).options.fallback
    }
}

fn similarity(candidate: &str, model: &ModelName) -> f64 {
    strsim::normalized_damerau_levenshtein(candidate, &model.to_string())
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl Registry {
    pub fn news(&self) -> Option<Vec<ProviderReport>> {
        self.poll_peer_update()
    }

    pub fn hear(&self, from: u64, news: Vec<ProviderReport>) {
        self.apply_peer_update(from, news);
    }
}

#[cfg(test)]
mod tests;
