//! Idempotency keys of job submissions, which let a caller retry after losing the response.
//!
//! The key and the job id are stored before the job is. Whatever fails in between, a retry either finds the job or submits
//! it under the same id. A key whose job does not exist may be reused with a different request, so a rejected request can be
//! corrected and sent again.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::idempotency::check_key;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::canonical_json;
use anthill_contracts::{codes, stored};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Number of records in one read.
const PAGE_ROWS: usize = 1000;

/// The stored mapping from idempotency keys to jobs.
pub(super) struct IdempotencyKeys(Arc<dyn ControlStore>);

/// The submission that a key refers to. New fields must be appended and have a default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdempotencyRecord {
    /// The hash of the job as the caller submitted it.
    pub(super) asked: Digest,
    pub(super) job_id: JobId,
    /// Whether the hash comes from [`request_hash`]. Older versions hashed their own encoding of the job.
    #[serde(default)]
    pub(super) is_stable: bool,
}

/// A key's row in the control store, with the version at which it was read.
pub(super) struct IdempotencyEntry {
    name: String,
    version: u64,
    /// `None` if the key is unused.
    pub(super) record: Option<IdempotencyRecord>,
}

impl IdempotencyKeys {
    pub(super) const fn new(control: Arc<dyn ControlStore>) -> Self {
        Self(control)
    }

    /// Reads the entry for a name from [`scoped_key`].
    pub(super) async fn find(&self, name: String) -> Result<IdempotencyEntry, UserError> {
        let row = self.0.get(ControlSpace::Submissions, name.clone()).await?;
        let Some(row) = row else {
            return Ok(IdempotencyEntry {
                name,
                version: 0,
                record: None,
            });
        };
        let submitted = stored::decode("the record of a submission", &row.value)?;
        Ok(IdempotencyEntry {
            name,
            version: row.version,
            record: Some(submitted),
        })
    }

    /// Records a submission that is about to be made, and returns once that is durable.
    pub(super) async fn record(
        &self,
        entry: IdempotencyEntry,
        record: IdempotencyRecord,
    ) -> Result<(), UserError> {
        let value = rmp_serde::to_vec(&record).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let row = ControlRow {
            name: entry.name,
            version: entry.version,
            value,
        };
        if self.0.swap(ControlSpace::Submissions, row).await? {
            return Ok(());
        }
        let message = "another process is submitting a job with this idempotency key";
        Err(UserError::new(&codes::OWNER_CHANGED, message))
    }

    /// Deletes the records whose job ID is older than `before` and whose job does not exist. Newer records are kept, because
    /// their submission may still be in flight.
    pub(super) async fn prune(&self, store: &dyn Store, before: Timestamp) -> Result<(), UserError> {
        let later = JobId::new(before.0, 0);
        let mut seen = String::new();
        loop {
            let listing = self.0.list(ControlSpace::Submissions, seen.clone(), PAGE_ROWS);
            let rows = listing.await?;
            let Some(last) = rows.last() else { return Ok(()) };
            seen.clone_from(&last.name);
            for ControlRow { name, version, value } in rows {
                let submitted = rmp_serde::from_slice::<IdempotencyRecord>(&value);
                let old = submitted.ok().filter(|submitted| submitted.job_id < later);
                if let Some(IdempotencyRecord { job_id, .. }) = old
                    && matches!(store.job(job_id).await, Ok(None))
                {
                    self.0.remove(ControlSpace::Submissions, name, version).await?;
                }
            }
        }
    }
}

/// Returns the name under which a caller's key is stored. Each tenant has its own namespace, and callers with access to
/// all tenants share another.
pub(super) fn scoped_key(caller: &Caller, key: &str) -> Result<String, UserError> {
    check_key(key)?;
    let tenant = caller.tenant.as_ref().map_or("", TenantId::as_str);
    Ok(format!("{tenant}/{key}"))
}

/// Hashes a job as the caller submitted it.
pub(super) fn request_hash(spec: &JobSpec) -> Result<Digest, UserError> {
    let invalid = |error| UserError::new(&codes::SPEC_VALUE, error);
    // Stay compatible with releases that did not distinguish an omitted limit from its default.
    let written = |mut spec: JobSpec| {
        spec.trace = None;
        spec.work.resolve_defaults(false);
        spec.work.default_answer_limit = false;
        serde_json::to_value(spec).map_err(invalid)
    };
    let mut asked = written(spec.clone())?;
    drop_defaults(&mut asked, &written(default_spec().map_err(invalid)?)?);
    Ok(Digest::of(canonical_json(&asked).as_bytes()))
}

fn default_spec() -> serde_json::Result<JobSpec> {
    serde_json::from_value(json!({ "name": "", "goal": "" }))
}

/// Removes the fields that equal their default, so that adding a field does not change existing hashes. A field without a
/// known default is removed if it is empty.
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

/// Whether a request matches a job that an older version of anthill recorded under the hash `known`. That hash depends on
/// which fields the older version had. So if the hashes differ, this compares the fields that admission leaves unchanged.
pub(super) fn matches_legacy_record(asked: &JobSpec, known: Digest, job: &JobSpec) -> bool {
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
