//! Documents as agents see them: passages with their byte ranges, and skipped files.
//!
//! Offsets count bytes of the source file as stored on disk, or of the extracted text for a PDF, Office or email file.
//! Anyone can therefore verify a quotation with `start` and `end`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::job::task::ReasonCode;

/// A passage of a document, with its byte range in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Passage {
    /// Path of the document.
    pub path: String,
    /// Start offset in the file, in bytes.
    pub start: u64,
    /// End offset, exclusive.
    pub end: u64,
    /// The readable text: markup removed, entities decoded, white space collapsed.
    pub text: String,
    /// The nearest preceding heading, if any.
    pub heading: Option<String>,
    /// The passage's role in its document.
    #[serde(default, skip_serializing_if = "Structure::is_plain")]
    pub structure: Structure,
}

/// The role of a passage in its document.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Structure {
    /// The ancestors of the passage's nearest heading, outermost first.
    pub outline: Vec<String>,
    /// Whether the passage is a block of code.
    pub is_code: bool,
    /// For a table row, the table's header. Cells in the header and in the row are separated by ` | `.
    pub header: Option<String>,
}

impl Structure {
    /// Whether the passage has no structure to record: it is not code or a table row, and has at most one
    /// enclosing heading.
    pub fn is_plain(&self) -> bool {
        *self == Self::default()
    }
}

/// A range of bytes in a source file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Place")]
pub struct SourceRange {
    /// Start offset, in bytes.
    pub start: u64,
    /// End offset, exclusive.
    pub end: u64,
}

/// Character encoding of a file.
///
/// Names follow the WHATWG Encoding Standard, except `latin-1`, which is strictly ISO 8859-1.
// The journal stores variants by position, so add new ones at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
pub enum Encoding {
    /// UTF-8.
    #[default]
    #[serde(rename = "utf-8")]
    Utf8,
    /// ISO 8859-1: each byte is the code point of the same number.
    #[serde(rename = "latin-1")]
    Latin1,
    /// UTF-16, little-endian.
    #[serde(rename = "utf-16le")]
    Utf16Le,
    /// UTF-16, big-endian.
    #[serde(rename = "utf-16be")]
    Utf16Be,
    /// Central European (Windows).
    #[serde(rename = "windows-1250")]
    Windows1250,
    /// Cyrillic (Windows).
    #[serde(rename = "windows-1251")]
    Windows1251,
    /// Western European (Windows): Latin-1 with typographic quotes and dashes.
    #[serde(rename = "windows-1252")]
    Windows1252,
    /// Greek (Windows).
    #[serde(rename = "windows-1253")]
    Windows1253,
    /// Turkish (Windows).
    #[serde(rename = "windows-1254")]
    Windows1254,
    /// Hebrew (Windows).
    #[serde(rename = "windows-1255")]
    Windows1255,
    /// Arabic (Windows).
    #[serde(rename = "windows-1256")]
    Windows1256,
    /// Baltic (Windows).
    #[serde(rename = "windows-1257")]
    Windows1257,
    /// Vietnamese (Windows).
    #[serde(rename = "windows-1258")]
    Windows1258,
    /// Thai (Windows).
    #[serde(rename = "windows-874")]
    Windows874,
    /// Central European (ISO).
    #[serde(rename = "iso-8859-2")]
    Iso8859_2,
    /// Northern European (ISO).
    #[serde(rename = "iso-8859-4")]
    Iso8859_4,
    /// Cyrillic (ISO).
    #[serde(rename = "iso-8859-5")]
    Iso8859_5,
    /// Arabic (ISO).
    #[serde(rename = "iso-8859-6")]
    Iso8859_6,
    /// Greek (ISO).
    #[serde(rename = "iso-8859-7")]
    Iso8859_7,
    /// Hebrew (ISO).
    #[serde(rename = "iso-8859-8")]
    Iso8859_8,
    /// Baltic (ISO).
    #[serde(rename = "iso-8859-13")]
    Iso8859_13,
    /// Western European with the euro sign (ISO).
    #[serde(rename = "iso-8859-15")]
    Iso8859_15,
    /// Russian (Unix).
    #[serde(rename = "koi8-r")]
    Koi8R,
    /// Ukrainian (Unix).
    #[serde(rename = "koi8-u")]
    Koi8U,
    /// Cyrillic (DOS).
    #[serde(rename = "ibm866")]
    Ibm866,
    /// Western European (classic Mac OS).
    #[serde(rename = "macintosh")]
    Macintosh,
    /// Japanese (Windows).
    #[serde(rename = "shift_jis")]
    ShiftJis,
    /// Japanese (Unix).
    #[serde(rename = "euc-jp")]
    EucJp,
    /// Simplified Chinese; includes GBK and GB 2312.
    #[serde(rename = "gb18030")]
    Gb18030,
    /// Traditional Chinese.
    #[serde(rename = "big5")]
    Big5,
    /// Korean.
    #[serde(rename = "euc-kr")]
    EucKr,
}

