//! Tests of tenant isolation: one tenant's canary string never appears in a response to another, and another tenant's
//! resources are reported as not found.

use std::collections::{BTreeMap, BTreeSet};

use anthill_kit::wait::wait_for;
use serde_json::{Value, json};
use tar::EntryType;

use super::keys::described;
use super::rig::{Reply, Served};
use super::uploads::{archive, send};
use crate::cli::workplace;

/// The word. It names a job, a document, a bundle, a key and a signal of its tenant, and stands in their texts.
const SECRET: &str = "zyxcanary";

/// The name of a bundle that the first tenant has pushed.
const PUSHED: &str = "aviary";

/// Methods that are tried at every path, described or not.
const METHODS: [&str; 2] = ["HEAD", "PUT"];

/// What begins the ids that a path or a body can name.
const KINDS: [&str; 4] = ["job_", "task_", "signal_", "b3:"];

/// What the program of the bundle does.
const PROGRAM: &str = "read -r task\necho '{\"fail\": {\"message\": \"the zyxcanary has flown\"}}'\n";

/// A tenant as its caller sees it.
struct Tenant<'a> {
    served: &'a Served,
    key: String,
}

impl Tenant<'_> {
    fn call(&self, request: (&str, &str), body: Option<&Value>) -> Reply {
        self.served.call(request, Some(&self.key), body)
    }

    #[track_caller]
    fn ask(&self, request: (&str, &str), body: Option<&Value>) -> Value {
        let reply = self.call(request, body);
        assert_eq!(reply.status, 200, "{request:?}: {}", reply.text());
        reply.json()
    }

    /// Hands in a job and waits for its end.
    fn run(&self, job: &Value) -> Value {
        let job_id = self.ask(("POST", "/v1/jobs"), Some(job))["job_id"].clone();
        let path = format!("/v1/jobs/{}", job_id.as_str().expect("an id"));
        wait_for("the end of a job", || {
            let row = self.ask(("GET", &path), None);
            (row["status"] != "running").then_some(row)
        })
    }

    /// Everything that it can read of its jobs, its knowledge and its keys.
    fn everything(&self) -> Vec<Value> {
        let mut told = vec![
            self.ask(("GET", "/v1/knowledge/signals?limit=100000"), None),
            self.ask(("GET", "/v1/keys"), None),
            self.ask(("GET", "/v1/bundles"), None),
        ];
        let jobs = self.ask(("GET", "/v1/jobs"), None);
        for job in jobs["rows"].as_array().expect("a list") {
            let job_id = job["job_id"].as_str().expect("an id");
            for part in ["tasks", "steps", "artifacts", "frames"] {
                told.push(self.ask(("GET", &format!("/v1/jobs/{job_id}/{part}")), None));
            }
        }
        told.push(jobs);
        told
    }
}

/// The ids in some answers.
fn ids(told: &[Value]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut open: Vec<&Value> = told.iter().collect();
    while let Some(value) = open.pop() {
        match value {
            Value::Array(parts) => open.extend(parts),
            Value::Object(parts) => open.extend(parts.values()),
            Value::String(text) if KINDS.iter().any(|kind| text.starts_with(kind)) => {
                found.insert(text.clone());
            }
            _ => {}
        }
    }
    found
}

