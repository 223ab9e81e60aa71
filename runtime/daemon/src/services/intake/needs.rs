//! The resources that a job needs of a node in a cluster, and those that this node has.
//!
//! | Resource | Met by a node that has | In its card |
//! |---|---|---|
//! | `folder:NAME@TENANT`, `bundle:NAME@TENANT` | that entry for the tenant, and its directory | yes |
//! | `provider:NAME` | that provider, and its key | yes |
//! | `script:NAME` | that entry of `models.scripts`, or that file | the entry |
//! | `path:PATH`, `program:NAME`, `price:MODEL` | that path, program or price | no |
//!
//! A journaled job needs no bundle, because the store has its roles and their files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_actors::planner;
use anthill_bundle::roles::Roles;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::bundle::{Bundle, CheckSpec, Run};
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::ports::cluster::{Resources, is_offered};
use anthill_contracts::ports::mcp::PACKAGE_RUNNERS;
use anthill_contracts::ports::model::Models as _;
use anthill_contracts::ports::store::BlobStore;
use anthill_contracts::ports::tool::ToolRun;
use anthill_models::Registry;
use futures::executor::block_on;

use super::SCRIPTED;
use crate::bundles;
use crate::config::ServeConfig;
use crate::services::files::inputs::Input;

/// The maximum number of cached bundles of journaled jobs.
const CACHED_MAX: usize = 64;

/// The parts of a node that decide which jobs it can run.
pub struct Equipment {
    models: Arc<Registry>,
    blobs: Arc<dyn BlobStore>,
    cached: Mutex<BTreeMap<Digest, Arc<Roles>>>,
}

impl Equipment {
    /// Describes a node with these providers. `blobs` has the bundles of journaled jobs.
    pub fn new(models: Arc<Registry>, blobs: Arc<dyn BlobStore>) -> Self {
        Self {
            models,
            blobs,
            cached: Mutex::default(),
        }
    }

    /// Returns the resources for the node's card.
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
        let (providers, scripts) = (self.models.providers_with_keys(), self.models.script_names());
        offers.extend(providers.iter().map(|name| format!("provider:{name}")));
        offers.extend(scripts.iter().map(|name| format!("script:{name}")));
        offers
    }

    /// Whether the node meets a need.
    pub(super) fn meets(&self, need: &str, offers: &Resources) -> bool {
        let has_price = |model: ModelName| {
            let provider = self.models.provider(&model);
            provider.is_ok_and(|provider| provider.price(&model).is_some())
        };
        is_offered(need, offers)
            || match need.split_once(':') {
                Some(("path" | "script", path)) => Path::new(path).exists(),
                Some(("program", name)) => bundles::has_program(name),
                Some(("price", model)) => model.parse().is_ok_and(has_price),
                _ => false,
            }
    }

    /// Returns the roles of a journaled job, unless its bundle cannot be read. Blocks on the store.
    pub(super) fn roles(&self, address: Digest) -> Option<Arc<Roles>> {
        let lock = || self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(roles) = lock().get(&address) {
            return Some(Arc::clone(roles));
        }
        let bundle = bundles::bundle_of(&block_on(self.blobs.blob(address)).ok()?).ok()?;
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
pub fn of_inputs(spec: &JobSpec) -> Resources {
    let table = spec
        .rows
        .iter()
        .filter(|rows| rows.table.is_none())
        .map(|rows| rows.path.as_path());
    let paths = spec.inputs.iter().map(|input| input.path.as_path()).chain(table);
    let needs = paths.filter_map(|path| match Input::of(path, &spec.tenant) {
        Input::Upload(..) => None,
        Input::Folder(name, _) => Some(format!("folder:{name}@{}", spec.tenant)),
        Input::Local => Some(of_path(path)),
    });
    needs.collect()
}

pub(super) fn of_path(path: &Path) -> String {
    format!("path:{}", path.display())
}

/// Returns the providers, scripts and programs that a job's roles use.
pub(super) fn of_roles(spec: &JobSpec, roles: &Roles) -> Resources {
    let configured = models(spec, roles).filter(|model| **model != ModelName::default());
    let models = configured.map(|model| match model.provider() {
        SCRIPTED => format!("script:{}", model.name()),
        provider => format!("provider:{provider}"),
    });
    models.chain(of_programs(roles.bundle())).collect()
}

/// Returns the prices that a job needs under a dollar limit.
pub(super) fn of_prices(spec: &JobSpec, roles: &Roles) -> Resources {
    let priced = models(spec, roles).filter(|_| spec.budget.usd.is_some());
    priced.map(|model| format!("price:{model}")).collect()
}

/// Returns the models that a node checks before it runs a job.
fn models<'a>(spec: &'a JobSpec, roles: &'a Roles) -> impl Iterator<Item = &'a ModelName> {
    let asking = planner::asking(spec, roles);
    let asks = spec.shape == Shape::Model || !asking.is_empty();
    let workers = spec.models(asking.into_iter().map(|role| &role.spec));
    let opinion = spec.review.model.iter().filter(|_| spec.review.opinion);
    workers.into_iter().chain(opinion).filter(move |_| asks)
}

/// Returns the installed programs that a bundle starts.
fn of_programs(bundle: &Bundle) -> Resources {
    let mut programs = Vec::new();
    for role in bundle.roles.values() {
        if let Run::Program(program) = &role.run {
            programs.push(program);
        }
        programs.extend(role.checks.iter().filter_map(|check| match check {
            CheckSpec::Program(program) => Some(program),
            CheckSpec::Native(_) | CheckSpec::Opinion(_) => None,
        }));
    }
    for tool in bundle.tools.values() {
        let runs = tool.probe.iter().map(|probe| &probe.run).chain([&tool.run]);
        programs.extend(runs.filter_map(ToolRun::program));
    }
    let names = programs.iter().filter_map(|program| program.argv.first());
    let installed = names.filter(|name| !bundle.files.contains_key(name.trim_start_matches("./")));
    // The program behind a package runner or a variable is known only when it starts.
    let installed =
        installed.filter(|name| !PACKAGE_RUNNERS.contains(&name.as_str()) && !name.contains("${"));
    installed.map(|name| format!("program:{name}")).collect()
}

#[cfg(test)]
mod tests;