impl Encoding {
    /// All encodings, the most common first.
    pub const ALL: &'static [Self] = &[
        Self::Utf8,
        Self::Latin1,
        Self::Utf16Le,
        Self::Utf16Be,
        Self::Windows1250,
        Self::Windows1251,
        Self::Windows1252,
        Self::Windows1253,
        Self::Windows1254,
        Self::Windows1255,
        Self::Windows1256,
        Self::Windows1257,
        Self::Windows1258,
        Self::Windows874,
        Self::Iso8859_2,
        Self::Iso8859_4,
        Self::Iso8859_5,
        Self::Iso8859_6,
        Self::Iso8859_7,
        Self::Iso8859_8,
        Self::Iso8859_13,
        Self::Iso8859_15,
        Self::Koi8R,
        Self::Koi8U,
        Self::Ibm866,
        Self::Macintosh,
        Self::ShiftJis,
        Self::EucJp,
        Self::Gb18030,
        Self::Big5,
        Self::EucKr,
    ];

    /// Returns the encoding's name as it appears in results.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Utf8 => "utf-8",
            Self::Latin1 => "latin-1",
            Self::Utf16Le => "utf-16le",
            Self::Utf16Be => "utf-16be",
            Self::Windows1250 => "windows-1250",
            Self::Windows1251 => "windows-1251",
            Self::Windows1252 => "windows-1252",
            Self::Windows1253 => "windows-1253",
            Self::Windows1254 => "windows-1254",
            Self::Windows1255 => "windows-1255",
            Self::Windows1256 => "windows-1256",
            Self::Windows1257 => "windows-1257",
            Self::Windows1258 => "windows-1258",
            Self::Windows874 => "windows-874",
            Self::Iso8859_2 => "iso-8859-2",
            Self::Iso8859_4 => "iso-8859-4",
            Self::Iso8859_5 => "iso-8859-5",
            Self::Iso8859_6 => "iso-8859-6",
            Self::Iso8859_7 => "iso-8859-7",
            Self::Iso8859_8 => "iso-8859-8",
            Self::Iso8859_13 => "iso-8859-13",
            Self::Iso8859_15 => "iso-8859-15",
            Self::Koi8R => "koi8-r",
            Self::Koi8U => "koi8-u",
            Self::Ibm866 => "ibm866",
            Self::Macintosh => "macintosh",
            Self::ShiftJis => "shift_jis",
            Self::EucJp => "euc-jp",
            Self::Gb18030 => "gb18030",
            Self::Big5 => "big5",
            Self::EucKr => "euc-kr",
        }
    }
}

/// A file that was not read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Skipped")]
pub struct SkippedFile {
    /// Path of the file.
    pub path: String,
    /// Reason it was skipped.
    pub reason: SkipReason,
}