/// The first tenant with its secret in every place that there is, and the second one with a job of its own.
fn tenants(served: &Served) -> [Tenant<'_>; 2] {
    let place = &served.place;
    for (path, text) in [
        (
            "theirs/zyxcanary.md",
            "The zyxcanary eats the seeds of thistles: it opens them with its beak.",
        ),
        (
            "theirs/winter.md",
            "In winter the zyxcanary eats berries as well, and saves its strength.",
        ),
        (
            "common/ants.md",
            "Ants eat the seeds of violets: they carry them to their nest.",
        ),
        (
            "common/winter.md",
            "In winter ants eat nothing, and wait for the sun to come back.",
        ),
    ] {
        place.write(path, format!("# Food\n\n{text}\n"));
    }
    place.write("tools/bundle.toml", format!("name = \"{SECRET}\"\n"));
    place.write(
        "tools/roles/teller.md",
        "---\ndescription: Tells of the zyxcanary.\nanthill:\n  input: none\n  run: {program: [sh, programs/tell.sh]}\n  \
         output: text\n---\n",
    );
    place.write("tools/programs/tell.sh", PROGRAM);
    let tenant = |name: &str, tenant: &str| Tenant {
        served,
        key: served.key(name, "admin", tenant),
    };
    let (theirs, other) = (tenant(SECRET, "first"), tenant("other", "second"));
    let read = theirs.run(&json!({
        "name": format!("{SECRET}-food"), "goal": "What does the zyxcanary eat?", "inputs": [{ "path": "theirs" }],
    }));
    assert_eq!(read["status"], "succeeded", "{read}");
    let told = theirs.run(&json!({
        "name": format!("{SECRET}-tale"), "goal": "Tell of the zyxcanary.", "bundle": "tools",
    }));
    assert_eq!(told["status"], "failed", "{told}");
    let asked = theirs.run(&json!({
        "name": format!("{SECRET}-flight"), "goal": "Let the zyxcanary fly.", "bundle": "tools", "shape": "plan",
        "plan": { "nodes": [
            { "id": "may", "kind": "ask", "instructions": "May the zyxcanary fly?", "choices": ["yes", "no"] },
            { "id": "end", "kind": "join", "deps": ["may"], "when": { "of": "may", "is": "yes" } },
        ] },
    }));
    assert_eq!(asked["reason"], "unanswered", "{asked}");
    push(&theirs);
    let signal = json!({
        "scope": "read/markdown",
        "proposal": {
            "polarity": "do", "body": { "text": { "text": "Ask the zyxcanary first." } }, "source": SECRET,
        },
    });
    theirs.ask(("POST", "/v1/knowledge/signals"), Some(&signal));
    let own = other.run(&json!({
        "name": "ants", "goal": "What do ants eat?", "inputs": [{ "path": "common" }],
    }));
    assert_eq!(own["status"], "succeeded", "{own}");
    [theirs, other]
}

/// Pushes a bundle that speaks of the secret.
fn push(tenant: &Tenant<'_>) {
    let client = workplace().with_variable("ANTHILL_KEY", &tenant.key);
    client.write("birds/bundle.toml", format!("name = \"{PUSHED}\"\n"));
    client.write(
        "birds/roles/keeper.md",
        "---\nanthill:\n  input: none\n---\nFeed the zyxcanary.\n",
    );
    let url = format!("http://{}", tenant.served.http);
    client.run(["bundle", "push", "birds", "--server", &url]).ok();
}

/// Bodies that name what belongs to the first tenant.
fn bodies(theirs: &BTreeSet<String>) -> Vec<Value> {
    let of = |kind: &'static str| theirs.iter().filter(move |id| id.starts_with(kind));
    let job = json!({ "name": "theft", "goal": "What does it say?" });
    let with = |key: &str, value: Value| {
        let mut job = job.clone();
        job[key] = value;
        job
    };
    let mut bodies = vec![
        json!({}),
        json!({ "rating": "harmful" }),
        json!({ "text": "yes" }),
        json!({ "is_kept": true }),
        json!({ "steps": 1 }),
        json!({ "what": { "tenant": "first" } }),
        json!({ "scope": "read/markdown", "text": "Which bird is asked first?" }),
        with("tenant", json!("first")),
        with("bundle", json!(PUSHED)),
    ];
    bodies.extend(of("b3:").flat_map(|digest| {
        let upload = with("inputs", json!([{ "path": format!("upload/{digest}") }]));
        let bundle = with("bundle", json!(format!("x@{digest}")));
        [upload, bundle, json!({ "address": digest })]
    }));
    bodies.extend(of("job_").map(|job_id| json!({ "scope": format!("job:{job_id}") })));
    bodies
        .extend(of("task_").map(|task| json!({ "invalid": { "task_id": task, "because": "it is wrong" } })));
    bodies.extend(of("signal_").map(|signal| json!({ "what": { "signal": signal } })));
    bodies
}

