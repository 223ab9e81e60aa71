//! Form actions. Each one is a request to the API.

use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::CallView;
use anthill_text::humanize::count_with_noun;
use anthill_text::long_integer::quote_long_integers;
use axum::body::Body;
use axum::http::Method;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use crate::api::Api;
use crate::site::{FormFields, invalid_request, url_with_query};

/// Maximum number of jobs in one bulk action.
pub(crate) const BULK_JOBS_MAX: usize = 1000;

/// Maximum number of concurrent requests of a bulk action.
const BULK_CONCURRENCY: usize = 4;

/// Performs the action at `path` and returns the notice to show, or `None` if there is no such action.
pub(crate) async fn perform(
    api: &Api,
    path: &[&str],
    form: &FormFields,
) -> Result<Option<String>, UserError> {
    let because = form.get("because");
    let scope = form.get("scope");
    let own = path.join("/");
    let (path, body, notice) = match path {
        ["approvals", _, "approve"] if form.0.contains_key("arguments") => {
            let arguments = parse_object(form.get("arguments"), "arguments")?;
            (
                own,
                json!({ "arguments": arguments }),
                "Approved with your changes.",
            )
        }
        ["approvals", _, "approve"] => (own, json!({}), "Approved."),
        ["approvals", _, "deny"] => (own, json!({ "because": because }), "Denied."),
        ["effects", _, "resolve"] => {
            let result =
                Some(form.get("result")).filter(|result| !result.is_empty() && form.get("finding") == "done");
            (
                own,
                json!({ "finding": form.get("finding"), "result": result, "because": because }),
                "Resolved.",
            )
        }
        ["jobs", _, "tasks", _, "answer"] => (
            own,
            json!({ "text": form.get("text").replace("\r\n", "\n") }),
            "Answered.",
        ),
        ["conversations", key, verb] => return conversation_action(api, key, verb, form).await,
        ["jobs", _, "verdict"] => return record_verdict(api, &own, form).await.map(Some),
        ["jobs", job_id, "redo"] => return redo(api, job_id, form).await.map(Some),
        ["jobs", _, "resume"] if form.0.contains_key("limit") => (
            own,
            budget_request(form),
            "The limit was changed, and the job resumed.",
        ),
        ["jobs", _, "resume"] => (own, json!({}), "The job was resumed."),
        ["jobs", verb @ ("cancel" | "resume")] => return bulk(api, verb, form.get("jobs")).await.map(Some),
        ["bundles", _, "rollout", "advance"] => (own, json!({}), "The rollout advanced."),
        ["bundles", _, "rollout", "abort"] => {
            (own, json!({ "because": because }), "The rollout was aborted.")
        }
        ["knowledge", signal, "revoke"] => (
            "knowledge/revocations".to_owned(),
            json!({ "what": { "signal": signal } }),
            "Revoked.",
        ),
        ["tree", "crash"] => (own, json!({ "actor": form.get("actor") }), "Crashed."),
        ["fleet", "pause" | "draft"] => (
            "holds".to_owned(),
            json!({ "scope": scope, "because": because }),
            "The hold is in effect.",
        ),
        ["fleet", "kill"] => (
            "holds".to_owned(),
            json!({ "scope": scope, "because": because, "cuts_off": true }),
            "The work was killed and is on hold.",
        ),
        ["fleet", "degrade"] => {
            let level = form
                .get("level")
                .parse::<u8>()
                .map_err(|_| invalid_request("invalid level: expected 0 to 4"))?;
            (
                "levels".to_owned(),
                json!({ "scope": scope, "level": level, "because": because }),
                "The level is set.",
            )
        }
        ["fleet", "lift"] => return lift_hold(api, scope).await.map(Some),
        _ => return Ok(None),
    };
    post_change(api, &path, &body, notice).await.map(Some)
}

async fn redo(api: &Api, job_id: &str, form: &FormFields) -> Result<String, UserError> {
    let body = json!({ "invalid": { "task_id": form.get("task_id"), "because": form.get("because") } });
    post_change(
        api,
        &format!("jobs/{job_id}/resume"),
        &body,
        "The task runs again.",
    )
    .await
}

/// Starts a draft fork, and returns the path of its page.
pub(crate) async fn fork(api: &Api, job_id: &str, form: &FormFields) -> Result<String, UserError> {
    let fields = ["at", "model", "bundle"].map(|name| (name, form.get(name).trim()));
    let body = fields.into_iter().filter(|(_, text)| !text.is_empty()).collect();
    let response = api.post(&format!("jobs/{job_id}/fork"), &body).await?;
    Ok(format!(
        "jobs/{}",
        response["job_id"].as_str().unwrap_or_default()
    ))
}

/// Sends a message to a conversation, stops its turn, or deletes it.
async fn conversation_action(
    api: &Api,
    key: &str,
    verb: &str,
    form: &FormFields,
) -> Result<Option<String>, UserError> {
    let path = format!("conversations/{key}");
    let (body, notice) = match verb {
        "messages" => (
            json!({ "text": form.get("text").replace("\r\n", "\n"), "if_busy": form.get("if_busy") }),
            "Sent.",
        ),
        "stop" => (json!({}), "The turn is being cancelled."),
        "delete" => {
            api.send(api.request(Method::DELETE, &path), Body::empty())
                .await?;
            return Ok(Some("The conversation was deleted.".to_owned()));
        }
        _ => return Ok(None),
    };
    post_change(api, &format!("{path}/{verb}"), &body, notice)
        .await
        .map(Some)
}

