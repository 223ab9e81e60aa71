//! Sends a thousand canary secrets along every path that a secret can take. None may appear outside its source: in the
//! data directory, results, evals, exports, terminal output, logs or model requests.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use aho_corasick::AhoCorasick;
use anthill_kit::cli::Workplace;
use anthill_kit::extent::extent;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use rusqlite::Connection;
use rusqlite::types::ValueRef;
use serde_json::Value;

use super::programs::workplace;

/// Returns the number of secrets. They take twelve forms in turn.
fn count() -> u64 {
    extent(120, 1000)
}

/// How many of them one program or page is given.
const GROUP: usize = 50;

/// The folder of those that are taken from files; the others stand in the environment.
const SOURCES: &str = "secrets";

/// How packed bytes begin.
const PACKED: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// The files of the bundles below.
const PROGRAMS: [(&str, &str); 5] = [
    ("programs/tell.awk", include_str!("canaries/tell.awk")),
    ("programs/tell", include_str!("canaries/tell.sh")),
    ("programs/work", include_str!("canaries/work.sh")),
    ("programs/check", include_str!("canaries/check.sh")),
    (
        "contracts/how.json",
        r#"{"type": "object", "properties": {"how": {"type": "string"}}, "required": ["how"]}"#,
    ),
];

/// Sixteen digits that stand in the secret with this number, and in those that hold it.
fn digits(number: u64) -> String {
    format!("{:016x}", (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Four of them, for long secrets.
fn long_digits(number: u64) -> [String; 4] {
    [1, 2, 3, 4].map(|part| digits(number * 1000 + part))
}

/// The secret with this number. Of twelve in a row, each has another shape.
fn secret(number: u64) -> String {
    let digits = digits(number);
    match number % 12 {
        0 => format!("Sk-{digits}"),
        1 => format!("p\"{digits}\\u/&<>'$%\\"),
        2 => format!("schlüssel-{digits}-鍵😀"),
        // No line says anything by itself.
        3 => [&digits[..4], &digits[4..8], &digits[8..12], &digits[12..]].join("\n"),
        4 => {
            let lines = long_digits(number).map(|digits| digits.repeat(4)).join("\n");
            format!("-----BEGIN KEY-----\n{lines}\n-----END KEY-----")
        }
        5 => STANDARD.encode(format!("me:{digits}")),
        6 => format!("{{\"user\":\"{digits}\",\"n\":[1,2]}}"),
        7 => format!("{}.{digits}", secret(number - 7)),
        8 => format!("a pass phrase {digits} + more"),
        9 => format!("100%41%2F{digits}%"),
        10 => long_digits(number).join("-").repeat(3),
        _ => digits[..14].to_owned(),
    }
}

/// What tells of the secret with this number.
fn parts(number: u64) -> Vec<String> {
    match number % 12 {
        3 => vec![secret(number), digits(number)],
        4 | 10 => long_digits(number).into(),
        11 => vec![secret(number)],
        _ => vec![digits(number)],
    }
}

/// The ways in which a text is looked for.
fn written(text: &str) -> Vec<String> {
    let bytes = text.as_bytes();
    let each = |write: fn(&u8) -> String| bytes.iter().map(write).collect::<String>();
    let mut written = vec![
        text.to_owned(),
        Value::from(text).to_string().trim_matches('"').to_owned(),
        each(|byte| format!("{byte:02x}")),
        each(|byte| format!("{byte:02X}")),
        each(|byte| format!("%{byte:02X}")),
        each(|byte| format!("%{byte:02x}")),
        each(|byte| format!("\\u{byte:04x}")),
    ];
    // In a longer text it begins at any of three places of a group, and shares letters with what stands beside it.
    for (before, first) in [(0, 0), (1, 2), (2, 3)] {
        let encoded = STANDARD_NO_PAD.encode([&vec![0; before], bytes].concat());
        let last = encoded.len() - usize::from(!(before + bytes.len()).is_multiple_of(3));
        written.push(encoded[first..last].to_owned());
    }
    written
}

/// Looks for all secrets at once.
struct Watch(AhoCorasick);

static WATCH: LazyLock<Watch> = LazyLock::new(|| {
    let all = (0..count()).flat_map(parts).flat_map(|part| written(&part));
    Watch(AhoCorasick::new(all).expect("they are short"))
});

impl Watch {
    /// Fails where a text tells of a secret.
    #[track_caller]
    fn check(&self, place: &str, text: &[u8]) {
        if let Some(found) = self.0.find(text) {
            let around = &text[found.start().saturating_sub(200)..found.end()];
            panic!("{place} tells of a secret: {}", String::from_utf8_lossy(around));
        }
    }

    /// The same for all files below a folder, their names, and what is packed in them.
    fn check_folder(&self, folder: &Path) {
        let mut files = Vec::new();
        gather_files(folder, &mut files);
        for path in &files {
            let name = path.display().to_string();
            self.check("the name of a file", name.as_bytes());
            self.check_packed(&name, &fs::read(path).expect("it can be read"));
        }
        // To open one may take files away that stand beside it.
        for path in files.iter().filter(|path| is_database(path)) {
            self.check_rows(path);
        }
    }

    fn check_packed(&self, place: &str, bytes: &[u8]) {
        self.check(place, bytes);
        if bytes.starts_with(PACKED) {
            let plain = zstd::decode_all(bytes).expect("it is whole");
            self.check(place, &plain);
        }
    }

    fn check_rows(&self, path: &Path) {
        let database = Connection::open(path).expect("a database");
        let tables = database.prepare("SELECT name FROM sqlite_schema WHERE type = 'table'");
        let mut tables = tables.expect("every database has this table");
        let names = tables.query_map([], |row| row.get::<_, String>(0));
        for name in names.expect("a list") {
            let name = name.expect("a name");
            let asked = database.prepare(&format!("SELECT * FROM \"{name}\""));
            let mut asked = asked.expect("a table");
            let columns = asked.column_count();
            let mut rows = asked.query([]).expect("rows");
            while let Some(row) = rows.next().expect("a row") {
                for column in 0..columns {
                    let value = row.get_ref(column).expect("a column");
                    if let ValueRef::Text(bytes) | ValueRef::Blob(bytes) = value {
                        self.check_packed(&name, bytes);
                    }
                }
            }
        }
    }
}

/// The files below a folder, without those that secrets are taken from.
fn gather_files(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("it is there") {
        let path = entry.expect("it is there").path();
        if !path.is_dir() {
            files.push(path);
        } else if !path.ends_with(SOURCES) {
            gather_files(&path, files);
        }
    }
}

fn is_database(path: &Path) -> bool {
    fs::read(path).is_ok_and(|bytes| bytes.starts_with(b"SQLite format 3"))
}

/// The variable, and the header, that holds the secret with this number.
fn name(number: u64) -> String {
    format!("C{number:04}")
}

/// A folder with the programs, and with the secrets where they are taken from.
fn with_secrets() -> Workplace {
    let mut place = workplace();
    for (path, text) in PROGRAMS {
        place.write(path, text);
    }
    for number in 0..count() {
        if number.is_multiple_of(2) {
            place = place.with_variable(&name(number), &secret(number));
        } else {
            place.write(Path::new(SOURCES).join(name(number)), secret(number));
        }
    }
    place
}

/// Names of secrets with the places that they are taken from; `sign` stands between them, as in TOML or in YAML.
fn given(place: &Workplace, numbers: &[u64], sign: &str) -> String {
    let each = numbers.iter().map(|number| {
        let name = name(*number);
        let of = if number.is_multiple_of(2) {
            format!("env:{name}")
        } else {
            format!("file:{}", place.path(SOURCES).join(&name).display())
        };
        format!("{name}{sign}\"{of}\"")
    });
    each.collect::<Vec<_>>().join(", ")
}

/// Writes a tool `tN` for each group of secrets, which is given these.
fn write_tools(place: &Workplace, groups: &[&[u64]], run: impl Fn(String) -> String) {
    for (group, numbers) in groups.iter().enumerate() {
        let run = run(given(place, numbers, " = "));
        let tool = format!("description = \"Tells something.\"\narguments = \"how\"\n{run}\n");
        place.write(format!("tools/t{group}.toml"), tool);
    }
}

/// Writes a job in which the roles `r0`, `r1` and so on work, and another one puts together what they have made.
fn write_job(place: &Workplace, roles: usize, model: &str) {
    let node = |role: usize| {
        format!("[[plan.nodes]]\nid = \"r{role}\"\nkind = \"agent\"\nrole = \"r{role}\"\nreview = true\n")
    };
    let nodes: String = (0..roles).map(node).collect();
    let deps: Vec<String> = (0..roles).map(|role| format!("\"r{role}\"")).collect();
    let job = format!(
        "name = \"job\"\ngoal = \"Tell.\"\nshape = \"plan\"\nbundle = \".\"\n{model}{nodes}\
         [[plan.nodes]]\nid = \"all\"\nkind = \"reduce\"\nrole = \"all\"\ndeps = [{}]\n",
        deps.join(", ")
    );
    let all = "---\nanthill:\n  input: outputs\n  run: {program: [cat], speaks: text}\n  output: text\n---\n";
    place.write("bundle.toml", "name = \"told\"\n");
    place.write("roles/all.md", all);
    place.write("job.toml", job);
}

/// Looks at everything that a job has left, and at what all commands tell of it.
#[track_caller]
fn check_all(place: &Workplace, run: &Finished) {
    WATCH.check("the terminal", run.stdout().as_bytes());
    WATCH.check("the log", run.stderr().as_bytes());
    for command in [
        "job list --json",
        "job show job_ --json",
        "job events job_ --json",
        "artifact list job_ --json",
        "audit verify --json",
        "bundle show . --json",
        "doctor --json",
        "eval record job",
        "knowledge list --json",
        "knowledge export known",
    ] {
        let told = place.run(command.split(' '));
        told.ok();
        WATCH.check(command, told.stdout().as_bytes());
        WATCH.check(command, told.stderr().as_bytes());
    }
    WATCH.check_folder(&place.path(""));
}

/// Fails where one of these secrets was not on its way at all: its name stands in its place.
#[track_caller]
fn assert_named(numbers: &[u64], told: &str) {
    for number in numbers {
        let name = format!("[{}]", name(*number));
        assert!(told.contains(&name), "{name} is missing: {}", secret(*number));
    }
}

/// The test of the tests below.
#[test]
fn detector_matches_every_canary() {
    for number in 0..count() {
        let secret = secret(number);
        assert!(WATCH.0.is_match(&secret), "{secret}");
    }
}

/// Programs are given them as tools, roles and checks, and tell them wherever a program can.
#[test]
fn programs_leak_no_secret() {
    let place = with_secrets();
    let numbers: Vec<u64> = (0..count()).collect();
    let groups: Vec<&[u64]> = numbers.chunks(GROUP).collect();
    write_tools(&place, &groups, |secrets| {
        format!("effect = \"pure\"\nprogram = [\"sh\", \"programs/tell\"]\nsecrets = {{ {secrets} }}")
    });
    for (group, numbers) in groups.iter().enumerate() {
        let secrets = given(&place, numbers, ": ");
        let work = format!("sh, programs/work, t{group}, result, error, names");
        let role = format!(
            "---\ntools: [t{group}]\nanthill:\n  run: {{program: [{work}], secrets: {{{secrets}}}}}\n  output: json\n  \
             checks: [{{program: [sh, programs/check], secrets: {{{secrets}}}}}]\n---\n"
        );
        place.write(format!("roles/r{group}.md"), role);
    }
    write_job(&place, groups.len(), "");
    let run = place.run(["run", "job.toml", "--log", "trace"]);
    run.ok();
    let made = place.read("anthill-out/job/job.md");
    assert!(
        made.contains("round-two"),
        "each check has rejected the first work"
    );
    assert_named(&numbers, &made);
    check_all(&place, &run);
}

/// Answers with the headers of a request, in all ways: as a page, as an error, or as the place of another page.
fn repeat(call: &Call) -> Response {
    let sent = (0..count()).filter_map(|number| call.header(&name(number).to_lowercase()));
    let sent: Vec<&str> = sent.collect();
    let said: Vec<String> = sent.iter().flat_map(|secret| written(secret)).collect();
    match call.target() {
        "/result" => Response::status(200, "text/plain", said.join("\n")),
        "/error" => Response::status(404, "text/plain", said.join("\n")),
        _ => {
            // A scheme is lowercased and quoted in the error as a host is, but no client looks it up.
            let scheme = sent.iter().find(|secret| secret.starts_with("Sk-"));
            let place = format!("{}.page://127.0.0.1:9/", scheme.unwrap_or(&"other"));
            Response::status(302, "", "").header("location", &place)
        }
    }
}

/// Pages are sent them in headers, and repeat them.
#[test]
fn http_tools_leak_no_secret() {
    let place = with_secrets();
    let server = ModelServer::start(repeat);
    let host = server.url().replace("http://", "");
    let fits = |number: &u64| secret(*number).bytes().all(|byte| (b' '..=b'~').contains(&byte));
    let (fitting, others): (Vec<u64>, Vec<u64>) = (0..count()).partition(fits);
    let groups: Vec<&[u64]> = fitting.chunks(GROUP).chain(others.chunks(GROUP)).collect();
    write_tools(&place, &groups, |secrets| {
        format!(
            "effect = \"read\"\nurl = \"http://{host}/{{how}}\"\nhosts = [\"{host}\"]\nheaders = {{ {secrets} }}"
        )
    });
    for group in 0..groups.len() {
        let work = format!("sh, programs/work, t{group}, result, error, place");
        let role =
            format!("---\ntools: [t{group}]\nanthill:\n  run: {{program: [{work}]}}\n  output: json\n---\n");
        place.write(format!("roles/r{group}.md"), role);
    }
    write_job(&place, groups.len(), "");
    let run = place.run(["run", "job.toml", "--log", "trace"]);
    run.ok();
    let made = place.read("anthill-out/job/job.md");
    assert_named(&fitting, &made);
    assert!(made.contains("expected one line of text"), "some fit no header");
    assert!(made.contains("].page"), "a page has led elsewhere");
    check_all(&place, &run);
}

/// Asks for every tool that is offered, and then answers.
fn ask_all(call: &Call) -> Response {
    if !call.tool_outcomes().is_empty() {
        return call.says(r#"{"how": "they told nothing"}"#);
    }
    let tools = call.body()["tools"].as_array().into_iter().flatten();
    let names = tools.filter_map(|tool| tool["function"]["name"].as_str());
    let asks: Vec<ToolAsk<'_>> = names
        .filter(|name| name.starts_with('t'))
        .map(|name| ToolAsk {
            id: name,
            name,
            args: r#"{"how": "result"}"#,
        })
        .collect();
    call.asks(&asks)
}

/// What tools tell stands in the next question to a model.
#[test]
fn model_requests_contain_no_secret() {
    let place = with_secrets();
    let numbers: Vec<u64> = (0..count()).collect();
    let groups: Vec<&[u64]> = numbers.chunks(GROUP).collect();
    write_tools(&place, &groups, |secrets| {
        format!("effect = \"pure\"\nprogram = [\"sh\", \"programs/tell\"]\nsecrets = {{ {secrets} }}")
    });
    let names: Vec<String> = (0..groups.len()).map(|group| format!("t{group}")).collect();
    let roles = names.chunks(4);
    for (number, tools) in roles.clone().enumerate() {
        let tools = tools.join(", ");
        let role =
            format!("---\ntools: [{tools}]\nanthill:\n  output: how\n---\nSay what your tools tell.\n");
        place.write(format!("roles/r{number}.md"), role);
    }
    write_job(&place, roles.len(), "model = \"fake/m\"\n");
    let server = ModelServer::start(ask_all);
    server.configure(&place, Protocol::Openai, "");
    let run = place.run(["run", "job.toml", "--config", "anthill.toml", "--log", "trace"]);
    run.ok();
    let asked: String = server
        .calls()
        .iter()
        .map(|call| call.body().to_string())
        .collect();
    assert_named(&numbers, &asked);
    WATCH.check("a question to a model", asked.as_bytes());
    let shown = place.run(["job", "show", "job_", "--json"]).json();
    for task in shown["tasks"].as_array().expect("a list") {
        let id = task["task_id"].as_str().expect("an id");
        let told = place.run(["job", "transcript", "job_", id]);
        WATCH.check("a transcript", told.stdout().as_bytes());
    }
    check_all(&place, &run);
}
