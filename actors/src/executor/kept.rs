//! A cache of the results of pure tools that bundles bring: equal calls, also at the same time, run the tool once.
//!
//! `moka` lets a later call wait for the one that is under way, and evicts what is asked for least. A failure is told
//! to all calls that wait, and not kept: the next call may succeed. Results of the node's tools are not kept, because
//! these tools read files.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolContext, ToolOutput, canonical_json};
use moka::future::Cache;
use serde_json::Value;

use crate::metrics;

/// Most bytes of text that are kept.
const KEPT_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// What an entry takes beside its text, in bytes.
const ENTRY_BYTES: usize = 256;

/// The results, shared by all calls of an executor.
#[derive(Clone)]
pub(super) struct KeptResults {
    results: Cache<Digest, Arc<ToolOutput>>,
}

impl KeptResults {
    pub(super) fn new() -> Self {
        let weight = |_: &Digest, output: &Arc<ToolOutput>| {
            u32::try_from(output.text.len() + ENTRY_BYTES).unwrap_or(u32::MAX)
        };
        Self {
            results: Cache::builder()
                .max_capacity(KEPT_BYTES_MAX)
                .weigher(weight)
                .build(),
        }
    }

    /// The result that is kept under this key, or else that of a call.
    pub(super) async fn or_run(&self, key: Digest, call: impl Future<Output = ToolOutput>) -> ToolOutput {
        let calling = async {
            let output = call.await;
            if output.ok {
                Ok(Arc::new(output))
            } else {
                Err(output)
            }
        };
        match self.results.entry(key).or_try_insert_with(calling).await {
            Ok(entry) => {
                metrics::tool_cache(if entry.is_fresh() { "miss" } else { "hit" });
                ToolOutput::clone(entry.value())
            }
            Err(failure) => {
                metrics::tool_cache("miss");
                ToolOutput::clone(&failure)
            }
        }
    }
}

/// Under which key the result of a call is kept; nothing where it depends on more than its arguments. These are then
/// written in the one way that all equal calls share, because the tool is run for all of them.
pub(super) fn key(context: &ToolContext, call: &mut ToolCall) -> Option<Digest> {
    let tool = context.own.tools.get(&call.tool)?;
    let address = (tool.effect == EffectClass::Pure).then(|| tool.address(&call.tool, &context.own.files))?;
    unify_numbers(&mut call.args);
    Some(Digest::of_parts([
        address.as_bytes().as_slice(),
        canonical_json(&call.args).as_bytes(),
        // A fast answer would tell a tenant that another one has made the same call.
        context.setting.tenant.as_str().as_bytes(),
        &[u8::from(context.needs_whole)],
    ]))
}

/// Writes whole numbers without a fraction: `1.0` and `1e0` are 1.
fn unify_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(unify_numbers),
        Value::Object(fields) => fields.values_mut().for_each(unify_numbers),
        Value::Number(number) => {
            let fraction = number.as_f64().filter(|_| number.is_f64());
            let whole = fraction.and_then(|number| number.to_string().parse::<i64>().ok());
            if let Some(whole) = whole {
                *number = whole.into();
            }
        }
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests;
