//! The routes of the model endpoint.

use std::convert::Infallible;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::protocol::AskRequest;
use anthill_contracts::knowledge::external::{RecallQuery, TEXT_BYTES_MAX};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::gateway::{PlainCall, TASK_HEADER, WITHIN_HEADER};
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::model::{DeltaSink, ModelApi, RawRequest};
use anthill_contracts::ports::program::{ENDPOINT_BYTES_MAX, EndpointResponse};
use anthill_contracts::ports::services::ServiceProvider;
use anthill_contracts::trace::TRACEPARENT;
use anthill_endpoint::{CallError, LiveEvents, PATHS, api_for_path};
use axum::body::{Body, Bytes};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use futures::StreamExt as _;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use serde_json::{Map, Value, json};

use crate::extract::{BodyPermit, CallerSession, InBytes, header};
use crate::jobs::trace_parent;
use crate::problem::{PROBLEM_JSON, Problem, redact_error};
use crate::route::Route;
use crate::wire::{EVENT_STREAM, IDEMPOTENCY_KEY};

/// The header that names the provider addressed by a task's agent.
const PROVIDER_HEADER: &str = "anthill-provider";

/// The header with which a task's agent says that it has a fallback model.
const FALLBACK_HEADER: &str = "anthill-fallback";

/// The request header that asks for lessons.
const LESSONS_HEADER: &str = "anthill-lessons";

/// The response header that names the job of a call.
const JOB_HEADER: &str = "anthill-job";

/// The response header that lists the request fields that were ignored because the provider's protocol lacks them.
const IGNORED_HEADER: &str = "anthill-ignored";

/// The maximum number of names in [`IGNORED_HEADER`].
const IGNORED_NAMES_MAX: usize = 20;

/// The request header that turns on features of Anthropic's API.
const BETA_HEADER: &str = "anthropic-beta";

pub(crate) const MODELS_PATH: &str = "/v1/models";

/// The handlers' shared state, which the server adds to each request.
#[derive(Clone)]
pub(crate) struct ModelEndpointState {
    pub(crate) services: Arc<dyn ServiceProvider>,
    pub(crate) clock: Arc<dyn Clock>,
}

pub(crate) fn routes() -> Vec<Route> {
    let calls = PATHS.map(|(path, api)| {
        let summary = match api {
            ModelApi::Chat => "Call a model in the format of OpenAI's chat completions",
            ModelApi::Responses => "Call a model in the format of OpenAI's responses",
            ModelApi::Messages => "Call a model in the format of Anthropic's messages",
            ModelApi::TokenCount => "Count the tokens of a request in the format of Anthropic's messages",
            ModelApi::Embeddings => "Get embeddings in OpenAI's format",
        };
        Route::post(path, CallerRole::Developer, summary, respond)
            .header(
                TASK_HEADER,
                "The token of a leased task, of which the call is then a step.",
            )
            .header(
                WITHIN_HEADER,
                "The ids of that task's open steps that make the call, each followed by `/`.",
            )
            .header(PROVIDER_HEADER, "The name or the host of the provider that the task's agent has addressed.")
            .header(
                LESSONS_HEADER,
                "A kind of task, whose lessons are added. The response's id is then their receipt.",
            )
            .header(
                IDEMPOTENCY_KEY,
                "A key chosen by the caller. While the call's job is kept, a retry with the same key gets the same response.",
            )
            .header(TRACEPARENT, "The caller's span, in whose trace the call's job appears.")
            .takes_bytes("application/json", ENDPOINT_BYTES_MAX)
            .returns::<Map<String, Value>>()
    });
    let models = Route::get(
        MODELS_PATH,
        CallerRole::Developer,
        "List the models that the caller may use",
        models,
    );
    calls
        .into_iter()
        .chain([models.returns::<Map<String, Value>>()])
        .collect()
}

/// Lists models with the fields that the clients of `OpenAI` and of Anthropic each read.
async fn models(
    session: CallerSession,
    Extension(endpoint): Extension<ModelEndpointState>,
) -> Result<Json<Value>, Problem> {
    let names = endpoint.services.gateway(&session.caller)?.models();
    let models = names.iter().map(|name| {
        json!({
            "id": name, "object": "model", "created": 0, "owned_by": name.provider(),
            "type": "model", "display_name": name, "created_at": "1970-01-01T00:00:00Z",
        })
    });
    let data: Vec<Value> = models.collect();
    Ok(Json(
        json!({ "object": "list", "data": data, "has_more": false, "first_id": names.first(), "last_id": names.last() }),
    ))
}

async fn respond(
    session: CallerSession,
    Extension(endpoint): Extension<ModelEndpointState>,
    uri: Uri,
    headers: HeaderMap,
    share: BodyPermit,
    InBytes(body): InBytes,
) -> Response {
    let api = api_for_path(uri.path()).unwrap_or(ModelApi::Chat);
    let called = call(&session, &endpoint, api, &headers, body, share).await;
    called.unwrap_or_else(|error| http_response(CallError::from(redact_error(&error)).response(api)))
}

