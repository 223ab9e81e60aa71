//! Memo keys, under which a finished task's output is found for reuse.
//!
//! A key covers exactly what the work depends on: two tasks with the same key would send the same request about the
//! same content to the same model. The role's digest covers its prompts and checks, so changing either yields a new
//! key.

use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::digest::Digest;
use anthill_contracts::job::attachment::is_attachment_path;
use anthill_contracts::job::bundle::{CLAIM_TOOL, CheckSpec, EVERY_TOOL, RoleInput, RoleRunner, RoleSpec};
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::plan::{MapItem, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::wait::{ASK_PERSON, DELEGATE, EXPAND, is_lead_tool};
use anthill_contracts::job::web::WEB_TOOLS;
use anthill_contracts::ports::native::NativeRegistry;
use anthill_contracts::ports::sources::DocumentListing;
use anthill_contracts::ports::tool::EffectClass;
use serde_json::{Value, json};

use crate::default_composer::composer_for_role;

/// Part of every memo key. Increment it when a change that the key does not cover makes the same inputs produce other work.
const MEMO_VERSION: u32 = 2;

/// The input of a task.
#[derive(Debug, Clone, Copy)]
pub enum MemoInput<'a> {
    /// One item of a list.
    Item(&'a MapItem),
    /// The task's whole input, taken as one unit: either other tasks' outputs or the documents that the task finds by itself.
    Whole {
        /// The digests of the outputs that the task builds on, in task order.
        bodies: &'a [Digest],
        /// The coverage of the job's documents.
        coverage: &'a Coverage,
    },
}

/// Returns the memo key of a plan node's task, or `None` if its work is not reusable. Except for table rows, only a
/// model's work is memoized.
///
/// The key omits the tenant, because lookups only search that tenant's jobs.
pub fn memo_key(
    spec: &JobSpec,
    node: &PlanNode,
    roles: &Roles,
    natives: &NativeRegistry,
    input: MemoInput<'_>,
) -> Option<Digest> {
    let role = roles.get(node.role.as_ref()?)?;
    if let (Some(table), MemoInput::Item(row)) = (spec.table(), input) {
        // Equal rows of a role that samples must not share a response.
        let temperature = role.spec.settings.temperature.or(spec.work.temperature);
        let is_sampled = temperature.is_some_and(|temperature| f64::from(temperature) > 0.0);
        let key = (table.layout.key.is_some() || is_sampled).then_some((&spec.name, &row.label));
        return Some(Digest::of(
            json!([table.context?, candidate_models(spec, &role.spec), key, row.value])
                .to_string()
                .as_bytes(),
        ));
    }
    if role.spec.run != RoleRunner::Model || spec.conversation.is_some() {
        return None;
    }
    if !role.spec.tools.is_empty() && matches!(input, MemoInput::Item(_)) {
        // The key cannot cover the other documents that the role's tools may have read.
        return None;
    }
    let is_for_lead = |tool: &str| is_lead_tool(tool) && !roles.bundle().tools.contains_key(tool);
    if role.spec.tools.iter().any(|tool| {
        tool == CLAIM_TOOL || is_for_lead(tool) || spec.uses_web() && WEB_TOOLS.contains(&&**tool)
    }) {
        // The work depends on the web, or on other tasks and the coordination with them.
        return None;
    }
    let own_tools = bundle_tool_addresses(roles, role)?;
    let opinion = reviewer_key(spec, node, roles, role);
    let wishes = composer_for_role(natives, &role.spec).map(|composer| composer.wishes(spec));
    let mut parts = json!({
        "version": MEMO_VERSION,
        "kind": node.kind,
        "role": role.digest,
        "instructions": node.instructions,
        "question": spec.goal,
        "model": candidate_models(spec, &role.spec),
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
        // Different check programs, or different parameters for them, may reject what was accepted before.
        parts["checks"] = json!([roles.files().address, spec.all_params()]);
    }
    let settings = spec.work.settings();
    if !settings.is_empty() {
        parts["settings"] = json!(settings);
    }
    if spec.uses_images() {
        parts["images"] = true.into();
    }
    if !own_tools.is_empty() {
        parts["tools"] = json!(own_tools);
    }
    if let Some(answers) = known_answers(spec, input) {
        // Work accepted against other known answers may not pass against these.
        parts["answers"] = json!(answers);
    }
    Some(Digest::of(parts.to_string().as_bytes()))
}

/// Returns the hash of everything that a row's result depends on, other than its cells, its model and its tools' results.
///
/// Returns `None` if rows coordinate with each other. Also returns `None` if an unversioned SDK worker runs them, because its
/// code may have changed, unless the table has a `key` (which requests one run per row).
pub fn row_context_digest(
    spec: &JobSpec,
    node: &PlanNode,
    roles: &Roles,
    documents: &DocumentListing,
) -> Option<Digest> {
    let has_key = spec.rows.as_ref()?.key.is_some();
    let bundle = roles.bundle();
    let mut members = Vec::new();
    let mut reads_inputs = false;
    for name in roles.bundle().with_delegates(node.roles()) {
        let role = roles.get(name)?;
        let coordinates = |tool: &str| {
            let is_own_question = tool == ASK_PERSON && bundle.tools.contains_key(tool);
            tool == CLAIM_TOOL
                || is_lead_tool(tool) && ![DELEGATE, EXPAND].contains(&tool) && !is_own_question
        };
        let may_read = |tool: &String| {
            !bundle.tools.contains_key(tool) && !is_lead_tool(tool) && !WEB_TOOLS.contains(&&**tool)
        };
        reads_inputs |= role.spec.run != RoleRunner::Model || role.spec.tools.iter().any(may_read);
        if role.spec.tools.iter().any(|tool| coordinates(tool))
            || matches!(&role.spec.run, RoleRunner::Worker(worker) if worker.version.is_none() && !has_key)
        {
            return None;
        }
        members.push(json!([name, role.digest, reviewer_key(spec, node, roles, role)]));
    }
    // A row's key covers its own files, so that a new image does not make the other rows run again.
    let mut documents = documents.clone();
    if spec.uses_images() && !reads_inputs {
        documents
            .documents
            .retain(|document| !is_attachment_path(&document.path));
        documents.skipped.clear();
    }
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
    let switches = [(spec.uses_images(), "images"), (spec.uses_web(), "web")];
    let switches: String = switches
        .into_iter()
        .filter_map(|(is_on, name)| is_on.then_some(name))
        .collect();
    Some(Digest::of(format!("{parts}{switches}").as_bytes()))
}

/// Returns the addresses of the bundle tools that a role may call, or `None` if any is impure and so reads data that
/// the key does not cover.
fn bundle_tool_addresses(roles: &Roles, role: &ReadyRole) -> Option<Vec<Digest>> {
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

/// Returns the reviewing model and the critic role's digest, if a model reviews the work.
fn reviewer_key(spec: &JobSpec, node: &PlanNode, roles: &Roles, role: &ReadyRole) -> Option<Value> {
    let critic = role.spec.critic().filter(|_| node.review && spec.review.opinion);
    let critic = roles.get(critic?)?;
    let model = spec.review.model.as_ref().unwrap_or(&spec.model);
    Some(json!([model, critic.digest]))
}

/// Returns the known answers for the task's document, if any.
fn known_answers<'a>(spec: &'a JobSpec, input: MemoInput<'a>) -> Option<Vec<&'a String>> {
    let MemoInput::Item(item) = input else {
        return None;
    };
    let path = item.document.as_ref()?.path.as_str();
    let known: Vec<&String> = spec.expected_quotes(Some(path)).collect();
    (!known.is_empty()).then_some(known)
}

/// Returns the models that may produce the work. If the job routes among several models, returns all of them, because earlier
/// work from any of them is as good as a new run.
fn candidate_models(spec: &JobSpec, role: &RoleSpec) -> Value {
    match spec.models_of(Some(role)) {
        [] => json!(spec.default_model(Some(role))),
        // Any of these models may produce the final result, even if the job does not learn which is best.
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
            // A document's content is covered by the outputs made from it. Its name is included because results list
            // it.
            let documents = coverage.listing.documents.iter();
            let documents: Vec<Value> = documents
                .map(|document| match document.extracted {
                    // Citations refer to an extracted document's pages and full text, so include its digest.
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
