//! Requests that differ between two runs of a program only in a time or a generated id.
//!
//! Such a request is answered from the record if a recorded write follows it, because that write was made on the recorded reply.
//! Without one it runs live, since it may as well be a new question about another day.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use anthill_contracts::digest::Digest;
use anthill_contracts::job::request::KeptRequest;
use anthill_contracts::ports::store::Store;
use regex::bytes::Regex;

use super::history::RequestReader;

/// UUIDs, dates, times of day, and Unix times.
static VOLATILE: LazyLock<Regex> = LazyLock::new(|| {
    let uuid = "[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}";
    let times = r"\d{4}-\d\d-\d\d|\d\d?:\d\d(:\d\d(\.\d+)?)?|\b1\d{9}(\d{3}|\.\d+)?\b";
    Regex::new(&format!("(?-u){uuid}|{times}")).expect("it is a valid pattern")
});

fn masked(request: &[u8]) -> Cow<'_, [u8]> {
    VOLATILE.replace_all(request, b"*")
}

/// Returns the step of the only recorded request among these that is similar to `request`.
pub(super) async fn find_similar(
    store: Arc<dyn Store>,
    request: &[u8],
    candidates: Vec<(u32, Digest)>,
) -> Option<u32> {
    let wanted = masked(request);
    let mut reader = RequestReader::new(store);
    let mut found = Vec::new();
    for (seq, body) in candidates {
        let recorded = KeptRequest::body(reader.read(body).await.ok()?, None).ok()?;
        found.extend((masked(&recorded) == wanted).then_some(seq));
    }
    <[u32; 1]>::try_from(found).ok().map(|[seq]| seq)
}
