//! Tool namespaces of the Responses protocol. The other protocols have none, so a namespace becomes a prefix of its
//! tools' names.

use anthill_contracts::job::tool_names::shorten_name;

use crate::json::Object;

/// Returns the name of a tool or call for a protocol without namespaces.
pub(crate) fn qualified_name(namespace: &str, name: &str) -> String {
    match namespace.trim_end_matches('_') {
        "" => name.to_owned(),
        namespace => shorten_name(&format!("{namespace}__{name}")),
    }
}

/// Replaces each namespace with its tools, under their qualified names.
pub(crate) fn flatten(tools: Vec<Object>) -> Vec<Object> {
    let expand = |entry: Object| match entry.text("type").as_str() {
        "namespace" => {
            let members = entry.list("tools").into_iter().map(|tool| {
                let name = qualified_name(&entry.text("name"), &tool.text("name"));
                tool.with("name", &name)
            });
            members.collect()
        }
        _ => vec![entry],
    };
    tools.into_iter().flat_map(expand).collect()
}

/// Gives a call the name and namespace under which the client declared its tool in `tools`.
pub(crate) fn restore(call: Object, tools: &[Object]) -> Object {
    let called = call.text("name");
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
