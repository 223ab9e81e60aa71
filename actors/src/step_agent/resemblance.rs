//! Finds the recorded model call that a restarted program repeats with harmless differences: the current time, the IDs
//! that its framework generates, and the order of its tools. Tool calls and steps are never matched in this way.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::request::JournaledRequest;
use anthill_contracts::ports::model::ModelRequest;
use anthill_contracts::ports::store::Store;
use anthill_endpoint::references::with_references_inlined;
use serde_json::{Value, json};

use super::references::RequestReader;
use super::timestamp_match::{JobPeriod, TimeChange, mask_timestamps, time_change};
use crate::program_loop::ReplayCandidates;

/// The fields that identify a message or link a tool call with its result.
const ID_FIELDS: [&str; 4] = ["id", "call_id", "tool_call_id", "tool_use_id"];

/// The fields that contain messages' parts and tool calls. IDs elsewhere, such as in arguments, are data.
const PART_FIELDS: [&str; 2] = ["content", "tool_calls"];

/// The result of comparing a request with the recorded ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resemblance {
    /// This step's request differs at most in generated IDs, the order of tools and the time that has passed.
    Equivalent(u32),
    /// Only this step's request is equivalent apart from timestamps, but they may be its subject.
    OtherTime(u32),
    /// No request matches. `closest` holds the step number and blob digest of the most similar recorded request.
    Different { closest: Option<(u32, Digest)> },
}

/// Compares a request with the recorded `candidates`, given by step and blob. A timestamp from before the job may differ
/// only if a write follows, because the job would otherwise pause; without one, the call is simply made again.
pub(super) async fn search(
    store: Arc<dyn Store>,
    request: &ModelRequest,
    period: JobPeriod,
    candidates: ReplayCandidates,
) -> Resemblance {
    let length = |request: &ModelRequest| request.raw.as_ref().map(|raw| raw.conversation().len());
    let normal = normalize(request);
    let text = normal.to_string();
    let masked = mask_timestamps(&normal).to_string();
    let mut reader = RequestReader::new(store);
    let mut similar = Vec::new();
    let mut ranked = Vec::new();
    for (seq, body) in candidates.calls {
        let recorded = match reader.read(body).await {
            Ok(recorded) if length(recorded) == length(request) => normalize(recorded),
            Ok(_) => continue,
            Err(_) => return Resemblance::Different { closest: None },
        };
        if recorded == normal {
            return Resemblance::Equivalent(seq);
        }
        let change = time_change(&recorded.to_string(), &text, period);
        let change = change.filter(|change| *change != TimeChange::Stale || candidates.precede_write);
        similar.extend(change.map(|change| (change, seq)));
        ranked.push((
            changed_bytes(&mask_timestamps(&recorded).to_string(), &masked),
            seq,
            body,
        ));
    }
    let best = similar.iter().map(|(change, _)| *change).min();
    similar.retain(|(change, _)| Some(*change) == best);
    match similar[..] {
        [(TimeChange::Clock, seq), ..] => Resemblance::Equivalent(seq),
        [(_, seq)] => Resemblance::OtherTime(seq),
        _ => Resemblance::Different {
            closest: ranked.into_iter().min().map(|(_, seq, body)| (seq, body)),
        },
    }
}

/// Returns the length of the longer text, minus the prefix and suffix that both texts share.
fn changed_bytes(old: &str, new: &str) -> usize {
    let is_equal = |(old, new): &(u8, u8)| old == new;
    let prefix = old.bytes().zip(new.bytes()).take_while(is_equal).count();
    let suffix = old
        .bytes()
        .rev()
        .zip(new.bytes().rev())
        .take_while(is_equal)
        .count();
    old.len().max(new.len()).saturating_sub(prefix + suffix)
}

/// Returns a request as JSON, with its tools sorted and its IDs numbered in order of appearance.
pub(super) fn normalize(request: &ModelRequest) -> Value {
    let parse = |json: &[u8]| serde_json::from_slice(json).unwrap_or_else(|_| json!(json));
    let encoded = JournaledRequest::encode(request, None).expect("a request is JSON");
    let mut normal: Value = parse(&encoded);
    let Some(raw) = request.raw.as_deref() else {
        return normal;
    };
    let inlined = with_references_inlined(raw);
    let raw = inlined.as_ref().unwrap_or(raw);
    let mut fields = parse(raw.fields.as_bytes());
    if let Some(Value::Array(tools)) = fields.get_mut("tools") {
        tools.sort_by_cached_key(Value::to_string);
    }
    let mut items: Value = raw.items.iter().map(|item| parse(item.as_bytes())).collect();
    number_ids(&mut items, &mut Vec::new());
    normal["raw"]["fields"] = fields;
    normal["raw"]["items"] = items;
    normal
}

/// Replaces the IDs in a list of items with their positions in `seen`.
fn number_ids(items: &mut Value, seen: &mut Vec<Value>) {
    for item in items.as_array_mut().into_iter().flatten() {
        // The provider looks these items up by their IDs.
        if item["type"] == "item_reference" || item["type"] == "reasoning" {
            continue;
        }
        for name in ID_FIELDS {
            let Some(id) = item.get_mut(name) else { continue };
            let number = seen.iter().position(|known| known == id).unwrap_or(seen.len());
            let id = std::mem::replace(id, number.into());
            seen.extend((number == seen.len()).then_some(id));
        }
        for name in PART_FIELDS {
            if let Some(parts) = item.get_mut(name) {
                number_ids(parts, seen);
            }
        }
    }
}

#[cfg(test)]
mod tests;
