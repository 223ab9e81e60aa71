//! A sandboxed program reaches the model endpoint, and nothing else.

use anthill_kit::cli::Workplace;

use super::*;

/// Calls the model through the endpoint, and then tries the provider itself.
const AGENT: &str = r#"
import json, os, sys, urllib.request

def post(url):
    body = json.dumps({"model": "any", "messages": [{"role": "user", "content": "Hi"}]}).encode()
    return json.load(urllib.request.urlopen(url + "/chat/completions", body))["choices"][0]["message"]["content"]

speaks_json = sys.argv[2] == "json"
task = sys.stdin.readline()
said = post(os.environ["OPENAI_BASE_URL"])
try:
    said += post(sys.argv[1] + "/v1")
except OSError:
    said += " Confined."
if speaks_json:
    print(json.dumps({"ask": {"prompt": "More"}}), flush=True)
    print(json.dumps({"finish": said + " " + json.loads(sys.stdin.readline())["reply"]["text"]}))
else:
    print(said)
"#;

/// Runs a job whose one role is this program.
fn run_agent(place: &Workplace, run: &str, program: &str) {
    place.write("own/bundle.toml", "name = \"own\"\n");
    place.write("own/programs/agent.py", program);
    place.write(
        "own/roles/agent.md",
        format!("---\ndescription: Helps.\nanthill:\n  run: {run}\n---\n"),
    );
    place.write(
        "own/plans/default.toml",
        "[[nodes]]\nid = \"a\"\nkind = \"agent\"\nrole = \"agent\"\n",
    );
    place.write(
        "job.toml",
        "name = \"a\"\ngoal = \"Help.\"\nbundle = \"own\"\nmodel = \"fake/m\"\n",
    );
    place.run(["--config", "anthill.toml", "run", "job.toml"]).ok();
}

#[test]
#[cfg(target_os = "linux")]
fn program_calls_are_steps_in_both_io_formats() {
    if !crate::bundles::programs::has_python() {
        return;
    }
    for (speaks, expected, calls) in [
        ("text", "Hello. Confined.", 1),
        ("json", "Hello. Confined. Hello.", 2),
    ] {
        let model = model();
        let place = Workplace::default();
        model.configure(&place, Protocol::Openai, "");
        let run = format!(
            "{{program: [python3, programs/agent.py, '{}', {speaks}], speaks: {speaks}, may: {{network: [model-endpoint]}}}}",
            model.url()
        );
        run_agent(&place, &run, AGENT);
        let output = place.read("anthill-out/a/a.md");
        assert!(output.contains(expected), "{output}");
        let job = place.run(["job", "list", "--json"]).json();
        assert_eq!(
            (model.calls().len(), &job["jobs"][0]["spent"]["steps"]),
            (calls, &json!(calls))
        );
    }
}

#[test]
#[cfg(target_os = "linux")]
fn program_beta_header_reaches_the_provider() {
    const PROGRAM: &str = r#"
import json, os, urllib.request
body = json.dumps({"model": "any", "max_tokens": 9, "messages": [{"role": "user", "content": "Hi"}]}).encode()
request = urllib.request.Request(os.environ["OPENAI_BASE_URL"] + "/messages", body, {"anthropic-beta": "new-feature"})
print(urllib.request.urlopen(request).status)
"#;
    if !crate::bundles::programs::has_python() {
        return;
    }
    let model = model();
    let place = Workplace::default();
    model.configure(&place, Protocol::Anthropic, "");
    run_agent(
        &place,
        "{program: [python3, programs/agent.py], speaks: text, may: {network: [model-endpoint]}}",
        PROGRAM,
    );
    assert_eq!(model.calls()[0].header("anthropic-beta"), Some("new-feature"));
}
