//! Lists of texts, stored as chains of blobs that each name their predecessor.
//!
//! Lists that begin alike share their first links, so the plain calls of one conversation store it once although each is a job of
//! its own. A writer always brings all links, and so needs no lookup and cannot race with a collection. A flat list of digests in
//! each request would still grow with the square of the calls.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::digest::{Blob, Digest};
use crate::id::TenantId;

/// The size of the texts at which a link ends.
const LINK_BYTES_MIN: usize = 4096;

/// One blob of a chain.
#[derive(Debug, Serialize, Deserialize)]
pub struct Link<'a> {
    /// The link before it.
    pub after: Option<Digest>,
    /// Keeps the chains of tenants apart.
    pub tenant: Cow<'a, TenantId>,
    /// Its texts.
    pub texts: Cow<'a, [String]>,
}

/// Returns the links of a list, first to last, and the last texts, which are too few for another link.
pub fn links_of<'a>(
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
        let link = Link {
            after: links.last().map(Blob::digest),
            tenant: Cow::Borrowed(tenant),
            texts: Cow::Borrowed(&texts[..=last]),
        };
        links.push(Blob::new(serde_json::to_vec(&link)?));
        texts = &texts[last + 1..];
    }
}

/// Returns the predecessor of a link. Only a blob that a step names as a link may be passed: a user can write one that looks the same.
pub fn predecessor(link: &Blob) -> Option<Digest> {
    #[derive(Deserialize)]
    struct After {
        after: Option<Digest>,
    }
    serde_json::from_slice::<After>(link.bytes()).ok()?.after
}