async fn call(
    session: &CallerSession,
    endpoint: &ModelEndpointState,
    api: ModelApi,
    headers: &HeaderMap,
    body: Bytes,
    share: BodyPermit,
) -> Result<Response, UserError> {
    let header = |name| header(headers, name).map_err(|problem| problem.0);
    let mut call = anthill_endpoint::parse_call(api, &body, endpoint.clock.now())?;
    let key = header(IDEMPOTENCY_KEY)?.map(|key| {
        (
            key.to_owned(),
            Digest::of_parts([format!("{api:?}").as_bytes(), &body]),
        )
    });
    drop(body);
    let betas = headers
        .get_all(BETA_HEADER)
        .iter()
        .filter_map(|value| value.to_str().ok());
    call.request.betas = betas.collect::<Vec<_>>().join(",");
    let gateway = endpoint.services.gateway(&session.caller)?;
    let (events, deltas) = LiveEvents::new();
    // Move the body's memory permit into the sink, which lives as long as the call. The call may outlive this
    // request.
    let deltas: DeltaSink = Arc::new(move |delta| {
        let _held = &share;
        deltas(delta);
    });
    let (responder, job_id, reply) = if let Some(token) = header(TASK_HEADER)? {
        call.lessons = true;
        // Ignore the header if the agent addresses the daemon itself rather than a provider.
        let own = header("host")?;
        let addressee = header(PROVIDER_HEADER)?.filter(|address| Some(*address) != own);
        call.request.delivery.addressee = addressee.unwrap_or_default().to_ascii_lowercase();
        if header(FALLBACK_HEADER)? == Some("true") {
            call.request.mark_client_fallback();
        }
        let responder = call.responder();
        let question = AskRequest {
            within: header(WITHIN_HEADER)?.unwrap_or_default().to_owned(),
            ..call.into()
        };
        (
            responder,
            None,
            gateway.ask_in_task(token.to_owned(), question, deltas),
        )
    } else {
        let prompt = anthill_endpoint::latest_prompt(&call.request);
        if let Some(kind) = header(LESSONS_HEADER)?.filter(|_| api.generates()) {
            add_lessons(session, kind, &prompt, &mut call.request).await?;
        }
        let responder = call.responder();
        let plain = PlainCall {
            model: call.request.delivery.model.clone(),
            prompt,
            question: call.into(),
            key,
            trace: trace_parent(headers),
        };
        let (job_id, reply) = gateway.ask(plain, deltas).await?;
        (responder, Some(job_id), reply)
    };
    let reply = Box::pin(async { reply.await.map_err(|error| redact_error(&error)) });
    let (response, ignored) = responder.respond(reply, events).await;
    let mut response = http_response(response);
    let ignored = ignored
        .iter()
        .take(IGNORED_NAMES_MAX)
        .map(|name| format!("{:.40}", name.escape_default().to_string()));
    let ignored = Some(ignored.collect::<Vec<_>>().join(", ")).filter(|names| !names.is_empty());
    for (name, value) in [
        (JOB_HEADER, job_id.map(|job_id| job_id.to_string())),
        (IGNORED_HEADER, ignored),
    ] {
        if let Some(value) = value.and_then(|value| HeaderValue::try_from(value).ok()) {
            response.headers_mut().insert(name, value);
        }
    }
    Ok(response)
}

/// Recalls lessons for `task` and appends them to the request's system prompt. The response's id will contain the receipt.
async fn add_lessons(
    session: &CallerSession,
    kind: &str,
    task: &str,
    request: &mut RawRequest,
) -> Result<(), UserError> {
    let invalid = |error| {
        UserError::new(
            &codes::REQUEST_INVALID,
            format!("invalid header `{LESSONS_HEADER}`: {error}"),
        )
    };
    let query = RecallQuery {
        task: task[..task.floor_char_boundary(TEXT_BYTES_MAX)].to_owned(),
        kind: Some(kind.parse().map_err(invalid)?),
        ..RecallQuery::default()
    };
    let teaching = &session.services.teaching;
    // A request that continues a conversation must get the same lessons. A changed system prompt would
    // invalidate the provider's cache, and the signatures of earlier reasoning.
    let continued = anthill_endpoint::lineage::continued_response_key(request);
    let recalled = teaching
        .recall_for_call(query, continued, anthill_endpoint::end_users(request))
        .await?;
    anthill_endpoint::add_lessons(request, &recalled.text);
    let own = &request.delivery.id;
    request.delivery.id = match continued {
        Some(_) => format!("{}.{}", recalled.receipt, &own[own.len().saturating_sub(8)..]),
        None => recalled.receipt.to_string(),
    };
    request.delivery.is_receipt = true;
    Ok(())
}

/// Adds an `error` field to a problem document, such as the one for an invalid key, because `OpenAI`'s clients read the
/// reason from that field.
pub(crate) async fn add_openai_error_field(response: Response) -> Response {
    if response
        .headers()
        .get(CONTENT_TYPE)
        .is_none_or(|kind| kind != PROBLEM_JSON)
    {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    let mut problem: Map<String, Value> = serde_json::from_slice(&bytes).unwrap_or_default();
    let error =
        json!({ "message": problem.get("detail"), "code": problem.get("code"), "type": "anthill_error" });
    problem.entry("error").or_insert(error);
    head.headers.remove(CONTENT_LENGTH);
    Response::from_parts(head, Value::from(problem).to_string().into())
}

fn http_response(response: EndpointResponse) -> Response {
    match response {
        EndpointResponse::Json(status, json) => {
            let status = StatusCode::from_u16(status).unwrap_or_default();
            let kind = if status.is_success() {
                "application/json"
            } else {
                PROBLEM_JSON
            };
            let mut response = (status, [(CONTENT_TYPE, kind)], json).into_response();
            if status == StatusCode::CONFLICT {
                // OpenAI's clients retry a 409 unless this header forbids it.
                response
                    .headers_mut()
                    .insert("x-should-retry", HeaderValue::from_static("false"));
            }
            response
        }
        EndpointResponse::Events(events) => (
            // Without the last header, nginx buffers events until its buffer is full.
            [
                ("content-type", EVENT_STREAM),
                ("cache-control", "no-cache"),
                ("x-accel-buffering", "no"),
            ],
            Body::from_stream(events.map(Ok::<_, Infallible>)),
        )
            .into_response(),
    }
}
