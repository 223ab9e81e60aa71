//! Tests that the route table's roles and limits are enforced, and that its API description matches it.

use std::io;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use futures::stream;
use serde::{Deserialize, Serialize};

use super::*;
use crate::extract::{InBody, InBytes};
use crate::testing::{Answered, OneJob, ask, request};

/// Something that is sent, and comes back.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Ants {
    /// How many.
    count: Option<u32>,
}

async fn echo(InBody(ants): InBody<Ants>) -> Json<Ants> {
    Json(ants)
}

async fn measure(InBytes(bytes): InBytes) -> String {
    bytes.len().to_string()
}

async fn nothing() {}

fn table() -> [Route; 3] {
    [
        Route::post("/ants", CallerRole::Developer, "Send ants", echo)
            .query::<Ants>()
            .header("x-colour", "Their colour.")
            .takes::<Ants>()
            .returns::<Ants>()
            .returns_empty(StatusCode::NO_CONTENT, "There are none."),
        Route::get("/ants", CallerRole::Viewer, "See nothing", nothing),
        Route::post("/bytes/{name}", CallerRole::Operator, "Measure bytes", measure)
            .takes_bytes("application/x-ants", 10)
            .returns_bytes("text/plain"),
    ]
}

/// The answer of the table to a caller in this role.
async fn answer(role: CallerRole, asked: (&str, &str), body: Body) -> Answered {
    let mut asked = request(asked, "any", body);
    let mut session = Arc::new(OneJob::new(0, 0)).session();
    session.caller.role = role;
    asked.extensions_mut().insert(session);
    ask(&router(&table()), asked).await
}

#[tokio::test]
async fn a_route_requires_its_minimum_role() {
    for role in CallerRole::ALL {
        for (route, least) in [
            (("GET", "/ants"), CallerRole::Viewer),
            (("POST", "/ants"), CallerRole::Developer),
            (("POST", "/bytes/red"), CallerRole::Operator),
        ] {
            let answered = answer(role, route, Body::empty()).await;
            if role >= least {
                assert_eq!(answered.status, StatusCode::OK, "{role:?} {route:?}");
                continue;
            }
            assert_eq!(answered.status, StatusCode::FORBIDDEN, "{role:?} {route:?}");
            let detail = answered.json()["detail"].to_string();
            assert!(detail.contains(least.as_str()), "{detail}");
        }
    }
}

/// White space around a value is JSON, so a body can be made as long as is wanted.
#[tokio::test]
async fn json_body_size_is_limited() {
    for (bytes, status) in [
        (JSON_BYTES_MAX, StatusCode::OK),
        (JSON_BYTES_MAX + 1, StatusCode::PAYLOAD_TOO_LARGE),
    ] {
        let json = format!("{{}}{}", " ".repeat(bytes - 2));
        let answered = answer(CallerRole::Admin, ("POST", "/ants"), json.into()).await;
        assert_eq!(answered.status, status, "{bytes}");
    }
}

/// Else a form or an archive would be told that it is no JSON, letter by letter.
#[tokio::test]
async fn a_wrong_content_type_is_rejected() {
    for (path, body, said, status) in [
        ("/ants", "{}", "application/json; charset=utf-8", StatusCode::OK),
        // As `curl -d` sends it.
        ("/ants", "{}", "application/x-www-form-urlencoded", StatusCode::OK),
        ("/ants", "", "application/xml", StatusCode::OK),
        (
            "/ants",
            "{}",
            "application/xml",
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
        ),
        ("/bytes/red", "x", "application/x-ants", StatusCode::OK),
        (
            "/bytes/red",
            "x",
            "application/json",
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
        ),
    ] {
        let mut asked = request(("POST", path), "any", body);
        asked
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(said));
        asked
            .extensions_mut()
            .insert(Arc::new(OneJob::new(0, 0)).session());
        let answered = ask(&router(&table()), asked).await;
        assert_eq!(answered.status, status, "{path} {said}: {answered:?}");
    }
}

/// The length that a client names is not what is counted.
#[tokio::test]
async fn a_body_without_content_length_is_limited() {
    for (pieces, status) in [(10, StatusCode::OK), (11, StatusCode::PAYLOAD_TOO_LARGE)] {
        let letters = (0..pieces).map(|_| Ok::<_, io::Error>(Bytes::from_static(b"x")));
        let body = Body::from_stream(stream::iter(letters));
        let answered = answer(CallerRole::Admin, ("POST", "/bytes/red"), body).await;
        assert_eq!(answered.status, status, "{pieces}");
    }
}

#[test]
#[should_panic(expected = "Overlapping method route")]
fn a_duplicate_route_panics() {
    let twice = table().into_iter().chain(table()).collect::<Vec<_>>();
    drop(router(&twice));
}

#[test]
fn openapi_document_matches_the_route_table() {
    let Json(told) = document(&table());
    let post = &told["paths"]["/ants"]["post"];
    assert_eq!(post["summary"], "Send ants");
    assert!(
        post["description"]
            .as_str()
            .is_some_and(|text| text.contains("`developer`"))
    );
    let names = |operation: &Value| -> Vec<String> {
        let parameters = operation["parameters"].as_array().expect("a list");
        let of = |parameter: &Value| format!("{}:{}", parameter["in"], parameter["name"]).replace('"', "");
        parameters.iter().map(of).collect()
    };
    assert_eq!(
        names(post),
        [
            "query:count",
            "header:x-colour",
            "header:idempotency-key",
            "header:anthill-tenant"
        ]
    );
    let ants = "#/components/schemas/Ants";
    assert_eq!(
        post["requestBody"]["content"]["application/json"]["schema"]["$ref"],
        ants
    );
    let responses = &post["responses"];
    assert_eq!(
        responses["200"]["content"]["application/json"]["schema"]["$ref"],
        ants
    );
    assert_eq!(responses["204"]["description"], "There are none.");
    assert!(responses["default"]["content"][PROBLEM_JSON]["schema"]["$ref"].is_string());

    assert!(told["paths"]["/ants"]["get"]["responses"]["200"]["content"].is_null());
    let bytes = &told["paths"]["/bytes/{name}"]["post"];
    assert_eq!(
        names(bytes),
        ["path:name", "header:idempotency-key", "header:anthill-tenant"]
    );
    assert!(bytes["requestBody"]["content"]["application/x-ants"].is_object());
}

/// A parameter is there or not; `null` would be the text of that name.
#[test]
fn a_parameter_is_never_null() {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let schema = Ants::json_schema(&mut generator);
    assert_eq!(
        schema.as_value()["properties"]["count"]["type"],
        json!(["integer", "null"])
    );
    let parameters = query_parameters(&schema);
    let parameter = &parameters[0]["schema"];
    assert_eq!(parameter["type"], json!(["integer"]));
    assert_eq!(parameter.get("default"), None);
    let choice = json!({ "anyOf": [{ "$ref": "#/a" }, { "type": "null" }] });
    assert_eq!(without_null(&choice), json!({ "anyOf": [{ "$ref": "#/a" }] }));
}

/// Answers grow, and a client that was made from the document takes them all the same.
#[test]
fn object_schemas_allow_additional_properties() {
    let Json(told) = document(&table());
    let ants = &told["components"]["schemas"]["Ants"];
    assert!(ants["properties"]["count"].is_object());
    assert_eq!(ants.get("additionalProperties"), None);
}
