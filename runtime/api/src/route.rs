//! The route table, which defines both the server and its API document.
//!
//! A route declares its path, required role, request and response in one place. [`router`] serves the table and
//! [`document`] describes it, so no route can be served without being documented.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::TENANT_HEADER;
use axum::body::HttpBody as _;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::handler::Handler;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{self, MethodRouter};
use axum::{Json, Router};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, StatusCode};
use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema};
use serde_json::{Map, Value, json};

use crate::extract::CallerSession;
use crate::problem::{PROBLEM_JSON, Problem, ProblemBody};
use crate::wire::{IDEMPOTENCY_KEY, OCTET_STREAM, TAR};
use crate::{idempotency, redaction};

/// The maximum size of a JSON body. It fits a job with a list of tens of thousands of items.
pub(crate) const JSON_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The header that every route reads.
const TENANT_HEADER_DOC: (&str, &str) = (
    TENANT_HEADER,
    "The tenant to act as, if the API key has access to all tenants.",
);

/// The content types that every route accepts: archives, and the defaults that clients send if none was specified.
const GENERIC_TYPES: [&str; 4] = [
    OCTET_STREAM,
    TAR,
    "application/x-www-form-urlencoded",
    "text/plain",
];

/// Additional content types for routes that take an archive. The format is detected from the body.
const ARCHIVE_TYPES: [&str; 6] = [
    "application/gzip",
    "application/x-compressed-tar",
    "application/x-gtar",
    "application/x-gzip",
    "application/x-zip-compressed",
    "application/zip",
];

/// The location of the type schemas in the API document.
const SCHEMAS_PATH: &str = "/components/schemas";

/// The API document's description, which applies to all requests.
const API_DESCRIPTION: &str = "Unknown request fields are rejected. Later versions may add fields to responses. A caller that \
                     exceeds the rate limit gets status 429 with `Retry-After`.";

/// Returns a type's schema, and registers the definitions that it refers to.
type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The content of a request or response body.
#[derive(Clone, Copy)]
enum BodyContent {
    /// JSON with this schema.
    Json(SchemaFn),
    /// Bytes of this content type.
    Other(&'static str),
}

/// A route's handler, access rules and documentation.
pub(crate) struct Route {
    method: Method,
    path: &'static str,
    min_role: CallerRole,
    /// An additional requirement on the caller, which the service checks.
    requires: Option<&'static str>,
    summary: &'static str,
    query: Option<SchemaFn>,
    /// The request headers that the route reads, each with its description.
    headers: Vec<(&'static str, &'static str)>,
    request_body: Option<BodyContent>,
    bytes_max: usize,
    response_body: Option<BodyContent>,
    /// Additional responses without a body, each with its description.
    empty_responses: Vec<(StatusCode, &'static str)>,
    handler: MethodRouter,
}

impl Route {
    /// Creates a GET route. `path` has its parameters in braces, named as in the handler's type.
    pub(crate) fn get<H: Handler<T, ()>, T: 'static>(
        path: &'static str,
        least: CallerRole,
        summary: &'static str,
        handler: H,
    ) -> Self {
        Self::new(Method::GET, path, least, summary, routing::get(handler))
    }

    /// Creates a POST route.
    pub(crate) fn post<H: Handler<T, ()>, T: 'static>(
        path: &'static str,
        least: CallerRole,
        summary: &'static str,
        handler: H,
    ) -> Self {
        Self::new(Method::POST, path, least, summary, routing::post(handler))
    }

