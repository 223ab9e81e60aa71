//! Attachments: images and PDFs that a model is shown.
//!
//! An attachment is stored once for each tenant, as a [chain](super::chain) of one link. Requests and tool outputs hold a
//! short reference to it, which is replaced by its content just before a request is sent.

use std::borrow::Cow;
use std::fmt;

use super::chain::ChainLink;
use super::document::{Passage, Structure};
pub use super::image_files::{
    AttachmentSize, IMAGE_EXTENSIONS, IMAGES_REMEDY, PreparedAttachment, is_attachment_path, is_image_path,
};
use super::spec::JobSpec;
use crate::digest::{Blob, Digest};
use crate::id::TenantId;
use crate::ports::model::{Image, ImageType, Message, ModelRequest};
use crate::ports::tool::{ToolContext, ToolOutput};

/// The label that turns attachments on for a job, if its value is `true`.
pub const IMAGES_LABEL: &str = "anthill-images";

/// Maximum size of a file that is attached.
pub const FILE_BYTES_MAX: usize = 20 * 1024 * 1024;

/// Maximum number of pages in a PDF that is attached.
pub const PAGES_MAX: u32 = 100;

/// Maximum length of an image's longer side, in pixels. A larger image is scaled down.
pub const SIDE_PIXELS_MAX: u32 = 1568;

/// Maximum number of attachments in a message, a row or a tool's result.
pub const COUNT_MAX: usize = 8;

/// The start of a PDF's `data:` URL.
pub const PDF_PREFIX: &str = "data:application/pdf;base64,";

/// The start of a line in which a built-in tool returns a file. Other `data:` URLs in its output are a document's text.
pub const FILE_PREFIX: &str = "data:image/x-anthill;base64,";

/// The text of a document that is only an image or a scan.
pub const PLACEHOLDER: &str = "This file is an image or a scan, so it has no text to search.\n";

/// The text that replaces an image in an MCP server's result if attachments are off.
pub const OMITTED_IMAGE: &str = "[image omitted]";

impl PreparedAttachment {
    pub const fn new(url: String, size: AttachmentSize) -> Self {
        Self { url, size }
    }

    /// Returns the blob that stores the attachment for a tenant, and the reference to it.
    pub fn into_blob(self, tenant: &TenantId) -> serde_json::Result<(Attachment, Blob)> {
        let link = ChainLink {
            after: None,
            tenant: Cow::Borrowed(tenant),
            texts: Cow::Owned(vec![self.url]),
        };
        let blob = Blob::new(serde_json::to_vec(&link)?);
        Ok((
            Attachment {
                digest: blob.digest(),
                size: self.size,
            },
            blob,
        ))
    }
}

/// Returns the `data:` URL in an attachment's blob.
pub fn stored_url(blob: &[u8]) -> Option<String> {
    serde_json::from_slice::<ChainLink<'_>>(blob)
        .ok()?
        .texts
        .into_owned()
        .pop()
}

/// A reference to a stored attachment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attachment {
    /// The digest of its blob.
    pub digest: Digest,
    pub size: AttachmentSize,
}

impl fmt::Display for Attachment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.size {
            AttachmentSize::Pixels(width, height) => write!(f, "image {} {width}x{height}", self.digest),
            AttachmentSize::Pages(pages) => write!(f, "pdf {} {pages}", self.digest),
        }
    }
}

impl Attachment {
    /// Parses a reference as `Display` writes it.
    pub fn parse(text: &str) -> Option<Self> {
        let (rest, is_image) = match text.strip_prefix("image ") {
            Some(rest) => (rest, true),
            None => (text.strip_prefix("pdf ")?, false),
        };
        let (digest, size) = rest.split_once(' ')?;
        let size = if is_image {
            let (width, height) = size.split_once('x')?;
            AttachmentSize::Pixels(width.parse().ok()?, height.parse().ok()?)
        } else {
            AttachmentSize::Pages(size.parse().ok()?)
        };
        Some(Self {
            digest: digest.parse().ok()?,
            size,
        })
    }

    /// Returns the reference as it appears in a request.
    pub fn to_image(self) -> Image {
        Image {
            media_type: ImageType::Png,
            data: self.to_string(),
        }
    }

    /// Returns the reference as it appears in a tool's output. No document has a passage with an empty range, so the text
    /// that a tool returns cannot forge one.
    pub fn to_passage(self, name: &str) -> Passage {
        Passage {
            path: name.to_owned(),
            start: 0,
            end: 0,
            text: self.to_string(),
            heading: None,
            structure: Structure::default(),
        }
    }

    /// Returns the references in a request.
    pub fn in_request(request: &ModelRequest) -> impl Iterator<Item = Self> {
        let images = request.messages.iter().flat_map(|message| match message {
            Message::User { images, .. } => images.as_slice(),
            Message::Assistant { .. } | Message::Tool { .. } => &[],
        });
        images.filter_map(|image| Self::parse(&image.data))
    }

    /// Returns the references in a tool's output.
    pub fn in_output(output: &ToolOutput) -> impl Iterator<Item = Self> {
        let empty = output.passages.iter().filter(|passage| passage.end == 0);
        empty.filter_map(|passage| Self::parse(&passage.text))
    }
}

/// Returns the uploaded files that a chat message attaches. Each is written as `![TEXT](upload/DIGEST/NAME)`.
pub fn attached_uploads(message: &str) -> impl Iterator<Item = &str> {
    message
        .lines()
        .flat_map(|line| line.split("![").skip(1))
        .filter_map(|rest| {
            let (path, _) = rest.split_once("](")?.1.split_once(')')?;
            path.starts_with("upload/b3:").then_some(path)
        })
}

/// Returns a file name that is valid in an upload and in [`attached_uploads`].
pub fn upload_name(name: &str) -> String {
    let name = name.replace(
        |letter: char| !letter.is_ascii_alphanumeric() && !".-".contains(letter),
        "_",
    );
    let name = name[name.len().saturating_sub(64)..].trim_start_matches('.');
    if name.is_empty() { "attachment" } else { name }.to_owned()
}

impl JobSpec {
    /// Whether the job's models are shown images and scanned PDFs.
    pub fn uses_images(&self) -> bool {
        self.labels.get(IMAGES_LABEL).is_some_and(|value| value == "true")
    }

    /// Returns the files that the earlier messages of the job's conversation attach.
    pub fn earlier_uploads(&self) -> impl Iterator<Item = &str> {
        let history = self.conversation.iter().flat_map(|context| &context.history);
        history.flat_map(|turn| attached_uploads(&turn.message))
    }

    /// Returns the index of the input that holds an attached upload.
    pub fn upload_input(&self, upload: &str) -> Option<usize> {
        // A daemon may have replaced the input's path with that of its own copy.
        let ending = upload.trim_start_matches("upload/b3:");
        self.inputs
            .iter()
            .position(|input| input.path.to_string_lossy().ends_with(ending))
    }
}

impl ToolContext {
    /// Whether the tool may return images and PDFs as `data:` URLs.
    pub fn accepts_images(&self) -> bool {
        self.setting.state.contains_key(IMAGES_LABEL)
    }
}
