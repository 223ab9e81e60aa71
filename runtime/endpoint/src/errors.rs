//! Error responses in the format that each protocol's clients expect. Each is also an HTTP problem details document.

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::model::{ModelApi, ModelReply, RawReply, StopReason};
use anthill_contracts::ports::program::EndpointResponse;

use crate::json::{Object, object};
use crate::output::event;

/// The error of a failed model call.
pub struct CallError {
    error: UserError,
    status: u16,
    /// The `error` object, if a provider or a recorded rejection supplied one.
    object: Object,
}

impl From<UserError> for CallError {
    fn from(error: UserError) -> Self {
        let is = |others: &[&Code]| others.contains(&error.code);
        let status = match error.code.exit {
            _ if is(&[&codes::BUDGET_SPENT]) => 402,
            _ if is(&[&codes::CALLER_REFUSED]) => 403,
            _ if is(&[&codes::LEASE_ENDED, &codes::SUBMISSION_DIFFERS]) => 409,
            _ if is(&[&codes::FILE_TOO_LARGE]) => 413,
            _ if is(&[&codes::TENANT_LIMIT]) => 429,
            // Report 502, because the client cannot fix the daemon's own key or account.
            _ if is(&[&codes::KEY_MISSING, &codes::KEY_REFUSED, &codes::ACCOUNT_REFUSED]) => 502,
            _ if is(&[&codes::MODEL_UNAVAILABLE, &codes::MODEL_MALFORMED]) => 502,
            2 | 5 | 6 => 400,
            _ => 503,
        };
        Self {
            error,
            status,
            object: Object::default(),
        }
    }
}

/// Builds the reply that tells the client that its request was rejected. `object` holds the fields that are
/// already known for the response's `error` object.
pub fn rejection_reply(error: &UserError, status: u16, object: &Object) -> ModelReply {
    let mut reply = ModelReply {
        text: error.message.clone(),
        stop: StopReason::Failed,
        raw: Some(Box::new(RawReply {
            body: object.to_string(),
            refusal: Some((status, error.code.id.to_owned())),
            ..RawReply::default()
        })),
        ..ModelReply::default()
    };
    // A rejection counts as a step, so that a program that keeps repeating the request reaches its limit.
    reply.cost.steps = 1;
    reply
}

impl CallError {
    /// Returns the error of a recorded reply, if that reply is a rejection.
    pub(crate) fn from_rejection(raw: &RawReply, message: &str) -> Option<Self> {
        let (status, code) = raw.refusal.as_ref()?;
        Some(Self {
            error: UserError::new(codes::find(code).unwrap_or(&codes::MODEL_REFUSED), message),
            status: *status,
            object: Object::parse(&raw.body),
        })
    }

    fn error_object(&self, api: ModelApi) -> Object {
        let code = match self.error.code {
            code if code == &codes::PROMPT_TOO_LONG => "context_length_exceeded",
            code if code == &codes::MODEL_FILTERED => "content_filter",
            code if code == &codes::MODEL_MISSING => "model_not_found",
            code => code.id,
        };
        let kind = match self.status {
            _ if !is_anthropic(api) => "anthill_error",
            402 => "billing_error",
            403 => "permission_error",
            429 => "rate_limit_error",
            500.. => "api_error",
            _ => "invalid_request_error",
        };
        let message = self
            .error
            .to_string()
            .replace(self.error.code.remedy, self.remedy());
        object! { "message" => message, "type" => kind, "code" => code, "param" => () }
            .with_overrides(&self.object)
    }

    /// Returns the remedy for the error code. Advice to resume a job after a provider error is replaced, because a
    /// client has no job to resume.
    fn remedy(&self) -> &'static str {
        match self.error.code {
            code if code.exit == 5 && code.remedy.contains("job resume") => {
                "check the provider, then send the request again"
            }
            code => code.remedy,
        }
    }

    /// Returns the HTTP error response in the format of `api`.
    pub fn response(&self, api: ModelApi) -> EndpointResponse {
        let code = self.error.code;
        let body = object! {
            "error" => self.error_object(api),
            "type" => if is_anthropic(api) { "error".to_owned() } else { format!("urn:anthill:{}", code.id) },
            "title" => code.title,
            "status" => self.status,
            "source" => match (code.exit, self.status) {
                (5, _) => "provider",
                (_, ..500) => "request",
                _ => "anthill",
            },
            "code" => code.id,
            "detail" => self.error.message,
            "remedy" => self.remedy(),
        };
        EndpointResponse::Json(self.status, body.to_string())
    }

    /// Returns the error event that ends a stream after `sent` events.
    pub(crate) fn stream_event(&self, api: ModelApi, sent: usize) -> String {
        let error = self.error_object(api);
        let (name, data) = match api {
            ModelApi::Chat => ("", Object::default()),
            ModelApi::Responses => (
                "error",
                error.clone().with("type", "error").with("sequence_number", &sent),
            ),
            _ => ("error", object! { "type" => "error" }),
        };
        event(name, &data.with("error", &error).to_string())
    }
}

const fn is_anthropic(api: ModelApi) -> bool {
    matches!(api, ModelApi::Messages | ModelApi::TokenCount)
}
