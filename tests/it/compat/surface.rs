//! No name in a release's public surface disappears. Additions are allowed.
//!
//! A surface is a sorted list of names, one per line. `UPDATE_GOLDEN` never rewrites one.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;

use anthill_contracts::job::event::{BASE_FORMAT, EVENT_FORMAT, JobEvent};
use anthill_kit::cli::Workplace;
use serde_json::{Value, json};

use super::fixture::{self, RELEASES, compat_file, job_id};
use crate::cli::workplace;
use crate::observability::metrics::metric_labels;
use crate::served::rig::Served;

type Names = BTreeSet<String>;

/// This command passes its arguments on to the lab's program, so only its name is checked.
const FORWARDED: &str = "anthill bench knowledge";

/// Commands whose `--json` output is read, in this order, where a release has them. `@NAME` is the id of a fixture's job.
const JSON_COMMANDS: &str = "\
job list
job show @ended
job show @budget
job show @killed
job events @ended
job events @budget
job events @provider
job transcript @ended tides.md
job why @budget
artifact list @ended
artifact show @ended brief
audit verify
audit list
knowledge list
knowledge stats
knowledge query read/markdown
knowledge export again.export
knowledge import knowledge.export
knowledge contribute read/markdown --do Skim.
explain AH0206
doctor
plan job.toml
run job.toml
job cancel @budget
key list
key create reader
gc --dry-run";

/// The same for commands that need a daemon.
const DAEMON_COMMANDS: [&str; 4] = ["pause", "bundle list", "tenant list", "reload"];

/// Adds the commands of a program with their flags, variables and possible values, as `--help` lists them.
fn add_commands(place: &Workplace, command: &str, names: &mut Names) {
    names.insert(format!("command {command}"));
    if command == FORWARDED {
        return;
    }
    let help = place.run(command.split(' ').skip(1).chain(["--help"])).ok();
    let mut section = "";
    let mut argument = "argument";
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        let first = text.split(' ').next().unwrap_or_default();
        if indent == 0 {
            section = line;
            argument = "argument";
        } else if section.ends_with("ommands:") {
            if indent == 2 && first != "help" {
                add_commands(place, &format!("{command} {first}"), names);
            }
        } else if indent <= 6 && text.starts_with('-') {
            for flag in text.split(' ').take_while(|word| word.starts_with('-')) {
                argument = flag.trim_end_matches([',', '.']);
                names.insert(format!("flag {command} {argument}"));
            }
        } else if let Some(variable) = text.strip_prefix("[env: ") {
            names.insert(format!("variable {}", variable.trim_end_matches([']', '='])));
        } else if let Some(value) = text.strip_prefix("- ") {
            let value = value.split(':').next().unwrap_or_default();
            names.insert(format!("value {command} {argument} {value}"));
        } else if let Some(values) = text.strip_prefix("[possible values: ") {
            let values = values.trim_end_matches(']').split(", ");
            names.extend(values.map(|value| format!("value {command} {argument} {value}")));
        }
    }
}

/// Lists the fields and enum values of a JSON Schema by their paths, so that the names of its types do not matter.
struct SchemaWalk<'a> {
    document: &'a Value,
    /// References that are being followed; a recursive type ends at its second occurrence.
    open: Vec<&'a str>,
    names: Names,
}

impl<'a> SchemaWalk<'a> {
    fn names(document: &'a Value, schema: &'a Value, path: &str) -> Names {
        let mut walk = Self {
            document,
            open: Vec::new(),
            names: Names::new(),
        };
        walk.visit(schema, path);
        walk.names
    }

