//! Captures the model requests that the test servers receive, for `tests/counterparts/check_requests.py`.
//!
//! If `ANTHILL_CAPTURE` names a directory, each process appends lines of `{"endpoint", "body"}` to its own file there.
//! Soak tests send tens of thousands of requests, so each body is reduced to the parts that determine its type, and
//! each reduced form is written only once.

use std::collections::BTreeSet;
use std::env;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::{LazyLock, Mutex, PoisonError};

use serde_json::{Value, json};

const ENDPOINTS: [&str; 4] = ["/chat/completions", "/responses", "/messages", "/embeddings"];
/// Longer strings are free text: no literal of the vendors' types is that long.
const LITERAL_BYTES_MAX: usize = 64;
/// Fields whose strings are free text, however short.
const FREE_TEXT: [&str; 13] = [
    "arguments",
    "call_id",
    "content",
    "encrypted_content",
    "id",
    "input",
    "output",
    "prompt_cache_key",
    "signature",
    "text",
    "thinking",
    "tool_call_id",
    "tool_use_id",
];
/// Fields whose objects may hold anything: schemas and tool arguments.
const FREE_OBJECTS: [&str; 4] = ["input", "input_schema", "parameters", "schema"];

/// The capture file and the lines already written to it.
type Capture = (File, BTreeSet<String>);

/// This process's capture, if requests are captured.
static CAPTURE: LazyLock<Option<Mutex<Capture>>> = LazyLock::new(|| {
    // The kit's own tests write their requests by hand.
    if cfg!(test) {
        return None;
    }
    #[expect(clippy::disallowed_methods, reason = "a switch of the tests")]
    let directory = env::var_os("ANTHILL_CAPTURE").filter(|value| !value.is_empty())?;
    let program = env::current_exe().expect("a test knows its own program");
    let program = program.file_name().unwrap_or_default().display();
    let path = Path::new(&directory).join(format!("{program}.{}.jsonl", std::process::id()));
    let file = File::options().create(true).append(true).open(path);
    let file = file.expect("ANTHILL_CAPTURE names a writable directory");
    Some(Mutex::new((file, BTreeSet::new())))
});

/// Captures the request if `target`, its path and query, is a model endpoint.
pub(crate) fn record(target: &str, body: &Value) {
    let Some((endpoint, capture)) = endpoint(target).zip(CAPTURE.as_ref()) else {
        return;
    };
    let line = format!("{}\n", json!({ "endpoint": endpoint, "body": reduced("", body) }));
    let (file, written) = &mut *capture.lock().unwrap_or_else(PoisonError::into_inner);
    if !written.contains(&line) {
        file.write_all(line.as_bytes())
            .expect("the capture can be written");
        written.insert(line);
    }
}

/// Like [`record`], for an HTTP request line and an unparsed body. A body that is not JSON is captured as null.
pub(crate) fn record_raw(line: &str, body: &[u8]) {
    let target = line.split(' ').nth(1).unwrap_or_default();
    if CAPTURE.is_some() && endpoint(target).is_some() {
        record(target, &serde_json::from_slice(body).unwrap_or_default());
    }
}

fn endpoint(target: &str) -> Option<&'static str> {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    ENDPOINTS.into_iter().find(|endpoint| path.ends_with(endpoint))
}

/// Reduces a field's value by removing free text, counts and repeated list items. Keys, types and literals are
/// preserved.
fn reduced(field: &str, value: &Value) -> Value {
    match value {
        Value::String(text) if text.len() > LITERAL_BYTES_MAX || FREE_TEXT.contains(&field) => "...".into(),
        Value::Number(number) if number.is_u64() => 1.into(),
        Value::Array(items) => {
            let mut distinct = Vec::new();
            // The items of a Responses `input` list are typed objects.
            for item in items
                .iter()
                .map(|item| reduced(if item.is_object() { "" } else { field }, item))
            {
                if !distinct.contains(&item) {
                    distinct.push(item);
                }
            }
            distinct.into()
        }
        Value::Object(_) if FREE_OBJECTS.contains(&field) => json!({}),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (name.clone(), reduced(name, value)))
            .collect(),
        _ => value.clone(),
    }
}
