//! Memo keys: under which name a finished task's work is found again.
//!
//! A key covers everything that the work depends on, and nothing else: two tasks of one key would ask the same of the
//! same model about the same content. Prompts and checks are covered by their role's address, so a changed one is new work.

use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::digest::Digest;
use anthill_contracts::job::bundle::{CLAIM_TOOL, CheckSpec, EVERY_TOOL, RoleInput, RoleSpec, Run};
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::plan::{Item, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::wait::{DELEGATE, EXPAND, LEAD_TOOLS};
use anthill_contracts::ports::native::Natives;
use anthill_contracts::ports::sources::Listing;
use anthill_contracts::ports::tool::EffectClass;
use serde_json::{Value, json};

use crate::plain::composer_of;

/// Changes when the same inputs give other work for a reason that is not in the key.
const MEMO_VERSION: u32 = 2;

/// What a task works on.
#[derive(Debug, Clone, Copy)]
pub enum MemoInput<'a> {
    /// One item of a list.
    Item(&'a Item),
    /// What others have made, or what it finds by itself.
    Whole {
        /// Bodies of the outputs that it builds on, in the order of their tasks.
        bodies: &'a [Digest],
        /// What was covered of the job's documents.
        coverage: &'a Coverage,
    },
}

/// The key of a node's task; nothing where no model works, because then there is nothing worth remembering.
///
/// The tenant is no part of it: a key is looked up only among the tenant's own jobs.
pub fn memo_key(
    spec: &JobSpec,
    node: &PlanNode,
    roles: &Roles,
    natives: &Natives,
    input: MemoInput<'_>,
) -> Option<Digest> {
    let role = roles.get(node.role.as_ref()?)?;
    if let (Some(table), MemoInput::Item(row)) = (spec.table(), input) {
        let key = table.layout.key.map(|_| (&spec.name, &row.label));
        return Some(Digest::of(
            json!([table.context?, models(spec, &role.spec), key, row.value])
                .to_string()
                .as_bytes(),
        ));
    }
    if role.spec.run != Run::Model || spec.conversation.is_some() {
        return None;
    }
    if !role.spec.tools.is_empty() && matches!(input, MemoInput::Item(_)) {
        // What its tools have shown it of other documents stands in no key.
        return None;
    }
    let is_for_lead = |tool: &str| LEAD_TOOLS.contains(&tool) && !roles.bundle().tools.contains_key(tool);
    if role
        .spec
        .tools
        .iter()
        .any(|tool| tool == CLAIM_TOOL || is_for_lead(tool))
    {
        // Its work depends on other tasks, and reused work would neither claim nor coordinate.
        return None;
    }
    let own_tools = own_tools(roles, role)?;
    let opinion = opinion(spec, node, roles, role);
    let wishes = composer_of(natives, &role.spec).map(|composer| composer.wishes(spec));
    let mut parts = json!({
        "version": MEMO_VERSION,
        "kind": node.kind,
        "role": role.digest,
        "instructions": node.instructions,
        "question": spec.goal,
        "model": models(spec, &role.spec),
        "review": node.review,
        "opinion": opinion,
        "wishes": wishes,
        "context_tokens_max": spec.work.context_tokens_max,
        "answer_tokens_max": spec.work.answer_tokens_max,
        "input": input_parts(role, input),
    });
    if role
        .spec
        .checks
        .iter()
        .any(|check| matches!(check, CheckSpec::Program(_)))
    {
        // Other programs, and other wishes that they read, may refuse what was accepted.
        parts["checks"] = json!([roles.files().address, spec.all_params()]);
    }
    let settings = spec.work.settings();
    if !settings.is_empty() {
        parts["settings"] = json!(settings);
    }
    if !own_tools.is_empty() {
        parts["tools"] = json!(own_tools);
    }
    if let Some(answers) = known_answers(spec, input) {
        // Work that a check has accepted by other answers is not accepted by these.
        parts["answers"] = json!(answers);
    }
    Some(Digest::of(parts.to_string().as_bytes()))
}

/// Returns the hash of all that a row's result depends on, besides its cells, its model and what its tools return.
///
/// There is none if rows work together, or if a worker's code may have changed unseen and no key says to run each row once.
pub fn context_of_rows(
    spec: &JobSpec,
    node: &PlanNode,
    roles: &Roles,
    documents: &Listing,
) -> Option<Digest> {
    let has_key = spec.rows.as_ref()?.key.is_some();
    let mut members = Vec::new();
    for name in roles.bundle().with_delegates(node.roles()) {
        let role = roles.get(name)?;
        let coordinates = |tool: &str| {
            tool == CLAIM_TOOL || LEAD_TOOLS.contains(&tool) && ![DELEGATE, EXPAND].contains(&tool)
        };
        if role.spec.tools.iter().any(|tool| coordinates(tool))
            || matches!(&role.spec.run, Run::Worker(worker) if worker.version.is_none() && !has_key)
        {
            return None;
        }
        members.push(json!([name, role.digest, opinion(spec, node, roles, role)]));
    }
    let bundle = roles.bundle();
    let parts = json!([
        members,
        bundle.name,
        bundle.tools,
        bundle.files,
        spec.goal,
        spec.all_params(),
        spec.work.settings(),
        documents
    ]);
    Some(Digest::of(parts.to_string().as_bytes()))
}

/// The addresses of the tools of its bundle that a role may call; nothing where one of them reads what stands in no
/// key.
fn own_tools(roles: &Roles, role: &ReadyRole) -> Option<Vec<Digest>> {
    let own = roles.own_tools();
    let may_call = |name: &String| {
        role.spec
            .tools
            .iter()
            .any(|tool| tool == name || tool == EVERY_TOOL)
    };
    let called = own.tools.iter().filter(|(name, _)| may_call(name));
    let pure = called.map(|(name, tool)| {
        let is_pure = tool.effect == EffectClass::Pure;
        is_pure.then(|| tool.address(name, &own.files))
    });
    pure.collect()
}

/// Whose opinion is asked for, and in which words.
fn opinion(spec: &JobSpec, node: &PlanNode, roles: &Roles, role: &ReadyRole) -> Option<Value> {
    let critic = role.spec.critic().filter(|_| node.review && spec.review.opinion);
    let critic = roles.get(critic?)?;
    let model = spec.review.model.as_ref().unwrap_or(&spec.model);
    Some(json!([model, critic.digest]))
}

/// What is known beforehand of the document that is read.
fn known_answers<'a>(spec: &'a JobSpec, input: MemoInput<'a>) -> Option<Vec<&'a String>> {
    let MemoInput::Item(item) = input else {
        return None;
    };
    let path = item.document.as_ref()?.path.as_str();
    let known: Vec<&String> = spec.known_of(Some(path)).collect();
    (!known.is_empty()).then_some(known)
}

/// Whose work it may be. Work of any model of a routed job is as good as what the next run would be given.
fn models(spec: &JobSpec, role: &RoleSpec) -> Value {
    match spec.models_of(Some(role)) {
        [] => json!(spec.usual_model(Some(role))),
        // Any of them may have the last word, also where nothing is learned of them.
        models => json!(models),
    }
}

fn input_parts(role: &ReadyRole, input: MemoInput<'_>) -> Value {
    match input {
        MemoInput::Item(item) => match &item.document {
            Some(slice) => json!({ "document": slice }),
            None => json!({ "item": item.text() }),
        },
        MemoInput::Whole { coverage, .. } if role.spec.input == RoleInput::Inputs => {
            json!({ "listing": coverage.listing })
        }
        MemoInput::Whole { bodies, coverage } if !role.spec.tools.is_empty() => {
            json!({ "bodies": bodies, "listing": coverage.listing })
        }
        MemoInput::Whole { bodies, coverage } => {
            // A document's content counts through what was made of it; its name counts because results list it.
            let documents = coverage.listing.documents.iter();
            let documents: Vec<Value> = documents
                .map(|document| match document.extracted {
                    // Citations name its pages and its whole text.
                    Some(_) => json!([document.path, document.digest]),
                    None => json!([document.path, document.encoding]),
                })
                .collect();
            json!({ "bodies": bodies, "documents": documents, "skipped": coverage.skipped() })
        }
    }
}

#[cfg(test)]
mod tests;
