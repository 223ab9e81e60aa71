//! The routes of the model endpoint.

use std::convert::Infallible;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::protocol::Question;
use anthill_contracts::knowledge::external::{RecallQuery, TEXT_BYTES_MAX};
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::colony::ColonyGate;
use anthill_contracts::ports::gateway::TASK_HEADER;
use anthill_contracts::ports::identity::Role;
use anthill_contracts::ports::model::{DeltaSink, ModelApi};
use anthill_contracts::ports::program::{ENDPOINT_BYTES_MAX, EndpointResponse};
use anthill_endpoint::{CHAT_PATH, LiveText, Memory, RESPONSES_PATH, api_at, refusal};
use axum::Extension;
use axum::body::{Body, Bytes};
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use serde_json::{Map, Value, json};

use crate::extract::{BodyShare, InBytes, Session, header};
use crate::problem::{PROBLEM_JSON, outwards};
use crate::route::Route;
use crate::wire::EVENT_STREAM;

/// The request header that asks for lessons.
const LESSONS_HEADER: &str = "anthill-lessons";

/// The response header that names the job of a call.
const JOB_HEADER: &str = "anthill-job";

/// What the handlers share. The server puts it into each request.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) gate: Arc<dyn ColonyGate>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) memory: Memory,
}

/// The routes of this file.
pub(crate) fn routes() -> Vec<Route> {
    let summaries = [
        (
            CHAT_PATH,
            "Call a model in the format of OpenAI's chat completions",
        ),
        (RESPONSES_PATH, "Call a model in the format of OpenAI's responses"),
    ];
    let routes = summaries.map(|(path, summary)| {
        Route::post(path, Role::Developer, summary, respond)
            .header(
                TASK_HEADER,
                "The token of a leased task, of which the call is then a step.",
            )
            .header(
                LESSONS_HEADER,
                "A kind of task, whose lessons are added. The response's id is then their receipt.",
            )
            .takes_bytes("application/json", ENDPOINT_BYTES_MAX)
            .answers::<Map<String, Value>>()
    });
    routes.into()
}

async fn respond(
    session: Session,
    Extension(endpoint): Extension<Endpoint>,
    (uri, headers, share): (Uri, HeaderMap, BodyShare),
    InBytes(body): InBytes,
) -> Response {
    let api = api_at(uri.path()).unwrap_or(ModelApi::Chat);
    let called = call(&session, &endpoint, (api, &headers), (body, share)).await;
    called.unwrap_or_else(|error| in_http(refusal(&outwards(&error))))
}

async fn call(
    session: &Session,
    endpoint: &Endpoint,
    (api, headers): (ModelApi, &HeaderMap),
    (body, share): (Bytes, BodyShare),
) -> Result<Response, UserError> {
    let memory = endpoint.memory.of(session.caller.acting_tenant().as_str());
    let (mut call, mut question) = anthill_endpoint::read(api, &body, memory)?;
    drop(body);
    let (gateway, (text, deltas)) = (endpoint.gate.gateway(&session.caller)?, LiveText::new());
    // The sink lives as long as the call, which may outlive this request.
    let deltas: DeltaSink = Arc::new(move |delta| {
        let _held = &share;
        deltas(delta);
    });
    let header = |name| header(headers, name).map_err(|problem| problem.0);
    let (job_id, reply) = if let Some(token) = header(TASK_HEADER)? {
        question.lessons = true;
        (None, gateway.ask_in_task(token.to_owned(), question, deltas))
    } else {
        if let Some(kind) = header(LESSONS_HEADER)? {
            call.id = add_lessons(session, kind, &mut question).await?;
        }
        let (job_id, reply) = gateway.ask(call.model.clone(), question, deltas).await?;
        (HeaderValue::try_from(job_id.to_string()).ok(), reply)
    };
    let reply = Box::pin(async { reply.await.map_err(|error| outwards(&error)) });
    let mut response = in_http(call.respond(reply, text, endpoint.clock.now()).await);
    if let Some(job_id) = job_id {
        response.headers_mut().insert(JOB_HEADER, job_id);
    }
    Ok(response)
}

/// Appends the lessons for a question's latest prompt to its system prompt, and returns their receipt.
async fn add_lessons(session: &Session, kind: &str, question: &mut Question) -> Result<String, UserError> {
    let invalid = |error| {
        UserError::new(
            &codes::REQUEST_INVALID,
            format!("invalid header `{LESSONS_HEADER}`: {error}"),
        )
    };
    let task = question.latest_prompt();
    let query = RecallQuery {
        task: task[..task.floor_char_boundary(TEXT_BYTES_MAX)].to_owned(),
        kind: Some(kind.parse().map_err(invalid)?),
        ..RecallQuery::default()
    };
    let recalled = session.colony.teaching.recall(query).await?;
    question.add_lessons(&recalled.text);
    Ok(recalled.receipt.to_string())
}

/// Adds the field in which `OpenAI`'s clients look for the reason to a problem document, such as that of a wrong key.
pub(crate) async fn for_openai_clients(response: Response) -> Response {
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

fn in_http(response: EndpointResponse) -> Response {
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
                // OpenAI's clients would retry this status.
                response
                    .headers_mut()
                    .insert("x-should-retry", HeaderValue::from_static("false"));
            }
            response
        }
        EndpointResponse::Events(events) => (
            [(CONTENT_TYPE, EVENT_STREAM)],
            Body::from_stream(events.map(Ok::<_, Infallible>)),
        )
            .into_response(),
    }
}
