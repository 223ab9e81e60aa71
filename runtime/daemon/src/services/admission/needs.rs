//! Resource matching in a cluster: the resources that a job needs, and the ones that this node offers.
//!
//! | Resource | Met by a node that has | Advertised in the node's card |
//! |---|---|---|
//! | `folder:NAME@TENANT`, `bundle:NAME@TENANT` | that entry for the tenant, and its directory | yes |
//! | `provider:NAME` | that provider, and its key | yes |
//! | `script:NAME` | that entry of `models.scripts`, or that file | the entry |
//! | `secret:env:NAME`, `secret:file:PATH`, `program:NAME`, `price:MODEL` | that secret, program or price | once a job has needed it |
//! | `path:PATH` | that path | no |
//!
//! A journaled job does not need its bundle as a resource, because the store has its roles and their files.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_actors::planner;
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::bundle::{Bundle, CheckSpec, RoleRunner};
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::ports::cluster::{Resources, is_offered};
use anthill_contracts::ports::mcp::PACKAGE_RUNNERS;
use anthill_contracts::ports::model::Models as _;
use anthill_contracts::ports::program::Program;
use anthill_contracts::ports::store::BlobStore;
use anthill_contracts::ports::tool::{BundleTool, ToolRun};
use anthill_contracts::secret::{SecretRef, Vault};
use anthill_models::Registry;
use anthill_text::variables;
use futures::executor::block_on;

use super::SCRIPTED;
use crate::bundles;
use crate::config::ServeConfig;
use crate::services::files::inputs::InputLocation;

/// The maximum number of cached bundles of journaled jobs.
const CACHED_MAX: usize = 64;

/// The maximum number of probed resources in a node's card.
const PROBED_MAX: usize = 256;

/// The providers, secrets and other resources that determine which jobs a node can run.
pub struct NodeResources {
    models: Arc<Registry>,
    blobs: Arc<dyn BlobStore>,
    roles_cache: Mutex<BTreeMap<Digest, Arc<Roles>>>,
    vault: Arc<dyn Vault>,
    /// Resources that are not in the configuration, but that a job needed and this node was then found to have.
    probed: Mutex<Resources>,
}

impl NodeResources {
    /// Creates the resources of a node with these providers and secrets. `blobs` stores the bundles of journaled jobs.
    pub fn new(models: Arc<Registry>, blobs: Arc<dyn BlobStore>, vault: Arc<dyn Vault>) -> Self {
        Self {
            models,
            blobs,
            roles_cache: Mutex::default(),
            vault,
            probed: Mutex::default(),
        }
    }

    /// Returns the resources to advertise in the node's card.
    pub(super) fn offers(&self, serve: &ServeConfig) -> Resources {
        let mut offers = Resources::new();
        for (kind, entries) in [("folder", &serve.folders), ("bundle", &serve.bundles)] {
            for (name, entry) in entries.iter().filter(|(_, entry)| entry.path.exists()) {
                match &entry.tenants {
                    None => drop(offers.insert(format!("{kind}:{name}"))),
                    Some(tenants) => {
                        offers.extend(tenants.iter().map(|tenant| format!("{kind}:{name}@{tenant}")));
                    }
                }
            }
        }
        let providers = self.models.providers_with_keys();
        let scripts = self.models.script_names();
        offers.extend(providers.iter().map(|name| format!("provider:{name}")));
        offers.extend(scripts.iter().map(|name| format!("script:{name}")));
        let probed = self.probed.lock().unwrap_or_else(PoisonError::into_inner).clone();
        offers.extend(probed.into_iter().filter(|need| self.probe(need)));
        offers
    }

    /// Whether the node meets a need. A probed resource is remembered for the node's card.
    pub(super) fn meets(&self, need: &str, offers: &Resources) -> bool {
        if is_offered(need, offers) {
            return true;
        }
        let is_met = self.probe(need);
        // Advertising a path would reveal to callers that it exists.
        let is_path = need.starts_with("path:") || need.starts_with("script:");
        let mut probed = self.probed.lock().unwrap_or_else(PoisonError::into_inner);
        if is_met && !is_path && probed.len() < PROBED_MAX {
            probed.insert(need.to_owned());
        }
        is_met
    }

    fn probe(&self, need: &str) -> bool {
        let has_price = |model: ModelName| {
            let provider = self.models.provider(&model);
            provider.is_ok_and(|provider| provider.price(&model).is_some())
        };
        match need.split_once(':') {
            Some(("path" | "script", path)) => Path::new(path).exists(),
            Some(("program", name)) => bundles::has_program(name),
            Some(("price", model)) => model.parse().is_ok_and(has_price),
            Some(("secret", name)) => name.parse().is_ok_and(|secret| self.vault.value(&secret).is_ok()),
            _ => false,
        }
    }

    /// Returns the roles of a journaled job, unless its bundle cannot be read. Blocks on the store.
    pub(super) fn roles(&self, address: Digest) -> Option<Arc<Roles>> {
        let lock = || self.roles_cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(roles) = lock().get(&address) {
            return Some(Arc::clone(roles));
        }
        let bundle = bundles::decode_bundle(&block_on(self.blobs.blob(address)).ok()?).ok()?;
        let roles = Arc::new(Roles::new(Arc::new(bundle)).ok()?);
        let mut cached = lock();
        if cached.len() >= CACHED_MAX {
            cached.clear();
        }
        cached.insert(address, Arc::clone(&roles));
        Some(roles)
    }
}