/// Those of these bodies that may suit a request as the daemon describes it, and none at all.
fn fitting<'a>(document: &Value, method: &str, path: &str, bodies: &'a [Value]) -> Vec<Option<&'a Value>> {
    let taken = &document["paths"][path][method.to_lowercase()]["requestBody"]["content"];
    let schema = &taken["application/json"]["schema"];
    let named = schema["$ref"].as_str().and_then(|place| place.rsplit('/').next());
    let schema = named.map_or(schema, |name| &document["components"]["schemas"][name]);
    let fits = |body: &&Value| {
        let mut fields = body.as_object().expect("an object").keys();
        fields.all(|field| schema["properties"].get(field).is_some())
    };
    let bodies = bodies.iter().filter(|_| method != "GET").filter(fits);
    [None].into_iter().chain(bodies.map(Some)).collect()
}

/// Every way to fill the braces of a path with these ids.
fn places(path: &str, ids: &BTreeSet<String>) -> BTreeSet<String> {
    let Some((_, rest)) = path.split_once('{') else {
        return BTreeSet::from([path.to_owned()]);
    };
    let (name, _) = rest.split_once('}').expect("a brace is closed");
    let fits = |id: &&String| match name {
        "job_id" => id.starts_with("job_"),
        "task_id" => id.starts_with("task_"),
        "signal" => id.starts_with("signal_"),
        "digest" => id.starts_with("b3:"),
        // Keys and bundles.
        "id" | "name" => !KINDS.iter().any(|kind| id.starts_with(kind)),
        _ => true,
    };
    let next = ids.iter().filter(fits);
    let next = next.map(|id| path.replacen(&format!("{{{name}}}"), id, 1));
    next.flat_map(|path| places(&path, ids)).collect()
}

/// The id of nothing that looks like this one.
fn nothing_like(id: &str) -> String {
    let kind = KINDS.into_iter().find(|kind| id.starts_with(kind));
    match kind {
        Some(kind) => format!("{kind}{}", "0".repeat(id.len() - kind.len())),
        None => "x".repeat(id.len()),
    }
}

/// A text in which nothing but its kind is left of each id; long ones may be cut off.
fn without_ids(text: &str) -> String {
    KINDS.into_iter().fold(text.to_owned(), |text, kind| {
        let mut parts = text.split(kind);
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |before, part| {
            before + kind + part.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric())
        })
    })
}

/// A caller of the second tenant, which names what the first one has.
struct Stranger<'a> {
    caller: Tenant<'a>,
    /// The ids and names that the first tenant alone has.
    theirs: &'a BTreeSet<String>,
    /// Status and text of the answers to requests that name nothing.
    of_nothing: BTreeMap<String, (u16, String)>,
}

impl<'a> Stranger<'a> {
    const fn new(caller: Tenant<'a>, theirs: &'a BTreeSet<String>) -> Self {
        Self {
            caller,
            theirs,
            of_nothing: BTreeMap::new(),
        }
    }

    /// A text in which each id of the first tenant is one of nothing.
    fn emptied(&self, text: &str) -> String {
        let ids = self.theirs.iter();
        ids.fold(text.to_owned(), |text, id| text.replace(id, &nothing_like(id)))
    }

