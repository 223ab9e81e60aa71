//! Checks exported traces against the journals: each job is one tree of spans with every step and its cost, despite
//! collector and daemon failures.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::id::{JobId, StepId, TaskId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::trace::{JobTrace, TraceParent};
use anthill_kit::certificates::Authority;
use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol, Response, USAGE_IN, USAGE_OUT};
use anthill_kit::wait::wait_for;
use flate2::read::GzDecoder;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Told;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use serde_json::json;

use crate::cli::workplace;
use crate::counterparts::trace_collector;
use crate::served::rig::Served;

/// The span that asks for a job.
const SUBMITTER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Asks a model, calls a tool, and says which spans it and the tool were told.
const PROGRAM: &str = r#"read -r task
echo '{"ask":{"prompt":"Say it."}}'
read -r answer
echo '{"tool":{"name":"mark","args":{}}}'
read -r answer
mark=${answer#*\"text\":\"}
mark=${mark%%\"*}
echo "{\"finish\":\"$TRACEPARENT $mark\"}"
"#;

/// A collector that is away at first.
struct Collector(ModelServer);

impl Collector {
    fn start() -> Self {
        Self(ModelServer::start(|call| {
            let status = if call.number() == 1 { 503 } else { 200 };
            Response::status(status, "application/x-protobuf", "")
        }))
    }

    /// The part of a configuration that names it.
    fn config(&self, content: bool) -> String {
        format!(
            "[telemetry.traces]\nendpoint = \"{}\"\ncontent = {content}\n",
            self.0.url()
        )
    }

    /// The spans that it has taken, each once: those that are sent again are the same.
    fn spans(&self) -> BTreeMap<u64, Span> {
        let mut spans = BTreeMap::new();
        for call in self.0.calls().iter().skip(1) {
            assert_eq!(call.target(), "/v1/traces");
            let mut bytes = call.bytes().to_vec();
            if call.header("content-encoding") == Some("gzip") {
                bytes.clear();
                GzDecoder::new(call.bytes())
                    .read_to_end(&mut bytes)
                    .expect("it is gzip");
            }
            let request = ExportTraceServiceRequest::decode(bytes.as_slice()).expect("it is OTLP");
            let resources = request.resource_spans.into_iter();
            let scopes = resources.flat_map(|resource| resource.scope_spans);
            for span in scopes.flat_map(|scope| scope.spans) {
                let id = span.span_id.as_slice().try_into().expect("eight bytes");
                let known = spans.insert(u64::from_be_bytes(id), span.clone());
                assert!(known.is_none_or(|known| known == span), "{span:?}");
            }
        }
        spans
    }

    /// The same once a job has ended.
    #[track_caller]
    fn whole(&self) -> BTreeMap<u64, Span> {
        wait_for("the span of the job", || {
            let spans = self.spans();
            let has_root = spans
                .values()
                .any(|span| span.name.starts_with("invoke_workflow"));
            has_root.then_some(spans)
        })
    }
}

/// Lays out a bundle in which a model and then a program work, and a job for it. The provider calls each of its models `m`.
fn write_job(place: &Workplace) {
    let tool = "description = \"Says which span it is told.\"\neffect = \"read\"\narguments = \"any\"\n\
                program = [\"sh\", \"programs/mark\"]\n";
    let program = "---\ntools: [mark]\nanthill:\n  input: outputs\n  run: {program: [sh, programs/finder]}\n  output: text\n---\n";
    let job = "name = \"traced\"\ngoal = \"What do the secret papers say?\"\nbundle = \"work\"\nmodel = \"fake/large\"\n\
               shape = \"plan\"\n[knowledge]\nuse = false\n\
               [[plan.nodes]]\nid = \"say\"\nkind = \"agent\"\nrole = \"speaker\"\n\
               [[plan.nodes]]\nid = \"find\"\nkind = \"reduce\"\nrole = \"finder\"\ndeps = [\"say\"]\n";
    for (path, text) in [
        ("work/bundle.toml", "name = \"work\"\n"),
        ("work/contracts/any.json", r#"{"type": "object"}"#),
        ("work/tools/mark.toml", tool),
        ("work/programs/mark", "echo \"$TRACEPARENT\"\n"),
        ("work/programs/finder", PROGRAM),
        ("work/roles/finder.md", program),
        (
            "work/roles/speaker.md",
            "---\nanthill:\n  output: text\n---\nSay it.\n",
        ),
        ("job.toml", job),
    ] {
        place.write(path, text);
    }
}

/// The number in an attribute; 0 where there is none.
fn count(span: &Span, key: &str) -> u64 {
    let attribute = span.attributes.iter().find(|attribute| attribute.key == key);
    match attribute.and_then(|attribute| attribute.value.as_ref()?.value.as_ref()) {
        Some(Told::IntValue(count)) => u64::try_from(*count).expect("a count"),
        _ => 0,
    }
}

/// An attribute in its debug form, or `None`.
fn attribute(span: &Span, key: &str) -> String {
    format!(
        "{:?}",
        span.attributes.iter().find(|attribute| attribute.key == key)
    )
}

/// Holds the spans of the only job of a folder against its journal. Answers its trace.
#[track_caller]
fn compare(place: &Workplace, spans: &BTreeMap<u64, Span>, asked_by: Option<&TraceParent>) -> JobTrace {
    let jobs = place.run(["job", "list", "--json"]).json();
    let job = jobs["jobs"][0]["job_id"].as_str().expect("an id");
    let job_id: JobId = job.parse().expect("an id");
    let trace = JobTrace::new(job_id, asked_by);
    let root = trace.job(job_id, 0);
    let mut told = BTreeSet::from([root.span_id]);
    let mut tokens = 0;
    for event in place.run(["job", "events", job, "--json"]).json_lines() {
        let fields = &event["fields"];
        let task = || -> TaskId { serde_json::from_value(fields["task_id"].clone()).expect("an id") };
        match event["event"].as_str().expect("a kind") {
            "step_recorded" => {
                let step = &fields["step"];
                let step_id: StepId = serde_json::from_value(step["step_id"].clone()).expect("an id");
                let id = trace.step(step_id).span_id;
                let span = spans.get(&id).unwrap_or_else(|| panic!("no span of {step}"));
                assert_eq!(span.parent_span_id, trace.task(task(), 0).span_id.to_be_bytes());
                let spent = step["cost"]["tokens_in"].as_u64().expect("a count");
                assert_eq!(count(span, "gen_ai.usage.input_tokens"), spent, "{step}");
                tokens += spent;
                told.insert(id);
            }
            "step_lost" => {
                let lost = spans[&trace.task(task(), 0).span_id].events.iter();
                assert_eq!(lost.filter(|event| event.name == "lost").count(), 1);
                tokens += fields["cost"]["tokens_in"].as_u64().expect("a count");
            }
            "task_succeeded" | "task_failed" | "task_cancelled" => {
                let id = trace.task(task(), 0).span_id;
                assert_eq!(spans[&id].parent_span_id, root.span_id.to_be_bytes());
                told.insert(id);
            }
            _ => {}
        }
    }
    assert_eq!(spans.keys().copied().collect::<BTreeSet<_>>(), told, "{spans:?}");
    assert_eq!(count(&spans[&root.span_id], "anthill.total.input_tokens"), tokens);
    for span in spans.values() {
        assert_eq!(span.trace_id, root.trace_id.to_be_bytes(), "{}", span.name);
        assert!(span.start_time_unix_nano <= span.end_time_unix_nano, "{span:?}");
    }
    trace
}

/// The names of all spans, in order.
fn names(spans: &BTreeMap<u64, Span>) -> Vec<&str> {
    let mut names: Vec<&str> = spans.values().map(|span| span.name.as_str()).collect();
    names.sort_unstable();
    names
}

#[test]
fn a_model_span_reports_cached_tokens_and_what_they_saved() {
    let model = ModelServer::start(|call| {
        let cached = json!({ "cached_tokens": 400 });
        let usage = json!({ "prompt_tokens": 500, "completion_tokens": 5, "prompt_tokens_details": cached });
        call.says_counting("done", usage)
    });
    let price = "[models.prices.\"fake/large\"]\nusd_per_million_in = 3.0\nusd_per_million_out = 9.0\n\
                 usd_per_million_cache_read = 1.0\n";
    let collector = Collector::start();
    let config = collector.config(false) + &model.config(Protocol::Openai, "") + price;
    let served = Served::start_in(workplace(), &config);
    write_job(&served.place);
    served.place.run(["run", "job.toml", "--quiet"]).ok();
    let spans = collector.whole();
    let chats = spans.values().filter(|span| span.name == "chat large");
    let keys = [
        "gen_ai.usage.cache_read.input_tokens",
        "anthill.usage.cache_saved_usd_micro",
    ];
    let reported: Vec<_> = chats.map(|span| keys.map(|key| count(span, key))).collect();
    assert_eq!(reported, [[400, 800]; 2]);
}

#[test]
fn trace_spans_submitter_models_tools_and_programs() {
    let collector = Collector::start();
    let model = ModelServer::start(|call| call.says("done"));
    let config = collector.config(false) + &model.config(Protocol::Openai, "");
    let place = workplace().with_variable("TRACEPARENT", SUBMITTER);
    let served = Served::start_in(place, &config);
    write_job(&served.place);
    served.place.run(["run", "job.toml", "--quiet"]).ok();
    let spans = collector.whole();
    let submitter: TraceParent = SUBMITTER.parse().expect("it is valid");
    compare(&served.place, &spans, Some(&submitter));
    let expected = [
        "chat large",
        "chat large",
        "execute_tool mark",
        "invoke_agent finder",
        "invoke_agent speaker",
        "invoke_workflow traced",
    ];
    assert_eq!(names(&spans), expected);
    let root = spans.values().find(|span| span.name == expected[5]);
    let root = root.expect("it is among them");
    assert_eq!(root.parent_span_id, submitter.span_id.to_be_bytes());
    let sum = |key: &str| spans.values().map(|span| count(span, key)).sum::<u64>();
    assert_eq!(sum("gen_ai.usage.input_tokens"), 2 * USAGE_IN);
    assert_eq!(sum("gen_ai.usage.output_tokens"), 2 * USAGE_OUT);
    for span in spans.values().filter(|span| span.name == "chat large") {
        assert!(
            attribute(span, "gen_ai.response.finish_reasons").contains("\"stop\"")
                && attribute(span, "gen_ai.response.id").contains("c1"),
            "{span:?}"
        );
    }

    let name_of = |told: &str| {
        let told: TraceParent = told.parse().unwrap_or_else(|error| panic!("{told}: {error}"));
        assert_eq!(told.trace_id, submitter.trace_id);
        spans[&told.span_id].name.as_str()
    };
    for call in model.calls() {
        assert_eq!(
            name_of(call.header("traceparent").expect("it is sent")),
            "chat large"
        );
    }
    let said = served.place.read("anthill-out/traced/traced.md");
    let said: Vec<&str> = said.split_whitespace().map(name_of).collect();
    assert_eq!(said, ["invoke_agent finder", "execute_tool mark"]);

    let all = format!("{spans:?}");
    assert!(!all.contains("secret papers") && !all.contains("Say it"), "{all}");
    let sent = format!("anthill_daemon_spans_total{{outcome=\"sent\"}} {}", spans.len());
    wait_for("the count of what was sent", || {
        let metrics = served.ask_after_health("/metrics").text();
        metrics.contains(&sent).then_some(())
    });
}

#[test]
fn a_job_that_outlives_its_daemon_stays_one_trace() {
    let collector = Collector::start();
    let is_open = Arc::new(AtomicBool::new(false));
    let opened = Arc::clone(&is_open);
    let model = ModelServer::start(move |call| {
        if call.number() == 2 {
            // Its daemon is killed meanwhile, and the next one asks again.
            wait_for("the next daemon", || opened.load(Ordering::SeqCst).then_some(()));
        }
        call.says("done")
    });
    let config = collector.config(true) + &model.config(Protocol::Openai, "");
    let served = Served::start(&format!("[serve.bundles]\nwork = \"work\"\n{config}"));
    write_job(&served.place);
    let job = json!({
        "name": "traced", "goal": "Say it twice.", "bundle": "work", "model": "fake/m", "shape": "plan",
        "knowledge": { "use": false },
        "plan": { "nodes": [
            { "id": "once", "kind": "agent", "role": "speaker" },
            { "id": "twice", "kind": "reduce", "role": "finder", "deps": ["once"] },
        ] },
    });
    let reply = served.call(("POST", "/v1/jobs"), Some(&served.admin_key), Some(&job));
    assert_eq!(reply.status, 200, "{}", reply.text());
    wait_for("the second question", || (model.calls().len() == 2).then_some(()));
    let served = served.after_kill_and(|| is_open.store(true, Ordering::SeqCst));
    let spans = collector.whole();
    compare(&served.place, &spans, None);
    assert_eq!(spans.len(), 6, "{:?}", names(&spans));
    let has_words = |span: &Span| {
        attribute(span, "gen_ai.input.messages").contains("Say it")
            && attribute(span, "gen_ai.output.messages").contains("finish_reason")
    };
    assert!(spans.values().any(has_words), "they were asked for: {spans:?}");
}

#[test]
fn rejected_request_is_a_failed_span_under_its_task() {
    let collector = Collector::start();
    let model = ModelServer::start(|_| Response::status(400, "application/json", "{}"));
    let served = Served::start(&(collector.config(false) + &model.config(Protocol::Openai, "")));
    write_job(&served.place);
    served.place.run(["run", "job.toml", "--quiet"]);
    let (request, task) = wait_for("the span of the request", || {
        let spans = collector.spans();
        let request = spans.values().find(|span| span.name == "chat large")?;
        let task = spans
            .values()
            .find(|span| span.span_id == request.parent_span_id)?;
        Some((request.clone(), task.name.clone()))
    });
    assert!(request.status.is_some(), "{request:?}");
    assert!(attribute(&request, "gen_ai.provider.name").contains("fake"));
    assert_eq!(task, "invoke_agent speaker");
}

#[test]
fn third_party_collector_accepts_and_forwards_the_trace() {
    let behind = Collector::start();
    let model = ModelServer::start(|call| call.says("done"));
    let Some(collector) = trace_collector(&behind.0.url()) else {
        return;
    };
    let place = workplace().with_variable("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.url);
    model.configure(&place, Protocol::Openai, "");
    write_job(&place);
    place
        .run(["run", "job.toml", "--config", "anthill.toml", "--quiet"])
        .ok();
    let spans = wait_for("all spans", || {
        Some(behind.spans()).filter(|spans| spans.len() == 6)
    });
    compare(&place, &spans, None);
}

#[test]
fn job_without_a_daemon_is_traced() {
    let collector = Collector::start();
    let model = ModelServer::start(|call| call.says("done"));
    let place = workplace().with_variable("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.0.url());
    model.configure(&place, Protocol::Openai, "");
    write_job(&place);
    place
        .run(["run", "job.toml", "--config", "anthill.toml", "--quiet"])
        .ok();
    // The collector was away, and a command does not wait for it: the next one sends what is left.
    place.run(["gc"]).ok();
    let spans = collector.spans();
    compare(&place, &spans, None);
    assert_eq!(spans.len(), 6, "{:?}", names(&spans));
}

/// Runs a job without a daemon under these variables, and returns its standard error.
fn run_with(variables: &[(&str, &str)]) -> String {
    let place = variables.iter().fold(workplace(), |place, (name, value)| {
        place.with_variable(name, value)
    });
    place.write("notes/tides.md", "The moon moves the sea.\n");
    place.write(
        "job.toml",
        "name = \"sea\"\ngoal = \"What moves the sea?\"\ninputs = [{ path = \"notes\" }]\n",
    );
    let finished = place.run(["run", "job.toml", "--quiet"]);
    finished.ok();
    finished.stderr()
}

#[test]
fn otel_variables_configure_the_export() {
    let collector = ModelServer::start(|_| Response::status(200, "application/x-protobuf", ""));
    let url = format!("{}/in", collector.url());
    let variables = [
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", url.as_str()),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "x-team=red%20ants"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
        ("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment.name=staging"),
    ];
    let with = |name, value| run_with(&[variables.as_slice(), &[(name, value)]].concat());
    with("OTEL_TRACES_SAMPLER", "always_off");
    assert!(with("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc").contains("`grpc`, which is not supported"));
    assert!(collector.calls().is_empty());

    assert!(!with("OTEL_SERVICE_NAME", "nest").contains("warning"));
    let call = &collector.calls()[0];
    assert_eq!((call.target(), call.header("x-team")), ("/in", Some("red ants")));
    let mut bytes = Vec::new();
    GzDecoder::new(call.bytes())
        .read_to_end(&mut bytes)
        .expect("it is gzip");
    let request = ExportTraceServiceRequest::decode(bytes.as_slice()).expect("it is OTLP");
    let resource = format!("{:?}", request.resource_spans[0].resource);
    assert!(
        resource.contains("\"staging\"") && resource.contains("\"nest\""),
        "{resource}"
    );
}

#[test]
fn failed_export_reports_the_address_without_credentials() {
    for (status, problem) in [(401, "rejected traces"), (503, "is unavailable")] {
        let collector = ModelServer::start(move |_| Response::status(status, "text/plain", ""));
        let secret = collector.url().replace("//", "//ops:hunter2@") + "?token=hunter2";
        let reported = run_with(&[("OTEL_EXPORTER_OTLP_ENDPOINT", &secret)]);
        let expected = format!(
            "{}/v1/traces {problem}: it responded with {status}",
            collector.url()
        );
        assert!(
            reported.contains(&expected) && !reported.contains("hunter2"),
            "{reported}"
        );
    }
}

#[test]
fn collector_request_times_out() {
    let collector = ModelServer::start(|_| Response::raw("").then_pause(Duration::from_secs(5)));
    let reported = run_with(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.url()),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "1"),
    ]);
    assert!(reported.contains("timed out"), "{reported}");
}

/// A daemon serves as the collector: its status 401 shows that the connection was made.
#[test]
fn collector_certificate_is_trusted_from_the_environment() {
    let place = workplace();
    let authority = Authority::generate();
    let issued = authority.issue(Timestamp(4_102_444_800_000));
    place.write("server.pem", issued.certificate);
    let key = place.write("server.key", issued.key);
    fs::set_permissions(key, Permissions::from_mode(0o600)).expect("it exists");
    let trusted = place.write("authority.pem", authority.pem());
    let served = Served::start_in(
        place,
        "[serve.tls]\ncertificate = \"server.pem\"\nkey = \"server.key\"\n",
    );
    let reported = run_with(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("https://{}", served.http)),
        (
            "OTEL_EXPORTER_OTLP_CERTIFICATE",
            trusted.to_str().expect("it is text"),
        ),
    ]);
    assert!(reported.contains("responded with 401"), "{reported}");
}

#[test]
fn a_team_with_child_jobs_is_one_trace() {
    let collector = Collector::start();
    let place = crate::bundles::programs::workplace()
        .with_variable("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.0.url());
    let team = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/team");
    place
        .run([
            "run",
            team,
            "--goal",
            "Go.",
            "--model",
            &format!("scripted/{team}/script.toml"),
        ])
        .ok();
    place.run(["gc"]).ok();
    let spans = collector.spans();
    let traces: BTreeSet<_> = spans.values().map(|span| &span.trace_id).collect();
    let roots = spans
        .values()
        .filter(|span| spans.values().all(|other| other.span_id != span.parent_span_id));
    let calls = spans
        .values()
        .filter(|span| count(span, "gen_ai.usage.input_tokens") > 0);
    assert_eq!(
        (traces.len(), roots.count(), calls.count()),
        (1, 1, 14),
        "{:?}",
        names(&spans)
    );
}
