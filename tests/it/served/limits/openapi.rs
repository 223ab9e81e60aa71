//! Checks the daemon's `OpenAPI` document with third-party tools: one validates the document, and the other generates
//! requests from it and checks each response against it.

use std::path::Path;
use std::process::{Command, Stdio};

use anthill_kit::extent::extent;

use crate::counterparts::tool;
use crate::served::rig::Served;

/// What must hold for every answer.
const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,\
                      response_headers_conformance,response_schema_conformance,unsupported_method,ignored_auth";

/// Fails with what the program said.
#[track_caller]
fn demand_success(command: &mut Command) {
    let output = command.stdin(Stdio::null()).output().expect("it can be started");
    let [said, erred] =
        [output.stdout, output.stderr].map(|said| String::from_utf8_lossy(&said).into_owned());
    assert!(output.status.success(), "{said}{erred}");
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn openapi_document_is_valid_and_responses_conform() {
    let Some((validator, tester)) = tool("openapi-spec-validator").zip(tool("schemathesis")) else {
        return;
    };
    let served = Served::start("");
    let document = served.call(("GET", "/v1/openapi.json"), Some(&served.admin_key), None);
    assert_eq!(document.status, 200, "{}", document.text());
    let file = served.place.write("openapi.json", &document.body);
    demand_success(Command::new(validator).args([Path::new("--validation-errors"), Path::new("all"), &file]));

    let key = format!("Authorization: Bearer {}", served.admin_key);
    let url = format!("http://{}/v1/openapi.json", served.http);
    let examples = extent("3", "50");
    let phases = extent("fuzzing", "examples,coverage,fuzzing");
    demand_success(
        Command::new(tester)
            .args(["run", &url, "--header", &key, "--checks", CHECKS, "--no-color"])
            .args(["--phases", phases, "--max-examples", examples])
            .args(["--generation-deterministic", "--request-timeout", "60"])
            // It keeps notes where it runs.
            .current_dir(served.place.path("")),
    );
}
