//! Queries of the effect ledger for one caller, with each call's arguments, reason and result.

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::calls::{CallFilter, CallRow, CallView};
use serde_json::Value;

use super::tenant_scope::{TenantScope, VisibleCall};

/// Bytes of arguments, reasons and results after which a page ends, however few rows it has.
const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum length of a result in a list, in characters.
const LISTED_RESULT_CHARS_MAX: usize = 4096;

/// Returns one page of the caller's calls. Results are truncated, unless the filter selects a single call by its id.
pub(super) async fn list(scope: &TenantScope, filter: CallFilter) -> Result<Vec<CallView>, UserError> {
    let has_id = filter.id_prefix.is_some();
    let calls = scope.calls(filter).await?;
    let is_lookup = has_id && calls.len() == 1;
    let mut views = Vec::new();
    let mut bytes = 0;
    for call in calls {
        let (mut view, read) = load(call).await?;
        if let Some(result) = view.result.as_mut().filter(|_| !is_lookup) {
            truncate(result);
        }
        bytes += read + view.result.as_ref().map_or(0, String::len);
        views.push(view);
        if bytes >= PAGE_BYTES_MAX {
            break;
        }
    }
    Ok(views)
}

/// Returns the call with this call id or latest approval id. Another tenant's call gives the same error as a missing
/// one.
pub(super) async fn find(scope: &TenantScope, noun: &str, id: String) -> Result<VisibleCall, UserError> {
    let missing = UserError::new(&codes::CALL_NOT_FOUND, format!("no such {noun} {id}"));
    let filter = CallFilter {
        id_prefix: Some(id),
        rows_max: 1,
        ..CallFilter::default()
    };
    scope.calls(filter).await?.pop().ok_or(missing)
}

/// Reads the current state of a call.
pub(super) async fn reload(scope: &TenantScope, row: &CallRow) -> Result<CallView, UserError> {
    let call = find(scope, "effect", row.call_id.to_string()).await?;
    Ok(load(call).await?.0)
}

/// Loads a call's blobs. Also returns their size in bytes, excluding the result.
async fn load(call: VisibleCall) -> Result<(CallView, usize), UserError> {
    let bodies = call.blobs().await?;
    let whole = [
        Some(&bodies.arguments),
        bodies.requested.as_ref(),
        bodies.reason.as_ref(),
    ];
    let bytes = whole.iter().flatten().map(|blob| blob.bytes().len()).sum();
    let text = |blob: Blob| String::from_utf8_lossy(blob.bytes()).into_owned();
    let view = CallView {
        arguments: parse_arguments(&bodies.arguments)?,
        requested: bodies.requested.as_ref().map(parse_arguments).transpose()?,
        reason: bodies.reason.map(text),
        result: bodies.result.map(text),
        row: call.into_row(),
    };
    Ok((view, bytes))
}

fn parse_arguments(arguments: &Blob) -> Result<Value, UserError> {
    serde_json::from_slice(arguments.bytes()).map_err(|error| {
        let digest = arguments.digest();
        UserError::new(
            &codes::DEFECT,
            format!("cannot parse the arguments {digest}: {error}"),
        )
    })
}

fn truncate(result: &mut String) {
    if let Some((end, _)) = result.char_indices().nth(LISTED_RESULT_CHARS_MAX) {
        *result = format!("{}…", &result[..end]);
    }
}

#[cfg(test)]
mod tests;