/// Reason a file was skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SkipReason {
    /// The file is binary.
    Binary,
    /// The encoding is unsupported or could not be detected reliably.
    UnknownEncoding,
    /// The file exceeds `file_bytes_max`.
    TooLarge,
    /// The operating system could not read the file.
    Unreadable,
    /// The file contains no readable text.
    Empty,
    /// The file is a symbolic link; links are never followed.
    SymbolicLink,
    /// The file is a device, socket or pipe.
    NotAFile,
    /// The path is not valid UTF-8.
    PathNotUtf8,
    /// The task that read the file, or a part of it, failed.
    ReaderFailed,
    /// The job stopped before reading the file.
    NotReached,
    /// The file changed or was removed after the job listed it.
    Changed,
    /// No response for the file passed the checks.
    Unanswered,
    /// The agent chose which files to open, and did not open this one.
    NotOpened,
    /// The file is output of anthill.
    OwnOutput,
    /// The file exceeds the model's context window.
    TooLongForModel,
    /// The model refused to respond, or a content filter blocked the response.
    AnswerRefused,
    /// The response was truncated at the output token limit.
    AnswerCut,
    /// The pages are images without text.
    Scanned,
    /// The file needs a password.
    Encrypted,
    /// The file is damaged, or its parser failed.
    Damaged,
    /// The unpacked content or the extracted text exceeds its limit.
    UnpacksTooLarge,
    /// Text extraction exceeded its time limit.
    ExtractionTimedOut,
    /// The file has a document format that is not read, such as DOC, RTF or ODT.
    OldFormat,
}

impl SkipReason {
    /// Returns a short human-readable description.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Binary => "not text",
            Self::UnknownEncoding => "unknown text encoding",
            Self::TooLarge => "larger than file_bytes_max",
            Self::Unreadable => "not readable",
            Self::Empty => "no text in it",
            Self::SymbolicLink => "a symbolic link",
            Self::NotAFile => "not a regular file",
            Self::PathNotUtf8 => "its path is not UTF-8",
            Self::ReaderFailed => "its reader failed",
            Self::NotReached => "not reached before the job stopped",
            Self::Changed => "changed or deleted since the job listed it",
            Self::Unanswered => "no response passed the checks",
            Self::NotOpened => "not opened by the agent",
            Self::OwnOutput => "output of anthill",
            Self::TooLongForModel => "too long for the model",
            Self::AnswerRefused => "the model refused to respond",
            Self::AnswerCut => "the response was cut off at its token limit",
            Self::Scanned => "scanned, without text; run OCR on it",
            Self::Encrypted => "encrypted; save a copy without a password",
            Self::Damaged => "damaged or unsupported; export it again",
            Self::UnpacksTooLarge => "too large when unpacked; split it",
            Self::ExtractionTimedOut => "text extraction timed out; split it or export it again",
            Self::OldFormat if cfg!(not(feature = "documents")) => {
                "this format needs the Cargo feature `documents`, and anthill was built without it"
            }
            Self::OldFormat => "a format that is not read; save it as PDF, DOCX, PPTX, XLSX or EML",
        }
    }

    /// Returns the skip reason for a document whose task failed with `reason`.
    pub const fn of_failure(reason: ReasonCode) -> Self {
        match reason {
            ReasonCode::InputChanged => Self::Changed,
            ReasonCode::InputUnreadable => Self::Unreadable,
            ReasonCode::PromptTooLong => Self::TooLongForModel,
            ReasonCode::AnswerRefused => Self::AnswerRefused,
            ReasonCode::AnswerCut => Self::AnswerCut,
            ReasonCode::ContractViolation | ReasonCode::CriticRejected => Self::Unanswered,
            _ => Self::ReaderFailed,
        }
    }
}

/// A range of bytes of one source file with known content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DocumentSlice {
    /// Slash-separated path relative to the job input that contains the file. With several inputs, it starts with the
    /// input's name.
    pub path: String,
    /// Hash of the whole file when it was listed.
    pub digest: Digest,
    /// Start offset, in bytes.
    pub start: u64,
    /// End offset, exclusive.
    pub end: u64,
}

/// Format of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DocumentKind {
    /// Markdown.
    Markdown,
    /// HTML.
    Html,
    /// Program source or configuration.
    Source,
    /// Any other text.
    Text,
}

impl DocumentKind {
    /// Returns the name used in scopes and tables.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Markdown => "markdown",
            Self::Html => "html",
            Self::Source => "source",
            Self::Text => "text",
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{SkippedFile as Skipped, SourceRange as Place};

#[doc(hidden)]
impl SkipReason {
    pub const fn words(self) -> &'static str {
        self.description()
    }
}
