//! Tool names, as used to grant tools to roles and to match them in policies.

use crate::digest::Digest;
use crate::job::wait::DELEGATE;
use crate::job::web::{WEB_FETCH, WEB_SEARCH};
use crate::ports::tool::{TOOL_NAME_CHARS_MAX, is_tool_name};

/// The default tools of an agent file that has no `tools` key. Tools that change files are offered only in a job with a
/// workspace.
pub const DEFAULTS: [&str; 9] = [
    "bash",
    "edit_file",
    "glob",
    "grep",
    "list_files",
    "read_file",
    "search",
    "show_changes",
    "write_file",
];

/// The tool name that coding assistants use for skills. It matches `read_skill` and `run_skill_script`.
pub const SKILL: &str = "skill";

/// Maps the tool names of coding assistants to the equivalent built-in tools. Each key is a space-separated
/// list of lowercase names.
pub const ALIASES: [(&str, &[&str]); 11] = [
    (
        "read read/* read/readfile search/readfile readfile view notebookread",
        &["read_file"],
    ),
    (
        "grep grep_search search/textsearch textsearch codebase search/codebase semantic_search usages search/usages",
        &["grep", "search"],
    ),
    (
        "glob file_search search/filesearch filesearch findtestfiles",
        &["glob", "list_files"],
    ),
    (
        "ls list list_dir search/listdirectory listdirectory",
        &["list_files"],
    ),
    (
        "search search/*",
        &["glob", "grep", "list_files", "read_file", "search"],
    ),
    (
        "write create createfile create_file edit/createfile edit/createdirectory",
        &["write_file"],
    ),
    (
        "multiedit patch str_replace replace_string_in_file",
        &["edit_file"],
    ),
    (
        "edit edit/* editfiles edit/editfiles",
        &["edit_file", "write_file"],
    ),
    (
        "bash shell terminal terminalcommand execute execute/* runcommands runinterminal run_in_terminal execute/runinterminal \
         runcommands/runinterminal runtasks execute/createandruntask",
        &["bash"],
    ),
    ("changes search/changes git_diff git_status", &["show_changes"]),
    ("all", &DEFAULTS),
];

/// Returns [`ALIASES`], followed by the aliases of `delegate` and the web tools.
pub fn aliases() -> impl Iterator<Item = (&'static str, &'static [&'static str])> {
    let others: [(&str, &[&str]); 3] = [
        (
            "task agent agent/* agent/runsubagent runsubagent custom-agent",
            &[DELEGATE],
        ),
        ("webfetch web/fetch", &[WEB_FETCH]),
        ("websearch", &[WEB_SEARCH]),
    ];
    ALIASES.into_iter().chain(others)
}

/// Returns the built-in tools that correspond to a coding assistant's tool name.
pub fn resolve_alias(name: &str) -> &'static [&'static str] {
    let is_alias = |names: &str| names.split(' ').any(|alias| alias.eq_ignore_ascii_case(name));
    let found = aliases().find(|(names, _)| is_alias(names));
    found.map_or(&[], |(_, tools)| tools)
}

/// Number of leading characters that are kept when a tool name is too long for providers. A hash replaces the rest.
const PREFIX_CHARS: usize = 55;

/// Returns the name under which an MCP server's tool is offered, shortened if necessary. It always contains the
/// server's full name.
pub fn mcp_tool_name(server: &str, tool: &str) -> String {
    let name = full_mcp_tool_name(server, tool);
    if full_mcp_tool_name(server, "").len() > PREFIX_CHARS {
        name
    } else {
        shorten_name(&name)
    }
}

/// Like [`mcp_tool_name`], but never shortens the name.
pub fn full_mcp_tool_name(server: &str, tool: &str) -> String {
    let is_replaced = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
    format!("mcp__{server}__{tool}").replace(is_replaced, "_")
}

/// Shortens a tool name to the length that providers accept.
pub fn shorten_name(name: &str) -> String {
    if name.len() <= TOOL_NAME_CHARS_MAX {
        return name.to_owned();
    }
    let hash = Digest::of(name.as_bytes()).to_string();
    format!("{name:.PREFIX_CHARS$}_{}", &hash[hash.len() - 8..])
}

/// Whether `name` matches `tool`: literally, as an alias, or as a group such as all tools of a server.
pub fn matches_tool(name: &str, tool: &str) -> bool {
    if name == tool {
        return true;
    }
    if !tool.starts_with("mcp__") {
        let is_of_skills =
            name.eq_ignore_ascii_case(SKILL) && ["read_skill", "run_skill_script"].contains(&tool);
        return is_of_skills || (!DEFAULTS.contains(&name) && resolve_alias(name).contains(&tool));
    }
    match (name.split_once('/'), name.strip_prefix("mcp__")) {
        (Some((server, "*")), _) => tool.starts_with(&mcp_tool_name(server, "")),
        (Some((server, own)), _) => tool == mcp_tool_name(server, own),
        (None, Some(server)) => {
            tool == shorten_name(name) || tool.starts_with(&mcp_tool_name(server.trim_end_matches("__*"), ""))
        }
        (None, None) => false,
    }
}

/// Whether `name` is a syntactically valid tool name, alias or group.
pub fn is_well_formed(name: &str) -> bool {
    let is_plain = |part: &str| {
        !part.is_empty() && !part.contains(|letter: char| "*(/".contains(letter) || letter.is_whitespace())
    };
    let is_of_server = match name.split_once('/') {
        Some((server, tool)) => is_plain(server) && (tool == "*" || is_plain(tool)),
        None => name.starts_with("mcp__") && is_tool_name(&shorten_name(name.trim_end_matches("__*"))),
    };
    crate::id::is_name(name)
        || is_of_server
        || name.eq_ignore_ascii_case(SKILL)
        || !resolve_alias(name).is_empty()
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    full_mcp_tool_name as in_full, matches_tool as stands_for, mcp_tool_name as of_server,
    resolve_alias as aliased,
};