    fn visit(&mut self, schema: &'a Value, path: &str) {
        if let Some(reference) = schema["$ref"].as_str()
            && !self.open.contains(&reference)
        {
            let target = self.document.pointer(reference.trim_start_matches('#'));
            self.open.push(reference);
            self.visit(target.expect("a reference has a target"), path);
            self.open.pop();
        }
        for (field, schema) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}.{field}");
            self.visit(schema, &path);
            self.names.insert(path);
        }
        for value in items(&schema["enum"]).chain(schema.get("const")) {
            self.names.insert(format!("{path} = {value}"));
        }
        for key in ["oneOf", "anyOf", "allOf", "prefixItems"] {
            for schema in items(&schema[key]) {
                self.visit(schema, path);
            }
        }
        let patterns = schema["patternProperties"].as_object().into_iter().flatten();
        let elements = ["items", "additionalProperties"]
            .into_iter()
            .filter_map(|key| schema.get(key));
        for element in elements.chain(patterns.map(|(_, element)| element)) {
            self.visit(element, &format!("{path}[]"));
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Adds the routes of an `OpenAPI` document with their parameters and the fields of their bodies.
fn add_routes(document: &Value, names: &mut Names) {
    // Generated clients name their types after these.
    let schemas = document["components"]["schemas"]
        .as_object()
        .into_iter()
        .flatten();
    names.extend(schemas.map(|(name, _)| format!("openapi schema {name}")));
    for (path, methods) in document["paths"].as_object().expect("there are paths") {
        for (method, operation) in methods.as_object().expect("a path has methods") {
            let route = format!("route {method} {path}");
            for parameter in items(&operation["parameters"]) {
                names.insert(format!("{route} parameter {}", parameter["name"]));
            }
            let responses = operation["responses"].as_object().into_iter().flatten();
            let bodies = responses.map(|(status, body)| (status.as_str(), body));
            for (part, body) in bodies.chain([("request", &operation["requestBody"])]) {
                for (_, content) in body["content"].as_object().into_iter().flatten() {
                    let path = format!("{route} {part} ");
                    names.extend(SchemaWalk::names(document, &content["schema"], &path));
                }
            }
            names.insert(route);
        }
    }
}

fn add_fields(value: &Value, path: &str, names: &mut Names) {
    for (field, value) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{field}");
        add_fields(value, &path, names);
        names.insert(path);
    }
    for item in items(value) {
        add_fields(item, &format!("{path}[]"), names);
    }
}

/// Adds the fields that a command prints with `--json`, if the program has that command.
fn add_output(place: &Workplace, command: &str, names: &mut Names) {
    let words: Vec<&str> = command.split(' ').collect();
    let has = |words: &[&str]| names.contains(&format!("command anthill {}", words.join(" ")));
    let group = format!("command anthill {} ", words[0]);
    let is_group = names.iter().any(|name| name.starts_with(&group));
    if !has(&words[..=usize::from(is_group)]) {
        return;
    }
    let argument = |word: &str| match word.strip_prefix('@') {
        Some(name) => job_id(place, name),
        None => word.to_owned(),
    };
    let output = place.run(words.into_iter().chain(["--json"]).map(argument)).ok();
    for document in serde_json::Deserializer::from_str(&output).into_iter::<Value>() {
        add_fields(
            &document.expect("the output is JSON"),
            &format!("json {command} "),
            names,
        );
    }
}

/// Returns the surface of the program of a workplace, with its output for the fixture of a release.
fn surface(place: Workplace, release: &str) -> Names {
    let place = fixture::unpack(place, release);
    let mut names = Names::new();
    add_commands(&place, "anthill", &mut names);
    for name in names.clone() {
        if let Some(file) = name.strip_prefix("value anthill schema argument ") {
            let schema = place.run(["schema", file]).json();
            names.extend(SchemaWalk::names(&schema, &schema, &format!("schema {file} ")));
        }
    }
    let explained = place.run(["explain", "--json"]).json();
    for code in items(&explained["errors"]) {
        names.insert(format!("code {} exit {}", code["code"], code["exit"]));
    }
    for reason in items(&explained["reasons"]) {
        names.insert(format!("reason {}", reason["reason"]));
    }
    add_fields(&explained, "json explain ", &mut names);
    for command in JSON_COMMANDS.lines() {
        add_output(&place, command, &mut names);
    }
    // The selection is sampled from beliefs that fade with time. `knowledge list` prints the same rows.
    names.retain(|name| !name.contains(" .taken[]"));
    if names.contains("command anthill serve") {
        let served = Served::start_on_data(place, fixture::RETENTION);
        let openapi = served.call(("GET", "/v1/openapi.json"), Some(&served.admin_key), None);
        add_routes(&openapi.json(), &mut names);
        add_fields(&served.ready, "json serve .ready", &mut names);
        for command in DAEMON_COMMANDS {
            add_output(&served.place, command, &mut names);
        }
    }
    names
}

fn event_names() -> Names {
    let schema = schemars::schema_for!(JobEvent).to_value();
    SchemaWalk::names(&schema, &schema, "event ")
}

/// Returns the names of the events up to a format. After the base format, a file lists only what is new.
fn recorded_events(last: u8) -> Names {
    (BASE_FORMAT..=last)
        .flat_map(|format| recorded(&format!("events-v{format}.txt")))
        .collect()
}

fn recorded(file: &str) -> Names {
    let text = fs::read_to_string(compat_file(file));
    let text = text.unwrap_or_else(|error| panic!("tests/compat/{file}: {error}"));
    assert!(!text.is_empty(), "tests/compat/{file} is empty");
    text.lines().map(str::to_owned).collect()
}

