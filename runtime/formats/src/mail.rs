//! Reads email messages and mailboxes: the main headers, one version of the body, and the attachments.

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::{DocumentPart, ExtractedText};
use mail_parser::{AddressList, HeaderName, MessageParser, MessagePart, MessageRef, PartFlags, PartKind};

use crate::kind::{self, DocumentFormat};
use crate::limits::{ByteBudget, MESSAGE_DEPTH_MAX, Result};
use crate::text::{TextBuilder, one_line};

mod charset;
mod html;
mod plain;
mod transfer;

#[cfg(test)]
mod tests;

/// Maximum nesting depth of multiparts within one message.
const PART_DEPTH_MAX: usize = 32;

/// Maximum nesting depth of multiparts and messages together. The parser's time grows with its square.
const PARSER_DEPTH_MAX: usize = 1_024;

/// Reads an attachment that is not a message.
pub(crate) type ReadDocument = fn(DocumentFormat, &str, &[u8], &mut ByteBudget) -> Result<ExtractedText>;

struct MailReader<'a> {
    read_document: ReadDocument,
    budget: &'a mut ByteBudget,
    /// The number of messages that enclose the current one.
    depth: usize,
}

pub(crate) fn read(
    bytes: &[u8],
    budget: &mut ByteBudget,
    read_document: ReadDocument,
) -> Result<ExtractedText> {
    MailReader {
        read_document,
        budget,
        depth: 0,
    }
    .read_mailbox(bytes)
}

impl MailReader<'_> {
    fn read_mailbox(&mut self, bytes: &[u8]) -> Result<ExtractedText> {
        let bytes = kind::trim_start(bytes);
        if !bytes.starts_with(b"From ") {
            return self.parse(bytes);
        }
        let mut text = TextBuilder::default();
        let mut failure = Some(SkipReason::Empty);
        for (message, number) in transfer::split_mailbox(bytes).zip(1_usize..) {
            let outcome = self.parse(&message);
            failure = failure.and(outcome.as_ref().err().copied());
            embed(&mut text, "Message", &format!("message {number}"), outcome)?;
        }
        failure.map_or_else(|| text.finish(SkipReason::Empty), Err)
    }

    fn parse(&mut self, bytes: &[u8]) -> Result<ExtractedText> {
        // The file's size limits the number of parts and headers.
        let parser = MessageParser::new()
            .max_depth(PARSER_DEPTH_MAX)
            .max_parts(usize::MAX)
            .max_headers(usize::MAX)
            .max_header_size(usize::MAX)
            .max_header_values(usize::MAX);
        let message = parser.parse(bytes).ok_or(SkipReason::Damaged)?;
        // The parser leaves out parts without failing if they are too deep, or if its searches for boundaries take too long.
        if message
            .parts()
            .any(|part| part.flags().intersects(PartFlags::LIMIT_REACHED))
        {
            return Err(SkipReason::Damaged);
        }
        self.read_message(message.root())
    }

    fn read_message(&mut self, message: MessageRef) -> Result<ExtractedText> {
        if self.depth == MESSAGE_DEPTH_MAX {
            return Err(SkipReason::Damaged);
        }
        let mut text = TextBuilder::default();
        text.set_location(DocumentPart::Named("headers".to_owned()));
        write_headers(message, &mut text)?;
        self.depth += 1;
        let outcome = self.read_part(message.root_part(), 0, &mut text);
        self.depth -= 1;
        outcome.and_then(|()| text.finish(SkipReason::Empty))
    }

    fn read_part(&mut self, part: MessagePart, depth: usize, text: &mut TextBuilder) -> Result<()> {
        let media_type = media_type(part);
        let name = part.attachment_name().map(one_line);
        let children = match part.kind() {
            _ if media_type == "multipart/encrypted" => return Err(SkipReason::Encrypted),
            _ if depth == PART_DEPTH_MAX => return Err(SkipReason::Damaged),
            PartKind::Multipart if part.children().next().is_some() => part.children(),
            PartKind::Message(inner) => {
                return embed(
                    text,
                    "The",
                    name.as_deref().unwrap_or("forwarded message"),
                    self.read_message(inner),
                );
            }
            _ => return self.read_leaf_part(part, name, text),
        };
        if media_type != "multipart/alternative" {
            return children
                .into_iter()
                .try_for_each(|child| self.read_part(child, depth + 1, text));
        }
        let mut best = ExtractedText::default();
        for child in children.filter(|child| !child.is_content_type("text", "calendar")) {
            let mut version = TextBuilder::default();
            self.read_part(child, depth + 1, &mut version)?;
            let version = version.finish(SkipReason::Empty).unwrap_or_default();
            if is_richer(&version, &best) {
                best = version;
            }
        }
        text.embed("", &best)
    }

    fn read_leaf_part(
        &mut self,
        part: MessagePart,
        name: Option<String>,
        text: &mut TextBuilder,
    ) -> Result<()> {
        let media_type = media_type(part);
        let is_attachment = part.content_disposition().is_some_and(|it| it.is_attachment());
        let is_decoration = ["image/", "font/", "text/css", "javascript"]
            .iter()
            .any(|it| media_type.contains(it));
        if media_type.ends_with("-signature") || is_decoration && !is_attachment {
            return Ok(());
        }
        let bytes = transfer::decode(part.raw_body(), part.content_transfer_encoding().unwrap_or(""));
        if media_type.ends_with("pkcs7-mime") {
            return text.embed("", &self.parse(&transfer::signed_content(&bytes)?)?);
        }
        if name.is_none() && !is_attachment && media_type.starts_with("text/") {
            text.set_location(DocumentPart::Named("body".to_owned()));
            return write_text(part, "", &bytes, text);
        }
        if name.is_none() && !is_attachment && part.content_location().is_some() {
            // Skip the resources of a saved web page.
            return Ok(());
        }
        let name = name.unwrap_or_else(|| "attachment".to_owned());
        let outcome = match DocumentFormat::detect(&name, &bytes) {
            Some(DocumentFormat::Mail) => self.read_mailbox(&bytes),
            Some(kind) => (self.read_document)(kind, &name, &bytes, self.budget),
            None if kind::is_binary(&bytes) && !media_type.starts_with("text/") => Err(SkipReason::Binary),
            None => {
                let mut inner = TextBuilder::default();
                write_text(part, &name, &bytes, &mut inner).and_then(|()| inner.finish(SkipReason::Empty))
            }
        };
        embed(text, "Attachment", &name, outcome)
    }
}

