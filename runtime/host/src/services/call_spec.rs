//! The job spec of a plain call to the model endpoint.

use std::sync::LazyLock;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::conversations::check_label;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use serde_json::json;

/// The settings shared by all such jobs.
pub static CALL_SPEC: LazyLock<JobSpec> = LazyLock::new(|| {
    let spec =
        json!({ "name": "model-call", "goal": "", "bundle": CALL_BUNDLE, "knowledge": { "use": false } });
    serde_json::from_value(spec).expect("it is a valid job")
});

/// Whether a job is a plain call to the model endpoint. The whole spec is compared, because any job may name the same
/// bundle, and a job that differs in another setting could run agents.
pub fn is_call(spec: &JobSpec) -> bool {
    if spec.bundle != CALL_SPEC.bundle {
        return false;
    }
    let mut plain = JobSpec {
        goal: spec.goal.clone(),
        model: spec.model.clone(),
        tenant: spec.tenant.clone(),
        trace: spec.trace,
        user: spec.user.clone(),
        labels: spec.labels.clone(),
        ..CALL_SPEC.clone()
    };
    plain.work.answer_tokens_max = spec.work.answer_tokens_max;
    *spec == plain
}

/// The prefix of the job labels that store an end user's other names, if a request names the user in several ways.
pub const USER_ALIAS: &str = "user-alias";

/// Returns the name under which a call's end user is stored. A name that is invalid for a job, for example because it
/// is too long, is hashed.
pub fn stored_user_name(user: &str) -> String {
    match check_label("user", user) {
        Ok(()) => user.to_owned(),
        Err(_) => Digest::of(user.as_bytes()).to_string(),
    }
}