    /// Creates a DELETE route.
    pub(crate) fn delete<H: Handler<T, ()>, T: 'static>(
        path: &'static str,
        least: CallerRole,
        summary: &'static str,
        handler: H,
    ) -> Self {
        Self::new(Method::DELETE, path, least, summary, routing::delete(handler))
    }

    fn new(
        method: Method,
        path: &'static str,
        min_role: CallerRole,
        summary: &'static str,
        handler: MethodRouter,
    ) -> Self {
        Self {
            method,
            path,
            min_role,
            requires: None,
            summary,
            query: None,
            headers: Vec::new(),
            request_body: None,
            bytes_max: JSON_BYTES_MAX,
            response_body: None,
            empty_responses: Vec::new(),
            handler,
        }
    }

    /// Documents a requirement on the caller that the service checks.
    pub(crate) fn requires(self, permission: &'static str) -> Self {
        Self {
            requires: Some(permission),
            ..self
        }
    }

    /// Documents the query parameters, which are the fields of `T`.
    pub(crate) fn query<T: JsonSchema>(self) -> Self {
        Self {
            query: Some(T::json_schema),
            ..self
        }
    }

    /// Documents an optional request header. `name` must be lowercase.
    pub(crate) fn header(mut self, name: &'static str, meaning: &'static str) -> Self {
        self.headers.push((name, meaning));
        self
    }

    /// Declares a JSON request body of type `T`.
    pub(crate) fn takes<T: JsonSchema>(self) -> Self {
        Self {
            request_body: Some(BodyContent::Json(SchemaGenerator::subschema_for::<T>)),
            ..self
        }
    }

    /// Declares a request body that is not parsed as JSON, and its size limit.
    pub(crate) fn takes_bytes(self, content_type: &'static str, bytes_max: usize) -> Self {
        Self {
            request_body: Some(BodyContent::Other(content_type)),
            bytes_max,
            ..self
        }
    }

    /// Declares a JSON response of type `T`.
    pub(crate) fn returns<T: JsonSchema>(self) -> Self {
        Self {
            response_body: Some(BodyContent::Json(SchemaGenerator::subschema_for::<T>)),
            ..self
        }
    }

    /// Declares a response of another content type.
    pub(crate) fn returns_bytes(self, content_type: &'static str) -> Self {
        Self {
            response_body: Some(BodyContent::Other(content_type)),
            ..self
        }
    }

    /// Declares an additional response that has no body and is not a problem document.
    pub(crate) fn returns_empty(mut self, status: StatusCode, meaning: &'static str) -> Self {
        self.empty_responses.push((status, meaning));
        self
    }

    /// Returns why an idempotency key has no effect on this route, or `None` if it has one or the route is not a POST.
    fn why_key_is_ignored(&self) -> Option<&'static str> {
        if self.method != Method::POST {
            return None;
        }
        idempotency::why_not_stored(self.path)
    }

    /// Whether the idempotency middleware handles retries before they reach the handler. A route that declares the
    /// header handles them itself.
    fn is_deduplicated(&self) -> bool {
        let has_header = self.headers.iter().any(|(name, _)| *name == IDEMPOTENCY_KEY);
        self.method == Method::POST && !has_header && self.why_key_is_ignored().is_none()
    }

    /// Returns the route's operation object for the API document.
    fn describe(&self, generator: &mut SchemaGenerator) -> Value {
        let mut parameters = path_parameters(self.path);
        if let Some(query) = self.query {
            parameters.extend(query_parameters(&query(generator)));
        }
        let key = self.is_deduplicated().then_some(&idempotency::KEY_HEADER);
        let headers = self.headers.iter().chain(key).chain([&TENANT_HEADER_DOC]);
        parameters.extend(headers.map(|(name, meaning)| header_parameter(name, meaning)));
        let success = match self.response_body {
            None => json!({ "description": "Success, with no content." }),
            Some(content) => json!({ "description": "Success.", "content": content.describe(generator) }),
        };
        let problem = generator.subschema_for::<ProblemBody>();
        let without_key = self.why_key_is_ignored().map_or_else(String::new, |why| {
            format!(" An `{IDEMPOTENCY_KEY}` has no effect: {why}.")
        });
        let least = self.min_role.as_str();
        let further = self
            .requires
            .map_or_else(String::new, |permission| format!(" Also requires {permission}."));
        let mut operation = json!({
            "summary": self.summary,
            "description": format!("Requires the role `{least}` or higher.{further}{without_key}"),
            "parameters": parameters,
            "responses": {
                "200": success,
                "default": {
                    "description": "An error, with a stable code.",
                    "content": { PROBLEM_JSON: { "schema": problem } },
                },
            },
        });
        for (status, meaning) in &self.empty_responses {
            operation["responses"][status.as_str()] = json!({ "description": meaning });
        }
        if let Some(content) = self.request_body {
            operation["requestBody"] = json!({ "content": content.describe(generator) });
        }
        operation
    }
}

impl BodyContent {
    const fn content_type(self) -> &'static str {
        match self {
            Self::Json(_) => "application/json",
            Self::Other(content_type) => content_type,
        }
    }

    fn describe(self, generator: &mut SchemaGenerator) -> Value {
        match self {
            Self::Json(describe) => json!({ "application/json": { "schema": describe(generator) } }),
            Self::Other(content_type) => json!({ content_type: {} }),
        }
    }
}

/// Describes the parameters in a path's braces.
fn path_parameters(path: &str) -> Vec<Value> {
    let names = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let text = json!({ "type": "string" });
    names
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": text }))
        .collect()
}

