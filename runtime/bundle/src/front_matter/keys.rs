//! Classifies the top-level keys of front matter as supported, mistaken, or ignored with a warning.

use serde_json::{Map, Value};

/// The keys that decide what a role may do.
const ACCESS_KEYS: [&str; 7] = [
    "tools",
    "anthill",
    "disallowedTools",
    "disallowed-tools",
    "disallowed_tools",
    "permission",
    "permissions",
];

/// The keys that are valid only under `anthill`.
const ANTHILL_ONLY_KEYS: &str = "run models input takes output proposes answer compose checks rounds verified scope strategies user card \
    delegates depth_max compact_tokens spread restarts required supervise";

/// Keys that change an agent's behaviour in coding assistants.
const BEHAVIOURAL_KEYS: &str = "model mode permissionMode hooks mcpServers mcp-servers maxTurns maxSteps steps skills memory \
    background isolation effort initialPrompt temperature top_p reasoningEffort prompt disable disabled handoffs agents \
    target infer user-invocable user-invokable disable-model-invocation allowed-tools allowedTools";

/// Keys that only describe or display an agent, in lower case and without `-` and `_`.
const COSMETIC_KEYS: &str = "color colour icon emoji title displayname argumenthint hidden metadata version author authors \
    license tags keywords category categories examples created updated date source homepage url id";

/// Whether a key decides what a role may do, so that a mistake in it must not go unnoticed.
pub(super) fn controls_access(key: &str) -> bool {
    ACCESS_KEYS.contains(&key)
}

/// Whether anthill or a coding assistant acts on a key.
pub(super) fn is_agent_key(key: &str) -> bool {
    is_supported(key) || list_contains(BEHAVIOURAL_KEYS, key)
}

/// Whether a key is known to occur in agent files, even if it has no effect.
pub(super) fn is_known(key: &str) -> bool {
    is_agent_key(key) || (list_contains(COSMETIC_KEYS, key) && key != "examples")
}

/// Returns the first misplaced or misspelled key, with an error message. In a file without an `anthill` key, a typo is
/// an error only if ignoring it would widen the role's access, because coding assistants ignore unknown keys.
pub(super) fn find_mistake(keys: &Map<String, Value>) -> Option<(&str, String)> {
    let is_own_role = keys.contains_key("anthill");
    let unknown = keys.keys().filter(|key| !is_agent_key(key) && !is_cosmetic(key));
    let mut mistakes = unknown.filter_map(|key| {
        let message = if list_contains(ANTHILL_ONLY_KEYS, key) {
            is_own_role.then(|| format!("`{key}` is ignored at the top level; move it under `anthill:`"))?
        } else {
            let edits = |known: &str| strsim::damerau_levenshtein(&known.to_lowercase(), &key.to_lowercase());
            let of_own_roles = ["name", "description", "model", "tools", "anthill"].into_iter();
            let mut of_own_roles = of_own_roles.filter(|_| is_own_role);
            let meant = ACCESS_KEYS.into_iter().find(|known| edits(known) <= 1);
            let meant = meant.or_else(|| of_own_roles.find(|known| strsim::levenshtein(known, key) <= 2))?;
            format!("unknown key `{key}`; did you mean `{meant}`?")
        };
        Some((key.as_str(), message))
    });
    mistakes.next()
}

/// Returns the warning and its remedy for a key that has no effect in anthill.
pub(super) fn ignored_key_warning(key: &str, value: &Value) -> Option<(String, &'static str)> {
    let is_default = matches!(
        (key, value.as_str()),
        ("model", Some("inherit")) | ("permissionMode", Some("default"))
    );
    if is_supported(key) || is_cosmetic(key) || is_default || value.is_null() {
        return None;
    }
    let remedy = match key {
        "model" => "set `model` in the job, or `models` under `anthill:`",
        "temperature" => "set `work.temperature` in the job, or `temperature` under `anthill:`",
        "effort" | "reasoningEffort" | "reasoning_effort" => {
            "set `work.reasoning_effort` in the job, or `reasoning_effort` under `anthill:`"
        }
        "maxTurns" | "maxSteps" | "steps" => "set `work.steps_per_task_max` in the job",
        "permissionMode" | "hooks" => {
            "use a policy to restrict tool calls, and `checks` to verify the output"
        }
        "mcpServers" | "mcp-servers" => "define the tools that the role needs in a bundle's `tools/`",
        "handoffs" => "use a plan to connect roles",
        "agents" => "add `agent` to `tools`",
        "allowed-tools" | "allowedTools" => "rename it to `tools`",
        _ if list_contains(ANTHILL_ONLY_KEYS, key) || key == "fields" => "move it under `anthill:`",
        _ => "make sure that the role does not depend on it",
    };
    Some((format!("`{key}` is ignored"), remedy))
}

fn is_supported(key: &str) -> bool {
    controls_access(key) || matches!(key, "name" | "description")
}

fn is_cosmetic(key: &str) -> bool {
    list_contains(COSMETIC_KEYS, &key.to_lowercase().replace(['-', '_'], ""))
}

fn list_contains(list: &str, key: &str) -> bool {
    list.split(' ').any(|listed| listed == key)
}
