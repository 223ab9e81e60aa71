//! Lists images and scanned PDFs as documents. Their text is a placeholder, because a model is shown the file itself.

use std::sync::Arc;

use anthill_contracts::job::attachment::PLACEHOLDER;
use anthill_contracts::job::document::SkipReason;
use anthill_contracts::job::table_source::SheetLayout;
use anthill_contracts::ports::extractor::{ExtractedText, Extractor};

/// Adds images and scans to the files that another extractor reads.
pub(super) struct ImageExtractor(pub(super) Arc<dyn Extractor>);

impl Extractor for ImageExtractor {
    fn recognizes(&self, path: &str, bytes: &[u8]) -> bool {
        is_image(bytes) || self.0.recognizes(path, bytes)
    }

    fn extract(&self, path: &str, bytes: &[u8]) -> Result<ExtractedText, SkipReason> {
        if !is_image(bytes) {
            match self.0.extract(path, bytes) {
                Err(SkipReason::Scanned) if is_pdf(bytes) => {}
                extracted => return extracted,
            }
        }
        Ok(ExtractedText {
            text: PLACEHOLDER.to_owned(),
            locations: Vec::new(),
        })
    }

    fn sheets(&self, bytes: &[u8]) -> Result<Vec<(SheetLayout, String)>, SkipReason> {
        self.0.sheets(bytes)
    }
}

/// Whether a file is an image in a format that can be attached.
pub fn is_image(bytes: &[u8]) -> bool {
    use infer::image::{is_bmp, is_gif, is_jpeg, is_png, is_webp};
    // A text can start with `BM` or `GIF`, but has no zero byte.
    [is_bmp, is_gif, is_jpeg, is_png, is_webp]
        .iter()
        .any(|matches| matches(bytes))
        && bytes.contains(&0)
}

pub fn is_pdf(bytes: &[u8]) -> bool {
    memchr::memmem::find(&bytes[..bytes.len().min(1024)], b"%PDF-").is_some()
}