/// Records a verdict, and returns its notice.
async fn record_verdict(api: &Api, path: &str, form: &FormFields) -> Result<String, UserError> {
    let fields =
        ["task_id", "rating", "comment", "answer"].map(|name| (name, form.get(name).replace("\r\n", "\n")));
    let body = fields
        .into_iter()
        .filter(|(_, text)| !text.trim().is_empty())
        .collect();
    let response = api.post(path, &body).await?;
    let lesson = match response["lessons"][0]["revoked"].as_bool() {
        Some(true) => " Its lesson was revoked or quarantined, and remains unused.",
        Some(false) => " Its lesson is stored.",
        None => "",
    };
    let withdrawn = if response["withdrawn"][0].is_string() {
        " The earlier verdict's correction is withdrawn."
    } else {
        ""
    };
    Ok(match response["changed"].as_u64().unwrap_or_default() {
        0 => format!("No verdict has changed.{lesson}"),
        tasks => format!(
            "The verdict was recorded for {}.{lesson}{withdrawn}",
            count_with_noun(tasks, "task")
        ),
    })
}

/// Returns the request body that sets the budget limit entered in a form.
fn budget_request(form: &FormFields) -> Value {
    // A time limit is a string, such as `10m`.
    let limit = form
        .get("limit")
        .parse()
        .map_or_else(|_| json!(form.get("limit")), Value::Number);
    json!({ "budget": { form.get("dimension"): limit } })
}

/// Posts a change. Returns `notice`, extended with any warning or approval status from the response.
async fn post_change(api: &Api, path: &str, body: &Value, notice: &str) -> Result<String, UserError> {
    let response = api.post(path, body).await?;
    if body.get("arguments").is_some()
        && let Some(notice) = policy_notice(api, &response).await
    {
        return Ok(notice);
    }
    let more = match response["warning"].as_str() {
        Some(warning) => format!(" Warning: {warning}"),
        None if response["state"] == "waiting" => " The call still waits for approval.".to_owned(),
        None => String::new(),
    };
    Ok(format!("{notice}{more}"))
}

/// After a call was edited and approved, waits up to 5 s for the policy to check the new arguments, which happens when
/// the job resumes. Returns a notice if the call was denied or is still undecided.
async fn policy_notice(api: &Api, approved: &Value) -> Option<String> {
    for _ in 0..50 {
        let path = format!("effects/{}", approved["call_id"].as_str()?);
        let Ok(call): Result<CallView, _> = api.get(&path, &[]).await else {
            return Some("Approved. Open the job to see whether the policy allows your changes.".to_owned());
        };
        match call.row.state {
            CallState::Allowed => tokio::time::sleep(Duration::from_millis(100)).await,
            CallState::Denied => {
                return Some(format!(
                    "The policy denied the edited call, so it was not sent: {}",
                    call.row.detail
                ));
            }
            _ => return None,
        }
    }
    Some("Approved, but not sent yet. The policy checks your changes when the job resumes.".to_owned())
}

/// Parses a JSON object that a person has typed.
pub(crate) fn parse_object(text: &str, what: &str) -> Result<Value, UserError> {
    let parsed = serde_json::from_str(&quote_long_integers(text)).map(Value::Object);
    parsed.map_err(|error| invalid_request(format!("invalid {what}: expected a JSON object ({error})")))
}

/// Cancels or resumes exactly the jobs that the confirmation page listed, and reports how many succeeded.
async fn bulk(api: &Api, verb: &str, jobs: &str) -> Result<String, UserError> {
    let jobs: Result<Vec<JobId>, _> = jobs.split_whitespace().map(str::parse).collect();
    let jobs = jobs.ok().filter(|jobs| (1..=BULK_JOBS_MAX).contains(&jobs.len()));
    let jobs = jobs
        .ok_or_else(|| invalid_request(format!("invalid list of jobs: expected 1 to {BULK_JOBS_MAX} ids")))?;
    let total = jobs.len() as u64;
    let changes = stream::iter(jobs)
        .map(|job_id| async move { api.post(&format!("jobs/{job_id}/{verb}"), &json!({})).await });
    let failures: Vec<UserError> = changes
        .buffered(BULK_CONCURRENCY)
        .filter_map(|outcome| async { outcome.err() })
        .collect()
        .await;
    let done = if verb == "cancel" { "Cancelled" } else { "Resumed" };
    let failed = failures.len() as u64;
    match failures.into_iter().next() {
        None => Ok(format!("{done} {}.", count_with_noun(total, "job"))),
        Some(problem) if failed == total => Err(problem),
        Some(problem) => Ok(format!(
            "{done} {} of {}. The first failure: {}",
            total - failed,
            count_with_noun(total, "job"),
            problem.message
        )),
    }
}

async fn lift_hold(api: &Api, scope: &str) -> Result<String, UserError> {
    let request = api.request(Method::DELETE, &url_with_query("holds", &[("scope", scope)]));
    api.send(request, Body::empty()).await?;
    Ok("The hold was lifted.".to_owned())
}
