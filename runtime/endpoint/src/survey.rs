//! Inspects a request for cost: its size, and the features that change its price or reach outside the model.

use anthill_contracts::ports::model::{ModelApi, RawRequest, ResolvedRequestData};
use anthill_contracts::ports::tool::json_bytes;

use crate::json::{Object, Raw, is_empty};

/// Fields that raise the price, run something at the provider, choose another model, or lift the output
/// limit. `plugins` and the fields after it belong to gateways and self-hosted servers.
const GUARDED_FIELDS: [&str; 25] = [
    "audio",
    "background",
    "container",
    "conversation",
    "fallbacks",
    "inference_geo",
    "mcp_servers",
    "modalities",
    "n",
    "prompt",
    "service_tier",
    "speed",
    "thread",
    "web_search_options",
    "plugins",
    "api_base",
    "base_url",
    "best_of",
    "extra_body",
    "max_new_tokens",
    "models",
    "n_cmpl",
    "n_predict",
    "preset",
    "search_parameters",
];

/// Features that no operator can allow. They either refer to objects that other tenants may have stored, or
/// create something that outlives the response.
pub const NEVER_ALLOWED: [&str; 4] = ["background", "container", "conversation", "thread"];

/// The types of tools that the client runs, without the date that Anthropic appends.
const CLIENT_TOOLS: [&str; 9] = [
    "apply_patch",
    "bash",
    "computer",
    "computer_use_preview",
    "custom",
    "function",
    "local_shell",
    "memory",
    "text_editor",
];

/// Maximum nesting depth of parts: a message, a tool result, a document, and its content.
const DEPTH_MAX: usize = 4;

/// Whether a field has the value that the APIs assume without it.
pub(crate) fn is_default(name: &str, json: &str) -> bool {
    let value: serde_json::Value = serde_json::from_str(json).unwrap_or_default();
    match name {
        "n" | "top_p" => value.as_f64() == Some(1.0),
        "frequency_penalty" | "presence_penalty" | "top_logprobs" => value.as_f64() == Some(0.0),
        "background" | "logprobs" => value == false,
        "parallel_tool_calls" => value == true,
        "service_tier" => value == "auto" || value == "default" || value == "standard_only",
        "speed" => value == "standard",
        "inference_geo" => value == "global",
        "truncation" => value == "disabled",
        "modalities" => value == serde_json::json!(["text"]),
        "include" => value == serde_json::json!(["reasoning.encrypted_content"]),
        _ => false,
    }
}

/// Measures a request and finds the features in it that need an operator's permission. Stores both in
/// `request.resolved`. References must already be resolved.
pub fn survey(request: &mut RawRequest) {
    let mut found = ResolvedRequestData::default();
    let fields = Object::parse(&request.fields);
    for (name, value) in fields.fields() {
        if GUARDED_FIELDS.contains(&name)
            && !is_default(name, value.get())
            && (!is_empty(value) || name == "web_search_options")
        {
            found.guarded.insert(name.to_owned());
        }
    }
    if fields.object("reasoning").text("mode") == "pro" {
        found.guarded.insert("reasoning.mode".to_owned());
    }
    scan_tools(&fields, &mut found, 0);
    let mut hidden_bytes = 0;
    if request.api != ModelApi::Embeddings {
        for item in request.conversation() {
            hidden_bytes += scan_part(&Object::parse(item), &mut found, 0);
        }
    }
    let states = request
        .resolved
        .states
        .values()
        .map(|state| json_bytes(&state.value));
    let bytes: usize = request.conversation().iter().map(String::len).chain(states).sum();
    let resolved = &mut request.resolved;
    resolved.text_bytes = (bytes + request.fields.len()).saturating_sub(hidden_bytes);
    resolved.file_bytes = found.file_bytes;
    resolved.images = found.images;
    resolved.guarded = found.guarded;
}

/// Records the tools in a request, item or namespace that run at the provider. A tool of unknown type is
/// assumed to run there.
fn scan_tools(holder: &Object, found: &mut ResolvedRequestData, depth: usize) {
    for tool in holder.read::<Vec<Raw>>("tools") {
        let tool = Object::parse(tool.get());
        let kind = tool.text("type");
        let name = kind.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '_');
        let runs_at_client = match name {
            "namespace" if depth < DEPTH_MAX => {
                scan_tools(&tool, found, depth + 1);
                true
            }
            "shell" => ["", "local"].contains(&tool.object("environment").text("type").as_str()),
            "tool_search" => tool.text("execution") == "client",
            _ => name.is_empty() || CLIENT_TOOLS.contains(&name),
        };
        if !runs_at_client {
            found.guarded.insert(name.to_owned());
        }
        if !tool.text("container").is_empty() || tool.object("environment").get("container_id").is_some() {
            found.guarded.insert("container".to_owned());
        }
    }
}