#[track_caller]
fn assert_kept(file: &str, now: &Names) {
    let mut released = recorded(file);
    if file.starts_with("393d53f") {
        released = &released - &recorded("lost.txt");
    }
    let lost: Vec<&String> = released.difference(now).collect();
    assert!(
        lost.is_empty(),
        "programs rely on what tests/compat/{file} lists; lost: {lost:#?}"
    );
}

#[test]
fn released_public_surface_is_preserved() {
    for release in RELEASES {
        assert_kept(&format!("{release}.surface.txt"), &surface(workplace(), release));
    }
}

#[test]
fn released_metrics_and_labels_are_preserved() {
    let mut now = Names::new();
    for (metric, labels) in metric_labels() {
        now.extend(labels.iter().map(|label| format!("{metric} {label}")));
        now.insert(metric);
    }
    for release in RELEASES {
        assert_kept(&format!("{release}.metrics.txt"), &now);
    }
}

#[test]
fn every_exempted_name_has_a_reason() {
    let text = fs::read_to_string(compat_file("lost.txt")).expect("the list");
    for group in text.split("\n\n") {
        assert!(group.starts_with("# "), "no reason for {group}");
    }
}

/// `lost.txt` exempts these names because the schemas do not list them. Job files may still use them.
#[test]
fn a_job_file_with_the_names_of_393d53f_runs() {
    let place = fixture::unpack(workplace(), "393d53f");
    let old_names = r#"
shape = "plan"
output = { claims_max = 1, claims_per_document_max = 1, sections_max = 2, words_max = 100 }
plan.nodes = [
    { id = "d", kind = "documents" },
    { id = "r", kind = "map", over = "d", role = "reader", deps = ["d"] },
    { id = "b", kind = "reduce", role = "writer", deps = ["r"] },
    { id = "v", kind = "verify", deps = ["b"] },
    { id = "p", kind = "pass", deps = ["v"] },
]
"#;
    place.write("job.toml", place.read("job.toml") + old_names);
    let run = place.run(["run", "job.toml", "--json"]);
    run.ok();
    let last = run.json_lines().pop().expect("a run prints a summary");
    assert_eq!(last["summary"]["result"]["claims"], 1, "{last}");
}

/// An older program recognizes a newer journal by its format, so the events of one format never change.
#[test]
fn event_changes_require_a_new_format_version() {
    let known = recorded_events(EVENT_FORMAT);
    let now = event_names();
    let changed: Vec<&String> = known.symmetric_difference(&now).collect();
    assert!(
        changed.is_empty(),
        "raise `EVENT_FORMAT` and record the events as tests/compat/README.md describes; changed: {changed:#?}"
    );
}

#[test]
fn a_schema_lists_nested_fields_and_values_through_references() {
    let schema = json!({
        "properties": { "nodes": { "items": { "$ref": "#/$defs/Node" } } },
        "$defs": { "Node": { "properties": {
            "kind": { "oneOf": [{ "const": "ask" }, { "enum": ["join"] }] },
            "next": { "$ref": "#/$defs/Node" },
        } } },
    });
    let names: Vec<String> = SchemaWalk::names(&schema, &schema, "").into_iter().collect();
    let kinds = [".nodes[].kind = \"ask\"", ".nodes[].kind = \"join\""];
    assert_eq!(
        names,
        [".nodes", ".nodes[].kind", kinds[0], kinds[1], ".nodes[].next"]
    );
}

/// Writes a list that does not exist yet.
fn record(file: &str, names: &Names) {
    let mut out = File::create_new(compat_file(file)).expect("a recorded list is never replaced");
    for name in names {
        writeln!(out, "{name}").expect("the list is written");
    }
}

#[test]
#[ignore = "records a release; see tests/compat/README.md"]
fn record_surface() {
    #[expect(
        clippy::disallowed_methods,
        reason = "the variables name the release to record"
    )]
    let [release, program] = ["ANTHILL_RELEASE", "ANTHILL_RELEASE_PROGRAM"].map(std::env::var);
    let release = release.expect("ANTHILL_RELEASE is set");
    let place = Workplace::new(program.expect("ANTHILL_RELEASE_PROGRAM is set"));
    record(&format!("{release}.surface.txt"), &surface(place, &release));
}

#[test]
#[ignore = "records a new format of events; see tests/compat/README.md"]
fn record_events() {
    let new = &event_names() - &recorded_events(EVENT_FORMAT - 1);
    record(&format!("events-v{EVENT_FORMAT}.txt"), &new);
}
