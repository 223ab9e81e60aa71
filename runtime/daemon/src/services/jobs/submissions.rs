//! Which job was submitted under which key, so that a caller who has not heard the answer can ask again.
//!
//! Key and id are on record before the job is. So whatever breaks in between, asking again finds the one job, or submits it
//! under the same id. A key of which no job has come binds nothing: a request that was refused can be mended and sent again.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::answers::check_key;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::canonical_json;
use anthill_contracts::{codes, stored};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Records that are looked through at once.
const PAGE_ROWS: usize = 1000;

/// The record of submissions.
pub(super) struct Submissions(Arc<dyn ControlStore>);

/// What was submitted. Fields are only ever added at the end, with a default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Submitted {
    /// The hash of the job as it was asked for.
    pub(super) asked: Digest,
    /// Its id.
    pub(super) job_id: JobId,
    /// Whether the hash is that of [`hash_of`]. Older versions have hashed their own encoding of the job.
    #[serde(default)]
    pub(super) is_stable: bool,
}

/// The place of a key on record.
pub(super) struct Place {
    name: String,
    version: u64,
    /// What stands there.
    pub(super) submitted: Option<Submitted>,
}

impl Submissions {
    /// Over the store of a daemon's small facts.
    pub(super) const fn new(control: Arc<dyn ControlStore>) -> Self {
        Self(control)
    }

    /// The place of a name that [`name_of`] has made.
    pub(super) async fn find(&self, name: String) -> Result<Place, UserError> {
        let row = self.0.get(ControlSpace::Submissions, name.clone()).await?;
        let Some(row) = row else {
            return Ok(Place {
                name,
                version: 0,
                submitted: None,
            });
        };
        let submitted = stored::decode("the record of a submission", &row.value)?;
        Ok(Place {
            name,
            version: row.version,
            submitted: Some(submitted),
        })
    }

    /// Writes down what is about to be submitted; answers when that is durable.
    pub(super) async fn record(&self, place: Place, submitted: Submitted) -> Result<(), UserError> {
        let value = rmp_serde::to_vec(&submitted).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let row = ControlRow {
            name: place.name,
            version: place.version,
            value,
        };
        if self.0.swap(ControlSpace::Submissions, row).await? {
            return Ok(());
        }
        let message = "another process is submitting a job with this idempotency key";
        Err(UserError::new(&codes::OWNER_CHANGED, message))
    }

    /// Forgets the submissions of jobs that were made before this moment and are gone. A later one may be on its way.
    pub(super) async fn forget(&self, store: &dyn Store, before: Timestamp) -> Result<(), UserError> {
        let later = JobId::new(before.0, 0);
        let mut seen = String::new();
        loop {
            let listing = self.0.list(ControlSpace::Submissions, seen.clone(), PAGE_ROWS);
            let rows = listing.await?;
            let Some(last) = rows.last() else { return Ok(()) };
            seen.clone_from(&last.name);
            for ControlRow { name, version, value } in rows {
                let submitted = rmp_serde::from_slice::<Submitted>(&value);
                let old = submitted.ok().filter(|submitted| submitted.job_id < later);
                if let Some(Submitted { job_id, .. }) = old
                    && matches!(store.job(job_id).await, Ok(None))
                {
                    self.0.remove(ControlSpace::Submissions, name, version).await?;
                }
            }
        }
    }
}

/// Under which name the key of a caller is on record: tenants have keys of their own, and so have callers of all tenants.
pub(super) fn name_of(caller: &Caller, key: &str) -> Result<String, UserError> {
    check_key(key)?;
    let tenant = caller.tenant.as_ref().map_or("", TenantId::as_str);
    Ok(format!("{tenant}/{key}"))
}

/// The hash of a job as it was asked for.
pub(super) fn hash_of(spec: &JobSpec) -> Result<Digest, UserError> {
    let invalid = |error| UserError::new(&codes::SPEC_VALUE, error);
    // Releases did not tell an omitted limit from its default.
    let written = |mut spec: JobSpec| {
        spec.trace = None;
        spec.work.settle_steps(false);
        spec.work.default_answer_limit = false;
        serde_json::to_value(spec).map_err(invalid)
    };
    let mut asked = written(spec.clone())?;
    drop_defaults(&mut asked, &written(defaults().map_err(invalid)?)?);
    Ok(Digest::of(canonical_json(&asked).as_bytes()))
}

fn defaults() -> serde_json::Result<JobSpec> {
    serde_json::from_value(json!({ "name": "", "goal": "" }))
}

/// Removes the fields that have their default, or are empty where no default is known, so that a new field changes no hash.
fn drop_defaults(value: &mut Value, default: &Value) {
    match value {
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| drop_defaults(item, &Value::Null)),
        Value::Object(fields) => fields.retain(|name, field| {
            let is_empty = [
                json!(null),
                json!(false),
                json!(0),
                json!(""),
                json!([]),
                json!({}),
            ]
            .contains(field);
            if default.get(name).map_or(is_empty, |default| default == field) {
                return false;
            }
            if ["params", "output", "given", "items"].contains(&name.as_str()) {
                return true;
            }
            drop_defaults(field, &default[name]);
            *field != json!({})
        }),
        _ => {}
    }
}

/// Whether a request asks for a job that an older version has recorded under the hash `known`. That hash depended on the fields
/// of that version, so the job itself is compared too, as far as admission leaves it as it was asked for.
pub(super) fn is_request_of(asked: &JobSpec, known: Digest, job: &JobSpec) -> bool {
    let untraced = JobSpec {
        trace: None,
        ..asked.clone()
    };
    if rmp_serde::to_vec(&untraced).is_ok_and(|bytes| Digest::of(&bytes) == known) {
        return true;
    }
    let identity = |spec: &JobSpec| {
        let inputs: Vec<_> = spec
            .inputs
            .iter()
            .map(|input| input.path.file_name().map(ToOwned::to_owned))
            .collect();
        let modes = (spec.draft, spec.workspace.is_some(), spec.budget);
        (
            spec.name.clone(),
            spec.goal.clone(),
            spec.tenant.clone(),
            spec.model.clone(),
            inputs,
            modes,
        )
    };
    let has_bundle = match &asked.bundle {
        Some(BundleRef::Folder(path)) => job
            .bundle
            .as_ref()
            .and_then(BundleRef::name)
            .is_some_and(|name| path.ends_with(name)),
        _ => true,
    };
    let params = job.all_params();
    let has_plan = |plan: &Plan| {
        plan.iter().all(|node| {
            let known = job.plan.as_ref().and_then(|plan| plan.node(&node.id));
            known.is_some_and(|known| known == node || node.needs.is_some() || node.debate.is_some())
        })
    };
    identity(asked) == identity(job)
        && has_bundle
        && asked.params == job.params
        && asked
            .output
            .iter()
            .all(|(name, value)| params.get(name) == Some(value))
        && asked.plan.as_ref().is_none_or(has_plan)
}

#[cfg(test)]
mod tests;