/// Returns the folders and paths that a job reads. Every node can read an upload.
pub fn for_inputs(spec: &JobSpec) -> Resources {
    let table = spec
        .rows
        .iter()
        .filter(|rows| rows.table.is_none())
        .map(|rows| rows.path.as_path());
    let paths = spec.inputs.iter().map(|input| input.path.as_path()).chain(table);
    let needs = paths.filter_map(|path| match InputLocation::parse(path, &spec.tenant) {
        InputLocation::Upload(..) => None,
        InputLocation::Folder(name, _) => Some(format!("folder:{name}@{}", spec.tenant)),
        InputLocation::Local => Some(for_path(path)),
    });
    needs.collect()
}

pub(super) fn for_path(path: &Path) -> String {
    format!("path:{}", path.display())
}

/// Returns the providers, scripts, programs and secrets that a job's roles use.
pub(super) fn for_roles(spec: &JobSpec, roles: &Roles) -> Resources {
    let configured = models(spec, roles).filter(|model| **model != ModelName::default());
    let models = configured.map(|model| match model.provider() {
        SCRIPTED => format!("script:{}", model.name()),
        provider => format!("provider:{provider}"),
    });
    let secrets = for_secrets(spec, roles.bundle());
    models
        .chain(for_programs(roles.bundle()))
        .chain(secrets)
        .collect()
}

/// Returns a `price:MODEL` resource for each of a job's models if the job has a dollar limit, because a node must know
/// the prices to enforce it.
pub(super) fn for_prices(spec: &JobSpec, roles: &Roles) -> Resources {
    let priced = models(spec, roles).filter(|_| spec.budget.usd.is_some());
    priced.map(|model| format!("price:{model}")).collect()
}

/// Returns the models that a node checks before it runs a job.
fn models<'a>(spec: &'a JobSpec, roles: &'a Roles) -> impl Iterator<Item = &'a ModelName> {
    let asking = planner::roles_using_models(spec, roles);
    let asks = spec.shape == Shape::Model || !asking.is_empty();
    let workers = spec.models(asking.into_iter().map(|role| &role.spec));
    let opinion = spec.review.model.iter().filter(|_| spec.review.opinion);
    workers.into_iter().chain(opinion).filter(move |_| asks)
}

/// Returns the programs that a bundle's roles and their checks run.
fn role_programs(bundle: &Bundle) -> Vec<&Program> {
    let mut programs = Vec::new();
    for role in bundle.roles.values() {
        if let RoleRunner::Program(program) = &role.run {
            programs.push(program);
        }
        programs.extend(role.checks.iter().filter_map(|check| match check {
            CheckSpec::Program(program) => Some(program),
            CheckSpec::Native(_) | CheckSpec::Opinion(_) => None,
        }));
    }
    programs
}

/// Returns the run definitions of a tool and of its probe.
fn tool_runs(tool: &BundleTool) -> impl Iterator<Item = &ToolRun> {
    tool.probe.iter().map(|probe| &probe.run).chain([&tool.run])
}

fn for_secret(secret: &SecretRef) -> String {
    format!("secret:{secret}")
}

/// Returns the secrets that a job may read. A draft executes no writes, so it needs no secrets for them.
fn for_secrets(spec: &JobSpec, bundle: &Bundle) -> Resources {
    let mut secrets = Resources::new();
    let mut programs = role_programs(bundle);
    programs.extend(bundle.bash.iter().filter(|_| spec.workspace.is_some()));
    let tools = bundle
        .tools
        .values()
        .filter(|tool| !(spec.draft && tool.effect.writes()));
    for run in tools.flat_map(|tool| tool_runs(tool)) {
        programs.extend(run.program());
        match run {
            ToolRun::Http(call) => secrets.extend(call.headers.values().map(for_secret)),
            ToolRun::Mcp(call) => {
                for template in call.server.templates() {
                    let Ok(_) = variables::expand(template, |name, default| {
                        if default.is_none() {
                            secrets.insert(for_secret(&SecretRef::Variable(name.to_owned())));
                        }
                        Ok::<_, Infallible>(String::new())
                    });
                }
            }
            _ => {}
        }
    }
    secrets.extend(
        programs
            .iter()
            .flat_map(|program| program.secrets.values())
            .map(for_secret),
    );
    secrets
}

/// Returns the installed programs that a bundle starts.
fn for_programs(bundle: &Bundle) -> Resources {
    let mut programs = role_programs(bundle);
    for tool in bundle.tools.values() {
        programs.extend(tool_runs(tool).filter_map(ToolRun::program));
    }
    let names = programs.iter().filter_map(|program| program.argv.first());
    let installed = names.filter(|name| !bundle.files.contains_key(name.trim_start_matches("./")));
    // A program started through a package runner or named by a variable is known only at run time.
    let installed =
        installed.filter(|name| !PACKAGE_RUNNERS.contains(&name.as_str()) && !name.contains("${"));
    installed.map(|name| format!("program:{name}")).collect()
}

#[cfg(test)]
mod tests;
