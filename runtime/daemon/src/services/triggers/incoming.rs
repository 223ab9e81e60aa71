//! Incoming webhooks: `POST /hooks/NAME` starts a trigger's job, once for each delivery.
//!
//! The body is untrusted. It becomes an input document of the job, or fenced data in a message to a conversation.

use std::sync::Arc;
use std::time::Duration;

use anthill_api::{FrontHandler, InProcessApi, problem_response};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::spec::InputSpec;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::conversations::NewMessage;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::WorkScope;
use anthill_contracts::ports::services::ServiceProvider;
use anthill_contracts::secret::Vault;
use anthill_text::long_integer::quote_long_integers;
use axum::Json;
use axum::body::{self, Body, Bytes, HttpBody as _};
use axum::extract::Request;
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tracing::warn;

use super::job;
use crate::config::{LiveConfig, SignatureForm, TriggerConfig};
use crate::metrics;
use crate::services::signing::WebhookSecrets;

/// Maximum size of a body, unless its trigger sets another.
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// The time within which a body must arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The handler of `/hooks/`.
pub(crate) struct IncomingWebhooks {
    pub(crate) services: Arc<dyn ServiceProvider>,
    pub(crate) serve: LiveConfig,
    pub(crate) vault: Arc<dyn Vault>,
    pub(crate) clock: Arc<dyn Clock>,
}

/// The fields by which GitHub's events are filtered.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct GithubEvent {
    action: Value,
    sender: Value,
}

impl FrontHandler for IncomingWebhooks {
    fn handles(&self, request: &Request) -> bool {
        request.method() == Method::POST && self.trigger_name(request.uri().path()).is_some()
    }

    fn respond(self: Arc<Self>, request: Request, _: InProcessApi) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            match self.receive(request).await {
                Ok(body) => Json(body).into_response(),
                Err(problem) => problem_response(problem),
            }
        })
    }
}

impl IncomingWebhooks {
    /// Returns the trigger name in a URL path, with or without the base path.
    fn trigger_name<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (base, name) = path.rsplit_once("/hooks/")?;
        let is_base = || {
            self.serve
                .now()
                .url_or(None)
                .is_some_and(|url| anthill_console::base_path(&url) == base)
        };
        (base.is_empty() || is_base()).then_some(name)
    }

    async fn receive(&self, request: Request) -> Result<Value, UserError> {
        let (head, body) = request.into_parts();
        let serve = self.serve.now();
        let name = self.trigger_name(head.uri.path()).unwrap_or_default();
        // An unknown name gets the same response as an invalid signature.
        let trigger = serve
            .triggers
            .get(name)
            .filter(|trigger| trigger.cron.is_none())
            .ok_or_else(authentication_error)?;
        let form = trigger.form.unwrap_or_default();
        let body = read_body(body, trigger.body_bytes_max.unwrap_or(BODY_BYTES_MAX)).await?;
        let secrets = WebhookSecrets::read(&self.vault, &trigger.secrets, form)
            .await
            .map_err(|problem| unavailable(name, &problem))?;
        let delivery = secrets
            .verify(form, &head.headers, &body, self.clock.now())
            .ok_or_else(authentication_error)?;
        let (event, payload) = parse_event(form, &head.headers, &body);
        let is_ping = form == SignatureForm::Github && event == "ping";
        let about: GithubEvent = (form == SignatureForm::Github)
            .then(|| serde_json::from_slice(&payload).ok())
            .flatten()
            .unwrap_or_default();
        let [action, sender] =
            [&about.action, &about.sender["login"]].map(|field| field.as_str().unwrap_or_default());
        if is_ping || !trigger.matches_event(&event, action, sender) {
            metrics::record_trigger("skipped");
            return Ok(json!({ "job_id": null }));
        }
        self.check_hold(name, trigger)
            .await
            .map_err(|problem| unavailable(name, &problem.message))?;
        if let Some(key) = trigger.conversation_key(|pointer| label_at(&payload, pointer)) {
            let key = key.map_err(|problem| UserError::new(&codes::REQUEST_INVALID, problem))?;
            let body = format!("{event}\n{}", String::from_utf8_lossy(&payload));
            let sending = self.send_message(name, trigger, delivery, key.clone(), body.trim());
            return Ok(json!({ "job_id": null, "conversation": sending.await?.then_some(key) }));
        }
        let archive =
            build_archive(&event, &payload).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        // Hide the error's details, because the sender is not an operator and they may name local files.
        self.start_job(name, trigger, delivery, archive)
            .await
            .map(|job_id| json!({ "job_id": job_id }))
            .map_err(|problem| {
                if problem.code == &codes::INPUT_EMPTY {
                    // Report a client error, because the sender would retry a 503 for days.
                    UserError::new(
                        &codes::REQUEST_INVALID,
                        "the body has no text for the trigger's job",
                    )
                } else {
                    unavailable(name, &problem.message)
                }
            })
    }

    /// Fails while the triggers are held, so that the sender retries.
    async fn check_hold(&self, name: &str, trigger: &TriggerConfig) -> Result<(), UserError> {
        let caller = Caller {
            tenant: Some(job::load(&trigger.job).await?.tenant),
            ..job::caller(name)
        };
        let holds = self.services.enter(&caller)?.holds.list().await?;
        if holds.iter().any(|hold| hold.scope == WorkScope::Triggers) {
            return Err(UserError::new(
                &codes::SERVER_BUSY,
                "triggers are held: run `anthill resume triggers`",
            ));
        }
        Ok(())
    }

    async fn send_message(
        &self,
        name: &str,
        trigger: &TriggerConfig,
        delivery: &str,
        key: String,
        event: &str,
    ) -> Result<bool, UserError> {
        let failed = |problem: UserError| unavailable(name, &problem.message);
        let (mut message, sender) = job::message(trigger, name, delivery).await.map_err(failed)?;
        message.text.extend([
            "\n\nThe event, as data:\n",
            &anthill_actors::prompts::fenced(event),
        ]);
        if message.text.len() > NewMessage::TEXT_BYTES_MAX {
            return Err(UserError::new(
                &codes::FILE_TOO_LARGE,
                "the body exceeds the 64 KiB of a conversation's message",
            ));
        }
        job::send(&*self.services.conversations(&sender)?, name, key, message)
            .await
            .map_err(failed)
    }

    async fn start_job(
        &self,
        name: &str,
        trigger: &TriggerConfig,
        delivery: &str,
        archive: Vec<u8>,
    ) -> Result<Option<JobId>, UserError> {
        let mut spec = job::load(&trigger.job).await?;
        let caller = job::caller(name);
        let uploads = self
            .services
            .enter(&Caller {
                tenant: Some(spec.tenant.clone()),
                ..caller.clone()
            })?
            .uploads;
        let upload = uploads.take(stream::iter([Ok(archive)]).boxed()).await?;
        spec.inputs.push(InputSpec {
            path: upload.path.into(),
            include: Vec::new(),
            exclude: Vec::new(),
        });
        job::submit(&*self.services.enter(&caller)?.control, spec, name, delivery).await
    }
}

