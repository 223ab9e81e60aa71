//! The files that a model is shown as attachments: their names, and their prepared form.

use serde::{Deserialize, Serialize};

/// Tells a user how to turn attachments on.
pub const IMAGES_REMEDY: &str = "add `--images`, or the label `anthill-images = \"true\"`";

/// The extensions of image files, including those of formats that are refused.
pub const IMAGE_EXTENSIONS: &[&str] = &[
    "avif", "bmp", "gif", "heic", "heif", "jfif", "jpeg", "jpg", "png", "tif", "tiff", "webp",
];

/// The size of an attachment, which determines its cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AttachmentSize {
    /// An image's width and height.
    Pixels(u32, u32),
    /// A PDF's number of pages.
    Pages(u32),
}

impl AttachmentSize {
    /// Returns the approximate number of tokens with a typical model.
    pub fn typical_tokens(self) -> u64 {
        match self {
            Self::Pixels(width, height) => u64::from(width.div_ceil(28)) * u64::from(height.div_ceil(28)),
            Self::Pages(pages) => u64::from(pages) * 1600,
        }
    }
}

/// A file in a form that providers accept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PreparedAttachment {
    /// The content, as a `data:` URL.
    pub url: String,
    pub size: AttachmentSize,
}

fn has_extension(text: &str, extensions: &[&str]) -> bool {
    let is_listed = |own: &str| {
        extensions
            .iter()
            .any(|extension| extension.eq_ignore_ascii_case(own))
    };
    text.trim()
        .rsplit_once('.')
        .is_some_and(|(stem, own)| !stem.is_empty() && !stem.contains('\n') && is_listed(own))
}

/// Whether a text looks like the path of an image.
pub fn is_image_path(text: &str) -> bool {
    has_extension(text, IMAGE_EXTENSIONS)
}

/// Whether a text looks like the path of an image or a PDF.
pub fn is_attachment_path(text: &str) -> bool {
    is_image_path(text) || has_extension(text, &["pdf"])
}
