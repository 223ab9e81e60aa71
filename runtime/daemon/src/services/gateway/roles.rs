//! Roles that workers declare, each stored as a pushed bundle of the same name.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::bundle::{Bundle, RoleRunner, WorkerRun};
use anthill_contracts::ports::gateway::{DeclarationOutcome, RoleDeclaration, WorkerDirectory, WorkerRole};
use anthill_contracts::ports::services::{BundleControl, PortFuture};
use serde_json::json;

use super::GatewayInner;
use crate::bundles::archive::write_tar;

/// The `version` of a declared bundle, which distinguishes it from a hand-written one.
const DECLARED_VERSION: &str = "declared by a worker";

/// The prefix of a declared bundle's description. The rest lists the versions that workers last declared, oldest first.
const HISTORY_PREFIX: &str = "Runs in workers. Versions so far:";

const HISTORY_VERSIONS_MAX: usize = 10;

/// Stores a declared role. Redeclaring an earlier version changes nothing, so an old worker that restarts does not
/// cause a rollback.
pub(super) async fn declare(
    bundles: &dyn BundleControl,
    role: RoleDeclaration,
) -> Result<DeclarationOutcome, UserError> {
    let name = &role.name;
    let active = match bundles.show(name.clone()).await {
        Ok(bundle) if bundle.version != DECLARED_VERSION => {
            if bundle
                .role(name)
                .is_some_and(|role| matches!(role.run, RoleRunner::Worker(_)))
            {
                return Ok(DeclarationOutcome { is_in_use: false });
            }
            let message =
                format!("the tenant has another bundle named `{name}`: choose another name for the role");
            return Err(UserError::new(&codes::BUNDLE_INVALID, message));
        }
        Err(error) if error.code != &codes::BUNDLE_NOT_FOUND => return Err(error),
        found => found.map_or_default(|bundle| bundle.description),
    };
    let mut versions: Vec<&str> = active
        .strip_prefix(HISTORY_PREFIX)
        .unwrap_or_default()
        .split_whitespace()
        .collect();
    let later = role
        .version
        .as_deref()
        .filter(|version| versions.last() != Some(version));
    if later.is_some_and(|version| versions.contains(&version)) {
        return Ok(DeclarationOutcome { is_in_use: false });
    }
    versions.extend(later);
    let history = versions[versions.len().saturating_sub(HISTORY_VERSIONS_MAX)..].join(" ");
    let rows = bundles.list().await?;
    let row = bundles.push(build_archive(&role, &history)?).await?;
    // If the declared version is not in the active bundle's history but its bundle was pushed before, it was rolled
    // back and must not be promoted again.
    let is_new = later.is_none() || !rows.contains(&row);
    let row = match row
        .version
        .filter(|_| is_new && !row.is_in_use && !role.candidate)
    {
        Some(version) => bundles.promote(row.name, version.address).await?,
        None => row,
    };
    Ok(DeclarationOutcome {
        is_in_use: row.is_in_use,
    })
}

impl WorkerDirectory for GatewayInner {
    fn roles(&self, tenant: TenantId) -> PortFuture<'_, Vec<WorkerRole>> {
        /// Maximum gap between two polls of a connected worker.
        const BETWEEN_POLLS: Duration = Duration::from_millis(100);
        Box::pin(async move {
            let bundles = self.parts.bundles.active_bundles(&tenant).await?;
            let declared = bundles.iter().filter(|bundle| bundle.version == DECLARED_VERSION);
            let of = |bundle: &Bundle| {
                Some(WorkerRole {
                    name: bundle.name.clone(),
                    role: Arc::clone(bundle.role(&bundle.name)?),
                    is_connected: false,
                })
            };
            let mut roles: Vec<WorkerRole> = declared.filter_map(of).collect();
            for wait in [Duration::ZERO, BETWEEN_POLLS] {
                if roles.iter().all(|role| role.is_connected) {
                    break;
                }
                tokio::time::sleep(wait).await;
                let (groups, _) = self.workers().await;
                for role in &mut roles {
                    role.is_connected |= groups.iter().any(|group| {
                        group.tenant == tenant && group.role == role.name && group.polling + group.leased > 0
                    });
                }
            }
            Ok(roles)
        })
    }
}

fn build_archive(role: &RoleDeclaration, history: &str) -> Result<Vec<u8>, UserError> {
    let name = &role.name;
    let description = json!(format!("{HISTORY_PREFIX} {history}"));
    let worker = WorkerRun {
        version: role.version.clone(),
        seconds_max: role.seconds_max.unwrap_or(WorkerRun::default().seconds_max),
    };
    // JSON is valid YAML, and ensures that the description stays a string.
    let mut front = json!({
        "description": role.description.as_deref().unwrap_or("Runs in a worker."),
        "anthill": {
            "run": { "worker": worker },
            "output": role.output.as_deref().unwrap_or("text"),
            "models": role.model.as_slice(),
            "card": role.card,
        },
    });
    if role.card.is_none()
        && let Some(own) = front["anthill"].as_object_mut()
    {
        // Omit the `card` key, so that a role without a card has the same content address as in earlier
        // releases.
        own.remove("card");
    }
    let review = if role.check { "review = true\n" } else { "" };
    let files = [
        (
            "bundle.toml".to_owned(),
            format!("name = \"{name}\"\nversion = \"{DECLARED_VERSION}\"\ndescription = {description}\n"),
        ),
        (format!("roles/{name}.md"), format!("---\n{front}\n---\n")),
        (
            "plans/default.toml".to_owned(),
            format!("[[nodes]]\nid = \"work\"\nkind = \"agent\"\nrole = \"{name}\"\n{review}"),
        ),
    ];
    let files = files.map(|(path, text)| (path, text.into_bytes()));
    write_tar(&files.into()).map_err(|error| UserError::new(&codes::DEFECT, error))
}