/// Describes an object's fields as query parameters.
fn query_parameters(object: &Schema) -> Vec<Value> {
    let required = object.get("required").and_then(Value::as_array);
    let is_required = |name: &str| required.is_some_and(|names| names.iter().any(|known| known == name));
    let fields = object.get("properties").and_then(Value::as_object);
    let mut parameters = Vec::new();
    for (name, schema) in fields.into_iter().flatten() {
        let required = is_required(name);
        let schema = without_null(schema);
        parameters.push(json!({ "name": name, "in": "query", "required": required, "schema": schema }));
    }
    parameters
}

/// Removes `null` from a field's schema, because a query parameter is omitted instead.
fn without_null(schema: &Value) -> Value {
    let mut schema = schema.clone();
    let Some(keywords) = schema.as_object_mut() else {
        return schema;
    };
    if keywords.get("default").is_some_and(Value::is_null) {
        keywords.remove("default");
    }
    if let Some(Value::Array(types)) = keywords.get_mut("type") {
        types.retain(|name| name != "null");
    }
    if let Some(Value::Array(choices)) = keywords.get_mut("anyOf") {
        choices.retain(|choice| choice["type"] != "null");
    }
    schema
}

fn header_parameter(name: &str, meaning: &str) -> Value {
    json!({ "name": name, "in": "header", "description": meaning, "schema": { "type": "string" } })
}

/// Allows unknown fields in an object, because the schemas also describe responses, to which later versions may add
/// fields.
fn allow_unknown_fields(schema: &mut Schema) {
    if schema.get("additionalProperties") == Some(&Value::Bool(false)) {
        schema.remove("additionalProperties");
    }
}

/// Builds the router for a table. Two routes with the same method and path are a bug, which a test detects.
pub(crate) fn router(routes: &[Route]) -> Router {
    routes.iter().fold(Router::new(), |router, route| {
        let serve = if route.is_deduplicated() {
            let once = middleware::from_fn(idempotency::deduplicate);
            route.handler.clone().route_layer(once)
        } else {
            route.handler.clone()
        };
        let limited: MethodRouter = serve.layer(DefaultBodyLimit::max(route.bytes_max));
        let demanded = (route.min_role, route.request_body);
        let guarded = limited
            .route_layer(middleware::from_fn(redaction::redact))
            .route_layer(middleware::from_fn_with_state(demanded, check_request));
        router.route(route.path, guarded)
    })
}

/// Middleware that rejects a request if its caller lacks the route's role or its content type is unacceptable.
async fn check_request(
    State((least, takes)): State<(CallerRole, Option<BodyContent>)>,
    session: CallerSession,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let CallerSession { caller, .. } = session;
    if caller.role < least {
        let message = format!(
            "{} has the role {}, but this request requires the role {}",
            caller.name,
            caller.role.as_str(),
            least.as_str()
        );
        return Err(UserError::new(&codes::CALLER_REFUSED, message).into());
    }
    let expected = takes.map(BodyContent::content_type);
    if let Some(expected) = expected.filter(|expected| !accepts_content_type(&request, expected)) {
        let message = format!("invalid content type: expected `{expected}`");
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return Ok(Problem::rejected(status, &message).with_status(status));
    }
    Ok(next.run(request).await)
}

/// Whether a request's content type is compatible with `expected`. An empty body is compatible with every type.
fn accepts_content_type(request: &Request, expected: &str) -> bool {
    let said = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let said = said.and_then(|said| said.split(|byte| *byte == b';').next());
    let is_called =
        |name: &str| said.is_none_or(|said| said.trim_ascii().eq_ignore_ascii_case(name.as_bytes()));
    let is_empty = request.body().size_hint().exact() == Some(0);
    let is_archive = expected == OCTET_STREAM && ARCHIVE_TYPES.into_iter().any(is_called);
    is_empty || is_archive || is_called(expected) || GENERIC_TYPES.into_iter().any(is_called)
}

/// Builds the `OpenAPI` 3.1 document of a table.
pub(crate) fn document(routes: &[Route]) -> Json<Value> {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = SCHEMAS_PATH.into();
        settings.meta_schema = None;
    });
    let mut generator = settings
        .with_transform(RecursiveTransform(allow_unknown_fields))
        .into_generator();
    let mut paths: Map<String, Value> = Map::new();
    for route in routes {
        let operation = route.describe(&mut generator);
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        path[route.method.as_str().to_ascii_lowercase()] = operation;
    }
    Json(json!({
        "openapi": "3.1.0",
        "info": { "title": "anthill", "version": env!("CARGO_PKG_VERSION"), "description": API_DESCRIPTION },
        "paths": paths,
        "components": {
            "schemas": generator.take_definitions(true),
            "securitySchemes": { "key": { "type": "http", "scheme": "bearer" } },
        },
        "security": [{ "key": [] }],
    }))
}

#[cfg(test)]
mod tests;
