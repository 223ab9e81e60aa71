//! The search index of a job's inputs. It stores term hashes and passage offsets, and rereads the text of results from
//! the files.
//!
//! It covers the first [`INDEX_BYTES_MAX`] bytes of text, in listing order, and results mention if there is more. An
//! on-disk index such as tantivy is not used, because jobs are short and their inputs are known in full.

use std::fmt::Write as _;
use std::sync::Arc;

use anthill_contracts::job::document::{DocumentSlice, Passage};
use anthill_contracts::ports::sources::{Document, DocumentListing, InputSources, SourceError};
use anthill_text::word::Language;
use bm25::{Embedder, EmbedderBuilder, Embedding, Scorer, Tokenizer};

/// Maximum amount of text in one job's index.
pub const INDEX_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes that are sampled from each passage for language detection.
const SAMPLE_PASSAGE_BYTES: usize = 400;
const SAMPLE_BYTES: usize = 16 * 1024;

/// A BM25 index of one job's inputs.
pub(super) struct InputSearchIndex {
    listing: Arc<DocumentListing>,
    locations: Vec<IndexedPassage>,
    embedder: Embedder<u32, LanguageTokenizer>,
    scorer: Scorer<u32>,
    /// Number of documents that are fully indexed.
    documents_covered: usize,
}

struct IndexedPassage {
    document: usize,
    start: u64,
}

impl InputSearchIndex {
    /// Reads the inputs and indexes their passages.
    pub(super) fn build(
        sources: &dyn InputSources,
        listing: Arc<DocumentListing>,
    ) -> Result<Self, SourceError> {
        let mut gathered = IndexCorpus::default();
        let mut documents_covered = 0;
        for (position, document) in listing.documents.iter().enumerate() {
            if !gathered.add_document(sources, position, document)? {
                break;
            }
            documents_covered += 1;
        }
        let corpus: Vec<&str> = gathered.texts.iter().map(String::as_str).collect();
        let language = LanguageTokenizer(Language::detect(&language_sample(&gathered.texts)));
        let embedder: Embedder<u32, LanguageTokenizer> =
            EmbedderBuilder::with_tokenizer_and_fit_to_corpus(language, &corpus).build();
        let mut scorer = Scorer::new();
        for (number, text) in (0..).zip(&gathered.texts) {
            scorer.upsert(&number, dedup_terms(embedder.embed(text)));
        }
        metrics::counter!(crate::metrics::INDEXES).increment(1);
        Ok(Self {
            listing,
            locations: gathered.locations,
            embedder,
            scorer,
            documents_covered,
        })
    }

    /// Returns the ids of the best passages, best first. Ties are in listing order.
    pub(super) fn search(&self, query: &str, limit: usize) -> Vec<u32> {
        let mut found = self.scorer.matches(&dedup_terms(self.embedder.embed(query)));
        found.sort_by(|one, other| other.score.total_cmp(&one.score).then(one.id.cmp(&other.id)));
        found.into_iter().take(limit).map(|hit| hit.id).collect()
    }

    /// Rereads an indexed passage from its file.
    pub(super) fn passage(&self, sources: &dyn InputSources, number: u32) -> Result<Passage, SourceError> {
        let place = &self.locations[number as usize];
        let document = &self.listing.documents[place.document];
        let slice = DocumentSlice {
            path: document.path.clone(),
            digest: document.digest,
            start: place.start,
            end: place.start + 1,
        };
        let changed = || SourceError::Changed {
            path: document.path.clone(),
        };
        sources.read(&slice)?.into_iter().next().ok_or_else(changed)
    }

    pub(super) fn summary(&self, found: usize) -> String {
        let all = self.listing.documents.len();
        let mut text = format!(
            "{found} passages of {} in {} documents\n",
            self.locations.len(),
            self.documents_covered
        );
        if self.documents_covered < all {
            let _ = writeln!(
                text,
                "[only the first {INDEX_BYTES_MAX} bytes of text were searched: {} of {all} documents in full]",
                self.documents_covered
            );
        }
        text.push('\n');
        text
    }
}

/// The passages to index, each with its heading and table header.
#[derive(Default)]
struct IndexCorpus {
    locations: Vec<IndexedPassage>,
    texts: Vec<String>,
    bytes: usize,
}

impl IndexCorpus {
    /// Adds a document's passages, chunk by chunk. Returns `false` if the size limit was reached before its end.
    fn add_document(
        &mut self,
        sources: &dyn InputSources,
        position: usize,
        document: &Document,
    ) -> Result<bool, SourceError> {
        let ends = document.cuts.iter().copied().chain([document.bytes]);
        let mut start = 0;
        for end in ends {
            let slice = DocumentSlice {
                path: document.path.clone(),
                digest: document.digest,
                start,
                end,
            };
            for passage in sources.read(&slice)? {
                let parts = [passage.heading, passage.structure.header, Some(passage.text)];
                let text = parts.into_iter().flatten().collect::<Vec<_>>().join("\n");
                if self.bytes + text.len() > INDEX_BYTES_MAX {
                    return Ok(false);
                }
                self.bytes += text.len();
                self.texts.push(text);
                self.locations.push(IndexedPassage {
                    document: position,
                    start: passage.start,
                });
            }
            start = end;
        }
        Ok(true)
    }
}

/// Removes duplicate terms. The library emits one entry per occurrence, all with the same weight.
fn dedup_terms(mut embedding: Embedding) -> Embedding {
    embedding.0.sort_unstable_by_key(|token| token.index);
    embedding.0.dedup_by_key(|token| token.index);
    embedding.0.shrink_to_fit();
    embedding
}

/// Splits text into terms for the corpus's language, normalized as for quotation matching.
struct LanguageTokenizer(&'static Language);

impl Tokenizer for LanguageTokenizer {
    fn tokenize(&self, text: &str) -> Vec<String> {
        self.0.terms(text)
    }
}

/// Joins the starts of passages until there is enough text to detect the language.
fn language_sample(texts: &[String]) -> String {
    let mut sample = String::new();
    for text in texts {
        let head = &text[..text.floor_char_boundary(SAMPLE_PASSAGE_BYTES)];
        sample.push_str(head);
        sample.push('\n');
        if sample.len() >= SAMPLE_BYTES {
            break;
        }
    }
    sample
}