/// Appends a message or an attachment, or a note on why it was not read.
fn embed(text: &mut TextBuilder, noun: &str, name: &str, outcome: Result<ExtractedText>) -> Result<()> {
    match outcome {
        Ok(inner) => text.embed(name, &inner),
        Err(reason) => {
            text.set_location(DocumentPart::Named(name.to_owned()));
            text.note_unread(&format!("{noun} {}", name.trim_start_matches("message ")), reason)
        }
    }
}

/// Whether a later MIME alternative has content that an earlier one lacks: a table, attachments or much more text.
fn is_richer(later: &ExtractedText, earlier: &ExtractedText) -> bool {
    let has_table = |it: &ExtractedText| it.text.starts_with("| ") || it.text.contains("\n\n| ");
    later.text.len() > earlier.text.len() * 3 / 2
        || later.locations.len() > earlier.locations.len()
        || has_table(later) && !has_table(earlier)
}

fn media_type(part: MessagePart) -> String {
    part.content_type().map_or_else(
        || "text/plain".to_owned(),
        |it| format!("{}/{}", it.ctype(), it.subtype().unwrap_or("")).to_ascii_lowercase(),
    )
}

fn write_headers(message: MessageRef, text: &mut TextBuilder) -> Result<()> {
    let label = message.content_type().and_then(|it| it.attribute("charset"));
    // The parser assumes that 8-bit headers are UTF-8.
    let repaired = |name: HeaderName, parsed: String| {
        let header = message.headers().iter().find(|header| header.name() == name);
        let raw = header.map(|it| it.raw_value());
        match raw {
            Some(raw) if parsed.contains('\u{FFFD}') && !raw.is_ascii() => {
                one_line(&charset::decode(raw, label))
            }
            _ => one_line(&parsed),
        }
    };
    let subject = message.subject().filter(|it| !it.is_empty());
    text.write_heading(
        1,
        &repaired(HeaderName::Subject, subject.unwrap_or("").to_owned()),
    )?;
    let date = message
        .date()
        .filter(mail_parser::DateTime::is_valid)
        .map(|date| date.to_rfc822());
    let fields = [
        (HeaderName::From, message.from().map(format_addresses)),
        (HeaderName::To, message.to().map(format_addresses)),
        (HeaderName::Cc, message.cc().map(format_addresses)),
        (HeaderName::Date, date),
        // Repeat the subject, because a program that reads only the passages does not see headings.
        (HeaderName::Subject, subject.map(str::to_owned)),
    ];
    let line = |(name, value): (HeaderName, Option<String>)| {
        Some(format!("{}: {}", name.as_static_str(), repaired(name, value?)))
    };
    text.write_paragraph(&fields.into_iter().filter_map(line).collect::<Vec<_>>().join("\n"))
}

fn format_addresses(list: AddressList) -> String {
    let all = list.mailboxes().map(|it| match (it.name(), it.address()) {
        (Some(name), Some(address)) => format!("{name} <{address}>"),
        (name, address) => name.or(address).unwrap_or("").to_owned(),
    });
    all.collect::<Vec<_>>().join(", ")
}

fn write_text(part: MessagePart, name: &str, bytes: &[u8], text: &mut TextBuilder) -> Result<()> {
    let parameter = |name: &str| part.content_type()?.attribute(name);
    let is_set = |name: &str, value: &str| parameter(name).is_some_and(|it| it.eq_ignore_ascii_case(value));
    let media_type = media_type(part);
    let extension = kind::extension(name);
    if media_type.contains("html") || ["html", "htm"].contains(&extension.as_str()) {
        let label = parameter("charset").or_else(|| charset::declared_in_html(bytes));
        return text.write_blocks(&html::extract_blocks(&charset::decode(bytes, label))?);
    }
    let content = charset::decode(bytes, parameter("charset"));
    if content.trim_start().starts_with("-----BEGIN PGP MESSAGE-----") {
        Err(SkipReason::Encrypted)
    } else if ["text/csv", "text/tab-separated-values"].contains(&media_type.as_str())
        || ["csv", "tsv"].contains(&extension.as_str())
    {
        plain::write_separated(&content, text)
    } else if is_set("format", "flowed") {
        plain::write(
            &plain::unflow(&content, if is_set("delsp", "yes") { "" } else { " " }),
            text,
        )
    } else {
        plain::write(&content, text)
    }
}