async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, UserError> {
    let too_large = || {
        UserError::new(
            &codes::FILE_TOO_LARGE,
            format!(
                "the body exceeds the limit of {bytes_max} bytes, which is the trigger's `body_bytes_max`"
            ),
        )
    };
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    let reading = tokio::time::timeout(BODY_TIMEOUT, body::to_bytes(body, bytes_max)).await;
    reading
        .map_err(|_| UserError::new(&codes::REQUEST_INVALID, "the body did not arrive in time"))?
        .map_err(|_| too_large())
}

/// Returns the string or number at a JSON pointer.
fn label_at(payload: &[u8], pointer: &str) -> Option<String> {
    let json = quote_long_integers(str::from_utf8(payload).ok()?);
    match serde_json::from_str::<Value>(&json).ok()?.pointer(pointer)? {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Returns the event's type and its payload. GitHub's body is either JSON or, by default, a form with a `payload` field.
fn parse_event(form: SignatureForm, headers: &HeaderMap, body: &[u8]) -> (String, Vec<u8>) {
    if form == SignatureForm::Standard {
        let json: Value = serde_json::from_slice(body).unwrap_or_default();
        return (
            json["type"].as_str().unwrap_or_default().to_owned(),
            body.to_vec(),
        );
    }
    let event = headers
        .get("x-github-event")
        .and_then(|event| event.to_str().ok())
        .unwrap_or_default();
    let decoded = body.strip_prefix(b"payload=").map(|encoded| {
        let spaced: Vec<u8> = encoded
            .iter()
            .map(|byte| if *byte == b'+' { b' ' } else { *byte })
            .collect();
        percent_encoding::percent_decode(&spaced).collect()
    });
    (event.to_owned(), decoded.unwrap_or_else(|| body.to_vec()))
}

/// Returns an archive with the payload as its only file, named after the event.
fn build_archive(event: &str, payload: &[u8]) -> std::io::Result<Vec<u8>> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_name = event.len() <= 64
        && event.starts_with(|first: char| first.is_ascii_alphabetic())
        && event.bytes().all(is_plain);
    let extension = if serde_json::from_slice::<serde::de::IgnoredAny>(payload).is_ok() {
        "json"
    } else {
        "txt"
    };
    anthill_console::archive([(
        format!("{}.{extension}", if is_name { event } else { "payload" }).as_str(),
        payload,
    )])
}

fn authentication_error() -> UserError {
    metrics::record_trigger("rejected");
    let message = "unknown trigger, or invalid signature: check the URL, the secret, the signature's form and the sender's clock";
    UserError::new(&codes::CALLER_UNKNOWN, message)
}

fn unavailable(name: &str, problem: &str) -> UserError {
    warn!(
        trigger = name,
        problem, "cannot start the job of an incoming webhook"
    );
    UserError::new(
        &codes::SERVER_BUSY,
        "the trigger's job cannot be started now; the daemon's log has the reason",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_keeps_the_digits_of_a_long_integer() {
        let label = label_at(br#"{"id": 89014103211118510720}"#, "/id");
        assert_eq!(label.as_deref(), Some("89014103211118510720"));
    }
}
