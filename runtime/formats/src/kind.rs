//! Recognizes documents by content and name. It runs in the parent process, so it only searches bytes.

use memchr::memmem;

const COMPOUND_MAGIC: &[u8] = b"\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1";
pub(crate) const ODS_TYPE: &[u8] = b"application/vnd.oasis.opendocument.spreadsheet";

const OFFICE_EXTENSIONS: &[&str] = &[
    "docx", "docm", "dotx", "dotm", "xlsx", "xlsm", "xltx", "xltm", "pptx", "pptm", "ppsx", "ppsm", "potx",
    "potm", "ods", "xls", "doc", "ppt",
];
/// Extensions of document formats that are not supported.
const UNSUPPORTED_EXTENSIONS: &[&str] = &[
    "odt", "ott", "odp", "odg", "epub", "mobi", "msg", "pst", "pages", "numbers", "xlsb", "xps", "wpd", "one",
];
const MAIL_EXTENSIONS: &[&str] = &["eml", "mbox", "mbx", "mht", "mhtml"];

/// Headers that only mail software writes, which distinguish an email from a typed memo.
const TRANSPORT_HEADERS: &[&str] = &[
    "mime-version",
    "message-id",
    "received",
    "return-path",
    "delivered-to",
    "content-transfer-encoding",
    "content-type",
];
const VISIBLE_HEADERS: &[&str] = &["from", "to", "cc", "date", "subject"];

/// The container format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DocumentFormat {
    Pdf,
    /// A zip container: DOCX, XLSX, PPTX or ODS.
    Package,
    /// A compound file: an old or encrypted Office file.
    Compound,
    Mail,
    /// A binary file that is named like a document but has no known signature.
    Unknown,
    Unsupported,
}

impl DocumentFormat {
    pub(crate) fn detect(path: &str, bytes: &[u8]) -> Option<Self> {
        let extension = extension(path);
        let is_office = has_office_name(path);
        let head = &bytes[..bytes.len().min(1024)];
        if head.starts_with(b"{\\rtf")
            || UNSUPPORTED_EXTENSIONS.contains(&extension.as_str()) && is_binary(head)
        {
            return Some(Self::Unsupported);
        }
        if bytes.starts_with(b"PK\x03\x04") {
            let is_package = contains(head, ODS_TYPE) || contains(bytes, b"[Content_Types].xml");
            return (is_office || is_package).then_some(Self::Package);
        }
        if bytes.starts_with(COMPOUND_MAGIC) {
            let streams = [
                "EncryptedPackage",
                "WordDocument",
                "PowerPoint Document",
                "Workbook",
            ];
            let has_stream = |name: &&str| {
                let wide: Vec<u8> = name.bytes().flat_map(|byte| [byte, 0]).collect();
                contains(bytes, &wide)
            };
            return (is_office || streams.iter().any(has_stream)).then_some(Self::Compound);
        }
        if is_mail(&extension, bytes) {
            return Some(Self::Mail);
        }
        let is_pdf = if trim_start(head).starts_with(b"%PDF-") {
            extension == "pdf" || contains(bytes, b"endobj")
        } else {
            contains(head, b"%PDF-") && bytes.trim_ascii_end().ends_with(b"%%EOF")
        };
        if is_pdf {
            return Some(Self::Pdf);
        }
        // Office's lock files and macOS's resource forks carry their document's extension.
        let name = path.rsplit('/').next().unwrap_or(path);
        let is_companion = name.starts_with("~$") || name.starts_with("._");
        ((is_office || extension == "pdf") && !is_companion && is_binary(head)).then_some(Self::Unknown)
    }
}

/// Returns the file's extension in lower case.
pub(crate) fn extension(path: &str) -> String {
    let extension = path.rsplit_once('.').map_or("", |(_, extension)| extension);
    extension.to_ascii_lowercase()
}

pub(crate) fn has_office_name(path: &str) -> bool {
    OFFICE_EXTENSIONS.contains(&extension(path).as_str())
}

/// Whether the bytes have a NUL near their start and are not marked as UTF-16.
pub(crate) fn is_binary(bytes: &[u8]) -> bool {
    !matches!(bytes, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]) && bytes[..bytes.len().min(1024)].contains(&0)
}

pub(crate) fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    memmem::find(bytes, needle).is_some()
}

/// Skips a byte order mark and leading white space.
pub(crate) fn trim_start(bytes: &[u8]) -> &[u8] {
    bytes
        .strip_prefix(b"\xEF\xBB\xBF")
        .unwrap_or(bytes)
        .trim_ascii_start()
}

/// Returns the name of the header that this line starts, in lower case.
pub(crate) fn header_name(line: &[u8]) -> Option<String> {
    let name = &line[..line.iter().take(80).position(|&byte| byte == b':')?];
    let is_name = name.first().is_some_and(u8::is_ascii_alphabetic) && name.iter().all(u8::is_ascii_graphic);
    is_name.then(|| String::from_utf8_lossy(name).to_ascii_lowercase())
}

fn is_mail(extension: &str, bytes: &[u8]) -> bool {
    // `git format-patch` writes emails, but their content is code.
    if ["patch", "diff"].contains(&extension) {
        return false;
    }
    let head = trim_start(&bytes[..bytes.len().min(256 * 1024)]);
    let is_mailbox = head.starts_with(b"From ");
    let mut lines = head
        .split(|&byte| byte == b'\n')
        .skip(usize::from(is_mailbox))
        .take_while(|line| !line.trim_ascii().is_empty())
        .peekable();
    if lines.peek().and_then(|line| header_name(line)).is_none() {
        return false;
    }
    let mut has_heading = false;
    let mut has_transport = false;
    let mut has_other = false;
    for line in lines.filter(|line| !line[0].is_ascii_whitespace()) {
        let name = header_name(line).unwrap_or_default();
        has_heading |= name == "from" || name == "subject";
        has_transport |= TRANSPORT_HEADERS.contains(&name.as_str()) || contains(line, b"=?");
        has_other |= !VISIBLE_HEADERS.contains(&name.as_str());
    }
    if MAIL_EXTENSIONS.contains(&extension) {
        has_transport || is_mailbox || !has_other
    } else {
        has_heading && (has_transport || is_mailbox) || has_transport && is_mailbox
    }
}

#[cfg(test)]
mod tests;