/// Records the images and files in an item or part, and returns their size in bytes.
fn scan_part(part: &Object, found: &mut ResolvedRequestData, depth: usize) -> usize {
    let kind = part.text("type");
    let source = match kind.as_str() {
        "file" => &part.object("file"),
        "image" | "document" => &part.object("source"),
        _ => part,
    };
    scan_tools(part, found, 0);
    if source.get("file_id").is_some() {
        found.guarded.insert("file_id".to_owned());
    }
    let is_image = ["image", "image_url", "input_image", "computer_screenshot"].contains(&kind.as_str());
    if is_image || ["file", "input_file", "document"].contains(&kind.as_str()) {
        let urls = [
            source.text("image_url"),
            source.object("image_url").text("url"),
            source.text("file_url"),
            source.text("url"),
        ];
        let data = source.text("file_data");
        let is_remote = |url: &String| !url.is_empty() && !url.starts_with("data:");
        if urls.iter().any(is_remote) || data.contains("://") {
            found
                .guarded
                .insert(if is_image { "image_url" } else { "file_url" }.to_owned());
        }
        let encoded = source.get("data").filter(|_| source.text("type") == "base64");
        let bytes = urls.iter().map(String::len).sum::<usize>()
            + data.len()
            + encoded.map_or(0, |data| data.get().len());
        found.images += usize::from(is_image);
        found.file_bytes += if is_image { 0 } else { bytes };
        return bytes + scan_inner_parts(source, found, depth);
    }
    if ["input_audio", "audio_url", "video_url", "input_video"].contains(&kind.as_str()) {
        found.guarded.insert(kind);
    }
    scan_inner_parts(part, found, depth)
}

fn scan_inner_parts(holder: &Object, found: &mut ResolvedRequestData, depth: usize) -> usize {
    let values = ["content", "output"]
        .into_iter()
        .filter_map(|name| holder.get(name));
    let mut bytes = 0;
    for value in values.filter(|_| depth < DEPTH_MAX) {
        let parts: Vec<Raw> = match value.get().as_bytes()[0] {
            b'[' => serde_json::from_str(value.get()).unwrap_or_default(),
            b'{' => vec![value.to_owned()],
            _ => Vec::new(),
        };
        for inner in parts {
            bytes += scan_part(&Object::parse(inner.get()), found, depth + 1);
        }
    }
    bytes
}

/// Whether a field is one that an operator has to allow.
pub(crate) fn is_guarded(name: &str) -> bool {
    GUARDED_FIELDS.contains(&name) || name == "reasoning.mode"
}

/// Whether the provider may bill input that the request's size does not reflect, such as a fetched file or search results.
pub fn has_hidden_input(request: &RawRequest) -> bool {
    !request.resolved.guarded.is_empty()
        || request.resolved.file_bytes + request.resolved.images > 0
        || may_compact(request)
}

/// Whether the provider may summarize the conversation first, which reads the prompt a second time.
fn may_compact(request: &RawRequest) -> bool {
    Object::parse(&request.fields)
        .get("context_management")
        .is_some_and(|edits| edits.get().contains("compact"))
}

/// Whether a request uses `OpenAI`'s long cache, whose writes cost twice as much and are not reported separately.
pub fn writes_long_cache(request: &RawRequest) -> bool {
    let ttl = Object::parse(&request.fields)
        .object("prompt_cache_options")
        .text("ttl");
    !["", "5m", "30m"].contains(&ttl.as_str())
}

/// Returns the worst-case surcharge on the prompt, as a multiple of its normal price. Writing to a long-lived prompt cache
/// doubles the price, and so does compaction, so the result is 0, 1 or 3.
pub fn extra_prompt_charges(request: &RawRequest) -> u64 {
    let mut texts = request.conversation().iter().chain([&request.fields]);
    let is_long =
        writes_long_cache(request) || texts.any(|json| json.contains("\"ttl\"") && json.contains("\"1h\""));
    (1 + u64::from(is_long)) * (1 + u64::from(may_compact(request))) - 1
}
