//! Lists of texts, stored as chains of blobs in which each blob refers to its predecessor.
//!
//! Lists with a common prefix share their first links. A conversation's history is therefore stored only once, although each
//! of its model endpoint calls is a separate job. Storing a list always writes all of its links, so it needs no lookup and
//! cannot race with garbage collection. A flat list of digests per request is not used, because storage would still grow
//! quadratically with the number of calls.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::digest::{Blob, Digest};
use crate::id::TenantId;

/// A link ends as soon as its texts reach this total size.
const LINK_BYTES_MIN: usize = 4096;

/// One blob of a chain.
#[derive(Debug, Serialize, Deserialize)]
pub struct ChainLink<'a> {
    /// Digest of the previous link.
    pub after: Option<Digest>,
    /// The tenant. It is hashed with the rest of the link, so that different tenants never share a link.
    pub tenant: Cow<'a, TenantId>,
    pub texts: Cow<'a, [String]>,
}

/// Splits `texts` into links, first to last. Also returns the remaining texts, which are too short to fill another
/// link.
pub fn split_into_links<'a>(
    tenant: &TenantId,
    mut texts: &'a [String],
) -> serde_json::Result<(Vec<Blob>, &'a [String])> {
    let mut links: Vec<Blob> = Vec::new();
    loop {
        let mut bytes = 0;
        let last = texts.iter().position(|text| {
            bytes += text.len();
            bytes >= LINK_BYTES_MIN
        });
        let Some(last) = last else {
            return Ok((links, texts));
        };
        let link = ChainLink {
            after: links.last().map(Blob::digest),
            tenant: Cow::Borrowed(tenant),
            texts: Cow::Borrowed(&texts[..=last]),
        };
        links.push(Blob::new(serde_json::to_vec(&link)?));
        texts = &texts[last + 1..];
    }
}

/// Returns the digest of a link's predecessor.
///
/// Only pass blobs that a step references as links, because a user could craft a blob in the same format.
pub fn predecessor(link: &Blob) -> Option<Digest> {
    #[derive(Deserialize)]
    struct After {
        after: Option<Digest>,
    }
    serde_json::from_slice::<After>(link.bytes()).ok()?.after
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{ChainLink as Link, split_into_links as links_of};
