//! Takes the place of the extractor in a build without the feature `documents`. It recognizes the same files, and skips
//! each as a format that is not read, whose description then names the feature.

use std::ffi::OsString;
use std::process::ExitCode;

use anthill_contracts::job::attachment::PreparedAttachment;
use anthill_contracts::job::document::SkipReason;
use anthill_contracts::job::table_source::SheetLayout;
use anthill_contracts::ports::extractor::{ExtractedText, Extractor};

use crate::kind::DocumentFormat;

#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct ChildExtractor;

impl ChildExtractor {
    pub const fn new() -> Self {
        Self
    }
}

impl Extractor for ChildExtractor {
    fn recognizes(&self, path: &str, bytes: &[u8]) -> bool {
        DocumentFormat::detect(path, bytes).is_some()
    }

    fn extract(&self, _: &str, _: &[u8]) -> Result<ExtractedText, SkipReason> {
        Err(SkipReason::OldFormat)
    }

    fn sheets(&self, _: &[u8]) -> Result<Vec<(SheetLayout, String)>, SkipReason> {
        Err(SkipReason::OldFormat)
    }

    fn attachment(&self, _: &[u8]) -> Result<PreparedAttachment, SkipReason> {
        Err(SkipReason::OldFormat)
    }
}

/// Returns `None`, because this build starts no extraction processes.
pub fn extract_if_requested(_: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    None
}
