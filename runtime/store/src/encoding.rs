//! The encoding of a frame's body: one byte for the oldest format that can represent its events, then the events as
//! `MessagePack`.
//!
//! The format byte precedes the encoded data, so that an older version can distinguish newer data from corruption. A
//! frame that uses no new feature remains readable by older versions, which lets two versions share a cluster.

use anthill_contracts::job::event::{EVENT_FORMAT, JobEvent};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::stored;

/// Maximum size of a frame's body, in bytes. This is many times the size of a plan whose item list has the
/// maximum length.
pub(crate) const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Encodes the body of a frame.
pub fn encode_events(events: &[JobEvent]) -> Result<Vec<u8>, StoreError> {
    let format = events.iter().map(JobEvent::format).max();
    let format = format.ok_or_else(|| invalid("a frame must contain at least one event"))?;
    let mut body = Vec::with_capacity(64 + events.len() * 128);
    body.push(format);
    stored::encode(events, format, &mut body).map_err(|error| invalid(&error.to_string()))?;
    if body.len() > BODY_BYTES_MAX {
        return Err(invalid(&format!(
            "{} bytes of events exceed the frame limit of {BODY_BYTES_MAX}",
            body.len()
        )));
    }
    Ok(body)
}

/// Decodes the body of a frame written by this or an older version. A `TooNew` error is reliable only if the frame's
/// hash is intact.
pub fn decode_events(body: &[u8]) -> Result<Vec<JobEvent>, StoreError> {
    let (&format, encoded) = body.split_first().ok_or_else(|| corrupt("a frame is empty"))?;
    if format > EVENT_FORMAT {
        let detail =
            format!("a journal frame has format {format}, but this version supports up to {EVENT_FORMAT}");
        return Err(StoreError::TooNew { detail });
    }
    if format == 0 {
        return Err(corrupt("a frame has the invalid format 0"));
    }
    let (mut events, has_more) = match stored::decode_events(encoded) {
        // Newer versions write an older format exactly as this one does, so this must be corruption.
        Err(_) if format < EVENT_FORMAT => {
            return Err(corrupt(&format!("a frame of format {format} does not decode")));
        }
        decoded => decoded?,
    };
    if has_more {
        return Err(corrupt("a frame has trailing bytes"));
    }
    if format == 1 {
        events.iter_mut().for_each(upgrade_format_1);
    }
    Ok(events)
}

/// Fills in the provider of a paused job by parsing the `detail` text, the only place where format 1 has it.
fn upgrade_format_1(event: &mut JobEvent) {
    if let JobEvent::JobPaused {
        reason: ReasonCode::ModelError,
        detail,
        provider,
        ..
    } = event
    {
        let quoted = detail
            .split_once(": the provider `")
            .and_then(|(_, rest)| rest.split_once('`'));
        *provider = quoted.map(|(name, _)| name.to_owned());
    }
}

fn invalid(detail: &str) -> StoreError {
    StoreError::Invalid {
        detail: detail.to_owned(),
    }
}

fn corrupt(detail: &str) -> StoreError {
    StoreError::Corrupt {
        detail: detail.to_owned(),
    }
}

#[cfg(test)]
mod tests;