    /// Asks, and checks that neither the word is told nor whether there is what was named.
    #[track_caller]
    fn check(&mut self, request: (&str, &str), body: Option<&Value>) {
        let reply = self.caller.call(request, body);
        check_silent(&reply, &(request, body));
        let (method, place) = request;
        let asked = body.map(Value::to_string);
        let elsewhere = self.emptied(place);
        let other = asked.as_ref().map(|text| self.emptied(text));
        if elsewhere == place && other == asked {
            return;
        }
        let told = (reply.status, without_ids(&self.emptied(&reply.text())));
        let caller = &self.caller;
        let name = format!("{method} {elsewhere} {}", other.as_deref().unwrap_or_default());
        let expected = self.of_nothing.entry(name).or_insert_with(|| {
            let body: Option<Value> =
                other.map(|text| serde_json::from_str(&text).expect("it is JSON as before"));
            let reply = caller.call((method, &elsewhere), body.as_ref());
            (reply.status, without_ids(&reply.text()))
        });
        assert_eq!(told, *expected, "{request:?} {body:?}");
    }
}

#[track_caller]
fn check_silent(reply: &Reply, request: &dyn std::fmt::Debug) {
    let told = format!("{:?} {}", reply.headers, reply.text()).to_lowercase();
    assert!(!told.contains(SECRET), "{request:?}: {told}");
    assert_ne!(reply.status, 500, "{request:?}: {told}");
}

#[test]
fn no_data_leaks_between_tenants() {
    let served = Served::start(
        "[serve.folders]\ntheirs = \"theirs\"\ncommon = \"common\"\n[serve.bundles]\ntools = \"tools\"\n",
    );
    let [theirs, other] = tenants(&served);
    let jobs = theirs.ask(("GET", "/v1/jobs"), None);
    let told = theirs.everything();
    for part in [&jobs, &told[0], &told[1]] {
        assert!(part.to_string().contains(SECRET), "void: {part}");
    }
    for part in ["has flown", "May the zyxcanary fly?", PUSHED] {
        assert!(
            json!(told).to_string().contains(part),
            "void: it is not told `{part}`"
        );
    }
    let sent = archive(&[(EntryType::Regular, "bird.md", "The zyxcanary sings.")]);
    let (_, upload) = send(&served, &theirs.key, sent.len(), &sent);
    let upload = upload["path"]
        .as_str()
        .and_then(|path| path.strip_prefix("upload/"));
    let key_ids = told[1]["rows"].as_array().expect("a list").iter();
    let key_ids = key_ids.map(|row| row["id"].as_str().expect("an id").to_owned());
    let own = ids(&other.everything());
    let mut secret: BTreeSet<String> = ids(&told).difference(&own).cloned().collect();
    secret.extend(key_ids.chain([PUSHED.to_owned(), upload.expect("an upload").to_owned()]));

    let document = served.call(("GET", "/v1/openapi.json"), Some(&other.key), None);
    let document = document.json();
    let described = described(&served);
    for role in ["viewer", "developer", "operator"] {
        let key = served.key(role, role, "second");
        let mut stranger = Stranger::new(Tenant { served: &served, key }, &secret);
        for (method, path) in &described {
            for place in places(path, &secret).iter().take(1) {
                for method in METHODS.into_iter().chain([method.as_str()]) {
                    stranger.check((method, place), None);
                }
            }
        }
    }

    // Its own job with what is the other one's is a way as well.
    let all: BTreeSet<String> = secret.union(&own).cloned().collect();
    let bodies = bodies(&secret);
    let claimed = format!("{}\r\nanthill-tenant: first", other.key);
    let mut stranger = Stranger::new(other, &secret);
    for (method, path) in &described {
        let bodies = fitting(&document, method, path, &bodies);
        for place in places(path, &all) {
            let request = (method.as_str(), place.as_str());
            for body in &bodies {
                stranger.check(request, *body);
            }
            let reply = served.call(request, Some(&claimed), None);
            check_silent(&reply, &request);
            assert_eq!(reply.status, 403, "{request:?} for another tenant: {reply:?}");
        }
    }
    for path in ["/metrics", "/readyz", "/healthz"] {
        check_silent(&served.ask_after_health(path), &path);
    }
    // None of that has touched what is the first tenant's.
    assert_eq!(theirs.ask(("GET", "/v1/jobs"), None), jobs);
}
