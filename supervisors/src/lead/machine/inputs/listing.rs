//! The listing of a job's inputs.

use std::collections::VecDeque;
use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::encode_body;
use anthill_contracts::job::document::{DocumentSlice, SkipReason};
use anthill_contracts::job::plan::{ITEMS_MAX, MapItem};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::sources::{Document, DocumentListing};

use super::listed_text::ListedText;

/// A job's input documents, split into items for `map` nodes.
#[derive(Debug, Clone)]
pub struct InputListing {
    /// One item per chunk of a document.
    pub items: Vec<Arc<MapItem>>,
    /// The number of documents, including unreadable ones.
    pub documents: usize,
    /// The listing as JSON.
    pub body: Blob,
    /// The extracted texts that are not stored yet.
    pub texts: VecDeque<ListedText>,
}

impl InputListing {
    /// Splits a listing into items. Fails if there are more than a `map` node allows.
    pub fn from_listing(listing: &DocumentListing) -> Result<Self, AgentFailure> {
        let mut items: Vec<Arc<MapItem>> = listing
            .documents
            .iter()
            .flat_map(document_items)
            .map(Arc::new)
            .collect();
        let unreadable = listing
            .skipped
            .iter()
            .filter(|file| file.reason == SkipReason::Unreadable);
        let hidden: Vec<Arc<MapItem>> = unreadable
            .map(|file| Arc::new(unreadable_item(&file.path)))
            .collect();
        let documents = listing.documents.len() + hidden.len();
        items.extend(hidden);
        if items.len() > ITEMS_MAX {
            let detail = format!(
                "the inputs produce {} tasks; at most {ITEMS_MAX} are allowed",
                items.len()
            );
            return Err(AgentFailure {
                reason: ReasonCode::ContractViolation,
                detail,
                concerns_job: true,
            });
        }
        Ok(Self {
            items,
            documents,
            body: Blob::new(encode_body(listing)),
            texts: listing
                .documents
                .iter()
                .filter_map(ListedText::from_document)
                .collect(),
        })
    }
}

/// Returns the item for a file that cannot be read. Its task reports the error, and can be retried when the job is
/// resumed.
fn unreadable_item(path: &str) -> MapItem {
    MapItem {
        document: Some(DocumentSlice {
            path: path.to_owned(),
            digest: Digest::of(&[]),
            start: 0,
            end: 0,
        }),
        ..MapItem::inline(path)
    }
}

/// Returns one item per chunk of a document.
fn document_items(document: &Document) -> Vec<MapItem> {
    let starts = std::iter::once(0).chain(document.cuts.iter().copied());
    let ends = document
        .cuts
        .iter()
        .copied()
        .chain(std::iter::once(document.bytes));
    let slices = starts
        .zip(ends)
        .enumerate()
        .map(|(position, (start, end))| MapItem {
            document: Some(DocumentSlice {
                path: document.path.clone(),
                digest: document.digest,
                start,
                end,
            }),
            kind: Some(document.kind),
            ..MapItem::inline(match (position, document.cuts.len()) {
                (_, 0) => document.path.clone(),
                (position, cuts) => format!("{} ({} of {})", document.path, position + 1, cuts + 1),
            })
        });
    slices.collect()
}

#[cfg(test)]
mod tests;
