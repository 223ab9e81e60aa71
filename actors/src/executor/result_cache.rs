//! A result cache for pure bundle tools, so that identical calls run the tool once even if they are concurrent.
//!
//! `moka` makes a later call wait for the one in flight, and evicts the least frequently used entries. A failure is
//! returned to all waiting calls but is not cached, because the next call may succeed. The node's tools are not cached,
//! because they read files.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolContext, ToolOutput, canonical_json};
use moka::future::Cache;
use serde_json::Value;

use crate::metrics;

/// Cache capacity in bytes.
const CACHE_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Size of an entry, excluding its text.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The result cache shared by all calls of an executor.
#[derive(Clone)]
pub(super) struct ToolResultCache {
    results: Cache<Digest, Arc<ToolOutput>>,
}

impl ToolResultCache {
    pub(super) fn new() -> Self {
        let weight = |_: &Digest, output: &Arc<ToolOutput>| {
            u32::try_from(output.text.len() + ENTRY_OVERHEAD_BYTES).unwrap_or(u32::MAX)
        };
        Self {
            results: Cache::builder()
                .max_capacity(CACHE_BYTES_MAX)
                .weigher(weight)
                .build(),
        }
    }

    /// Returns the result cached under `key`, or runs `call` and caches its result if it succeeds.
    pub(super) async fn get_or_run(&self, key: Digest, call: impl Future<Output = ToolOutput>) -> ToolOutput {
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
                metrics::record_cache_lookup(if entry.is_fresh() { "miss" } else { "hit" });
                ToolOutput::clone(entry.value())
            }
            Err(failure) => {
                metrics::record_cache_lookup("miss");
                ToolOutput::clone(&failure)
            }
        }
    }
}

/// Returns the cache key of a call, or `None` if the tool is not a pure bundle tool. Also normalizes the arguments in place,
/// because one execution of the tool serves all equivalent calls.
pub(super) fn cache_key(context: &ToolContext, call: &mut ToolCall) -> Option<Digest> {
    let tool = context.own.tools.get(&call.tool)?;
    let address = (tool.effect == EffectClass::Pure).then(|| tool.address(&call.tool, &context.own.files))?;
    normalize_numbers(&mut call.args);
    Some(Digest::of_parts([
        address.as_bytes().as_slice(),
        canonical_json(&call.args).as_bytes(),
        // Without the tenant, a fast reply would reveal that another tenant has made the same call.
        context.setting.tenant.as_str().as_bytes(),
        &[context.needs_whole, context.accepts_images()].map(u8::from),
    ]))
}

/// Normalizes whole numbers, so that `1.0` and `1e0` become `1`.
fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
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
