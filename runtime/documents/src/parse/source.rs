//! Parser for source files. Comments and docstrings become passages, and code is omitted.
//!
//! Only comments that start a line are read. A marker later in the line could be inside a string, and recognizing
//! strings would need a lexer for each language. Trailing comments are therefore lost.

use super::PassageWriter;
use crate::format::CommentSyntax;

/// A comment or string that continues on the next line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpenSourceToken {
    /// A comment or docstring that ends with this marker.
    Comment(&'static str),
    /// A string, other than a docstring, that ends with this marker.
    Literal(&'static str),
}

/// Parses a segment, which starts in the construct `inside` if that is set. Returns the construct that the segment
/// leaves open.
pub(super) fn parse(
    comments: &'static CommentSyntax,
    text: &str,
    inside: Option<OpenSourceToken>,
    page: &mut PassageWriter,
) -> Option<OpenSourceToken> {
    let mut reader = SourceCommentReader {
        comments,
        page,
        inside,
        fence: FenceState::Outside,
    };
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        reader.handle_line(line, start);
        start += line.len();
    }
    reader.inside
}

/// Whether a line is in a fenced code block within a comment.
#[derive(PartialEq, Eq)]
enum FenceState {
    Inside,
    Outside,
}

struct SourceCommentReader<'a> {
    comments: &'static CommentSyntax,
    page: &'a mut PassageWriter,
    inside: Option<OpenSourceToken>,
    fence: FenceState,
}

impl SourceCommentReader<'_> {
    fn handle_line(&mut self, line: &str, start: usize) {
        match self.inside {
            Some(OpenSourceToken::Comment(close)) => self.continue_block_comment(line, start, close),
            Some(OpenSourceToken::Literal(close)) => {
                if line.contains(close) {
                    self.inside = None;
                }
            }
            None => self.parse_code_line(line, start),
        }
    }

    fn continue_block_comment(&mut self, line: &str, start: usize, close: &'static str) {
        if let Some(end) = line.find(close) {
            self.write_comment_line(&line[..end], start);
            self.end_comment();
            self.inside = None;
        } else {
            self.write_comment_line(line, start);
        }
    }

    fn parse_code_line(&mut self, line: &str, start: usize) {
        let content = line.trim_start();
        let at = start + line.len() - content.len();
        if let Some((open, close)) = self.block_opening(content) {
            self.end_comment();
            self.inside = Some(OpenSourceToken::Comment(close));
            self.continue_block_comment(&content[open..], at + open, close);
        } else if let Some(marker) = self
            .comments
            .line
            .iter()
            .find(|marker| content.starts_with(**marker))
        {
            let shebang = start == 0 && content.starts_with("#!");
            if !shebang {
                self.write_comment_line(&content[marker.len()..], at + marker.len());
            }
        } else {
            self.end_comment();
            self.open_literal(content);
        }
    }

    /// If `content` starts a block comment or docstring, returns the length of the opening marker and the text
    /// of the closing marker.
    fn block_opening(&self, content: &str) -> Option<(usize, &'static str)> {
        let block = self
            .comments
            .block
            .iter()
            .find(|(open, _)| content.starts_with(open));
        if let Some((open, close)) = block {
            return Some((open.len(), close));
        }
        let prefix = content
            .bytes()
            .take(2)
            .take_while(|byte| matches!(byte, b'r' | b'R' | b'u' | b'U' | b'b' | b'B'))
            .count();
        let quote = self
            .comments
            .docstrings
            .iter()
            .find(|quote| content[prefix..].starts_with(**quote))?;
        Some((prefix + quote.len(), quote))
    }

    /// Records a multi-line string that starts on a line of code.
    fn open_literal(&mut self, content: &str) {
        for quote in self.comments.docstrings {
            if content.matches(quote).count() % 2 == 1 {
                self.inside = Some(OpenSourceToken::Literal(quote));
                return;
            }
        }
    }

    fn write_comment_line(&mut self, line: &str, start: usize) {
        let remark = CommentLine::parse(line);
        let at = start + line.len() - remark.text.len();
        if remark.text.starts_with("```") {
            self.page.end_block();
            self.fence = match self.fence {
                FenceState::Inside => FenceState::Outside,
                FenceState::Outside => FenceState::Inside,
            };
        } else if self.fence == FenceState::Inside {
            // Skip the content of code blocks.
        } else if !remark.text.contains(char::is_alphanumeric) {
            self.page.end_block();
        } else if remark.kind == CommentLineKind::Title && self.comments.line.contains(&"//") {
            self.page.end_block();
            self.page.current.push_str(remark.text, at);
            self.page.end_title();
        } else {
            if remark.kind == CommentLineKind::Item {
                self.page.end_block();
            }
            self.page.current.push_str(remark.text, at);
            self.page
                .current
                .push(' ', (start + line.len(), start + line.len()));
        }
    }

    fn end_comment(&mut self) {
        self.fence = FenceState::Outside;
        self.page.end_block();
    }
}

#[derive(PartialEq, Eq)]
enum CommentLineKind {
    Text,
    Item,
    Title,
}

/// One line of a comment without its markers.
struct CommentLine<'a> {
    kind: CommentLineKind,
    text: &'a str,
}

impl<'a> CommentLine<'a> {
    fn parse(line: &'a str) -> Self {
        // Strip the rest of markers such as `///`, `//!`, `/**`, `#:` and `-- |`.
        let unmarked = line.trim_start_matches(['/', '!', '*', '#', '-', ';', '%', '|', '^', ':']);
        let mut text = unmarked.trim_start();
        if unmarked.len() == line.len() {
            text = strip_leading_star(text);
        }
        let untitled = text.trim_start_matches('#');
        if untitled.len() < text.len() && untitled.starts_with(' ') {
            return Self {
                kind: CommentLineKind::Title,
                text: untitled.trim_start(),
            };
        }
        match ["- ", "* ", "+ "]
            .iter()
            .find_map(|bullet| text.strip_prefix(bullet))
        {
            Some(item) => Self {
                kind: CommentLineKind::Item,
                text: item.trim_start(),
            },
            None => Self {
                kind: CommentLineKind::Text,
                text,
            },
        }
    }
}

/// Strips the `*` that many styles put before each line of a block comment.
fn strip_leading_star(text: &str) -> &str {
    match text.strip_prefix('*') {
        Some(rest) if rest.starts_with(char::is_whitespace) || rest.is_empty() => rest.trim_start(),
        _ => text,
    }
}
