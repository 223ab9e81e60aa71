//! Tools that only the Responses protocol has. For the other protocols, a namespace becomes a prefix of its tools' names,
//! and a tool search that the client runs becomes a function.

use anthill_contracts::job::tool_names::shorten_name;
use anthill_contracts::ports::model::RawRequest;

use crate::json::Object;

/// The type of the search tool, and the name of its function.
pub(crate) const TOOL_SEARCH: &str = "tool_search";

/// The types of the conversation items that add tools.
pub(crate) const TOOL_ITEMS: [&str; 2] = ["additional_tools", "tool_search_output"];

/// Returns the name of a tool or call for a protocol without namespaces.
pub(crate) fn qualified_name(namespace: &str, name: &str) -> String {
    match namespace.trim_end_matches('_') {
        "" => name.to_owned(),
        namespace => shorten_name(&format!("{namespace}__{name}")),
    }
}

/// Returns the tools in a request's `tools` and in its conversation.
pub(crate) fn declared(request: &RawRequest) -> Vec<Object> {
    let items = request.conversation().iter();
    let adding = items.filter(|item| TOOL_ITEMS.iter().any(|kind| item.contains(kind)));
    let holders = [&request.fields].into_iter().chain(adding);
    holders
        .flat_map(|holder| Object::parse(holder).list("tools"))
        .collect()
}

fn is_client_search(tool: &Object) -> bool {
    tool.text("type") == TOOL_SEARCH && tool.text("execution") == "client"
}

/// Replaces each namespace with its tools, and the search with a function.
pub(crate) fn flatten(tools: Vec<Object>) -> Vec<Object> {
    let expand = |mut entry: Object| {
        if is_client_search(&entry) {
            entry.remove("execution");
            return vec![entry.with("type", "function").with("name", TOOL_SEARCH)];
        }
        if entry.text("type") != "namespace" {
            return vec![entry];
        }
        let members = entry.list("tools").into_iter().map(|tool| {
            let name = qualified_name(&entry.text("name"), &tool.text("name"));
            tool.with("name", &name)
        });
        members.collect()
    };
    tools.into_iter().flat_map(expand).collect()
}

/// Gives a call the form in which the client declared its tool in `tools`.
pub(crate) fn restore(mut call: Object, tools: &[Object]) -> Object {
    let called = call.text("name");
    if called == TOOL_SEARCH && tools.iter().any(is_client_search) {
        call.remove("name");
        let arguments = Object::parse(&call.text("arguments"));
        return call
            .with("type", "tool_search_call")
            .with("execution", "client")
            .with("arguments", &arguments);
    }
    let declared = tools.iter().find_map(|entry| {
        let namespace = entry.text("name");
        let mut names = entry.list("tools").into_iter().map(|tool| tool.text("name"));
        let name = names.find(|name| qualified_name(&namespace, name) == called)?;
        Some((namespace, name))
    });
    match declared {
        Some((namespace, name)) => call.with("name", &name).with("namespace", &namespace),
        None => call,
    }
}
