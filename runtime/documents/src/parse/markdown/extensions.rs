//! Rewrites the Markdown extensions of documentation sites as standard Markdown of the same length.
//!
//! An admonition or tab becomes a list item, so the parser reads its indented content as prose. Other markup is
//! overwritten. Every remaining character keeps its position.

use std::borrow::Cow;
use std::ops::Range;

use super::{MarkdownContext, closes_fence, parse_fence};
use crate::parse::lines;

/// The byte that overwrites markup. Unlike a space, it adds no indentation, and rendering drops it as a control character.
const FILLER: u8 = 1;

/// Deepest indentation that is read as prose.
const INDENT_MAX: usize = 64;

/// The meaning of an indented block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum IndentMode {
    #[default]
    Code,
    /// Continues a list item or an admonition from the previous segment.
    Continuation,
    /// Always prose, as in MDX.
    Prose,
}

pub(super) struct RewrittenMarkdown<'a> {
    pub(super) text: Cow<'a, str>,
    /// The offsets of line ends that also end a passage, in ascending order.
    pub(super) title_ends: Vec<usize>,
    pub(super) next_indent_mode: IndentMode,
}

/// Whether `name` is a kind of admonition, such as `note` or `warning`.
pub(in crate::parse) fn is_admonition(name: &str) -> bool {
    let names = "admonition attention caution danger error hint important note seealso tip warning";
    names.split(' ').any(|known| known.eq_ignore_ascii_case(name))
}

/// Rewrites a text that starts inside the blocks `open`.
pub(super) fn rewrite(text: &str, open: MarkdownContext) -> RewrittenMarkdown<'_> {
    let indented = open.indented;
    let mut rewriter = ExtensionRewriter {
        bytes: Cow::Borrowed(text.as_bytes()),
        title_ends: Vec::new(),
        indented,
        starts_block: open.columns.is_none(),
    };
    let mut fence = None;
    let mut next_indent_mode = indented;
    let mut is_module = false;
    for (start, line) in lines::with_offsets(text) {
        let content = line.trim();
        let line = line.trim_end();
        if let Some(marker) = fence {
            fence = fence.filter(|_| !closes_fence(content.trim_start_matches(['>', ' ']), marker));
            rewriter.starts_block = true;
            continue;
        }
        let is_at_margin = line.len() == content.len() && (start > 0 || !open.starts_mid_line);
        if !content.is_empty() && is_at_margin && indented != IndentMode::Prose {
            rewriter.indented = IndentMode::Code;
            next_indent_mode = if opens_container(content) {
                IndentMode::Continuation
            } else {
                IndentMode::Code
            };
        }
        let is_statement = ["import ", "export "].iter().any(|word| line.starts_with(word));
        let starts_module = indented == IndentMode::Prose && rewriter.starts_block && is_statement;
        is_module = !content.is_empty() && (is_module || starts_module);
        if is_module {
            rewriter.fill(start..start + line.len(), b' ');
        } else {
            rewriter.rewrite_line(start..start + line.len() - content.len(), content);
            let after_markers =
                content.trim_start_matches(|sign: char| "-*+>.) ".contains(sign) || sign.is_ascii_digit());
            fence = parse_fence(after_markers).map(|(marker, _)| marker);
        }
    }
    RewrittenMarkdown {
        text: match rewriter.bytes {
            Cow::Borrowed(_) => Cow::Borrowed(text),
            Cow::Owned(bytes) => {
                Cow::Owned(String::from_utf8(bytes).expect("whole characters were replaced"))
            }
        },
        title_ends: rewriter.title_ends,
        next_indent_mode,
    }
}

struct ExtensionRewriter<'a> {
    bytes: Cow<'a, [u8]>,
    title_ends: Vec<usize>,
    indented: IndentMode,
    starts_block: bool,
}

impl ExtensionRewriter<'_> {
    fn fill(&mut self, range: Range<usize>, byte: u8) {
        self.bytes.to_mut()[range].fill(byte);
    }

    /// Rewrites a line outside fenced code blocks.
    fn rewrite_line(&mut self, indent: Range<usize>, content: &str) {
        let start = indent.end;
        let end = indent.end + content.len();
        let is_tag = self.indented == IndentMode::Prose && is_component(content);
        if content.is_empty()
            || is_tag
            || (indent.len() < 4 && is_shortcode(content))
            || is_bare_container(content)
        {
            if !content.is_empty() {
                self.fill(start..end, b' ');
            }
            self.starts_block = true;
            return;
        }
        if std::mem::take(&mut self.starts_block) && self.indented != IndentMode::Code {
            self.indent_as_list(indent);
        }
        if let Some(title) = admonition_title(content) {
            self.fill(start..start + title.start, FILLER);
            self.fill(start + title.end..end, FILLER);
            self.bytes.to_mut()[start..start + 4].copy_from_slice(b"-   ");
            self.title_ends.push(end);
        } else if let Some(title) = container_title(content) {
            self.fill(start..start + title.start, FILLER);
            self.fill(start + title.end..end, FILLER);
            self.title_ends.push(end);
        } else if let Some(at) = anchor_start(content).or_else(|| alert_start(content)) {
            self.fill(start + at..end, FILLER);
        }
    }

    /// Overwrites an indentation of four or more spaces with nested list markers (`- - `), so that the parser reads the
    /// content as prose instead of as a code block.
    fn indent_as_list(&mut self, indent: Range<usize>) {
        let is_spaces = self.bytes[indent.clone()].iter().all(|byte| *byte == b' ');
        if is_spaces && (4..=INDENT_MAX).contains(&indent.len()) {
            for at in (indent.start..indent.end - 1).step_by(2) {
                self.bytes.to_mut()[at] = b'-';
            }
        }
    }
}

fn opens_container(content: &str) -> bool {
    let marker = content.split_once(' ').map_or("", |(marker, _)| marker);
    let is_number = marker
        .strip_suffix(['.', ')'])
        .is_some_and(|number| number.parse::<u32>().is_ok());
    is_number || matches!(marker, "-" | "*" | "+") || admonition_title(content).is_some()
}

/// Returns the range of the title in a `MkDocs` line such as `!!! note "Title"` or `=== "Tab"`.
fn admonition_title(content: &str) -> Option<Range<usize>> {
    let (marker, rest) = content.split_once(' ')?;
    let is_tab = matches!(marker, "===" | "===+" | "===!");
    if !is_tab && !matches!(marker, "!!!" | "???" | "???+") {
        return None;
    }
    let (kind, title) = rest.split_once('"').unwrap_or((rest, ""));
    let mut words = kind.split_whitespace();
    let first = words.next();
    if words.all(|word| matches!(word, "inline" | "end")) && (title.is_empty() || title.ends_with('"')) {
        let end = content.len() - usize::from(!title.is_empty());
        let is_named = first.is_some_and(|name| name.starts_with(char::is_alphabetic));
        let is_valid = if is_tab {
            first.is_none() && !title.is_empty()
        } else {
            is_named
        };
        return is_valid.then_some(content.len() - title.len()..end);
    }
    let (kind, title) = rest.split_once(' ')?;
    (!is_tab && is_admonition(kind)).then(|| content.len() - title.len()..content.len())
}

/// Returns the range of the title in a Docusaurus or `VitePress` line such as `:::tip[Title]` or `::: tip Title`.
fn container_title(content: &str) -> Option<Range<usize>> {
    let kind = content.strip_prefix(":::")?.trim_start_matches([':', ' ']);
    let title = kind.trim_start_matches(|sign: char| sign != ' ' && sign != '[');
    // Keep a dotted name as the title, because it names a documented object.
    let is_object = title.is_empty() && kind.contains('.') && !kind.starts_with('{');
    let title = if is_object { kind } else { title };
    let start = content.len() - title.len();
    let is_bracketed = title.starts_with('[') && title.ends_with(']');
    Some(start + usize::from(is_bracketed)..content.len() - usize::from(is_bracketed))
}

fn is_bare_container(content: &str) -> bool {
    container_title(content).is_some_and(|title| title.is_empty())
}

/// Whether a line is only a template tag: `{{< note >}}`, `{{% tab %}}` or `{% raw %}`.
fn is_shortcode(content: &str) -> bool {
    let pairs = [("{{<", ">}}"), ("{{%", "%}}"), ("{%", "%}")];
    pairs
        .iter()
        .any(|(open, close)| is_enclosed(content, open, close))
}

/// Whether a line is only an MDX component tag or comment.
fn is_component(content: &str) -> bool {
    let is_named = content
        .trim_start_matches(['<', '/'])
        .starts_with(|first: char| first.is_ascii_uppercase());
    (is_named && is_enclosed(content, "<", ">")) || is_enclosed(content, "{/*", "*/}")
}

fn is_enclosed(content: &str, open: &str, close: &str) -> bool {
    let inner = content
        .strip_prefix(open)
        .and_then(|rest| rest.strip_suffix(close));
    inner.is_some_and(|inner| !inner.contains(open))
}

/// Returns the position of the attributes that end a heading, such as `{#anchor}` or `{: .class }`.
fn anchor_start(content: &str) -> Option<usize> {
    let is_heading = content.starts_with('#') && content.trim_start_matches('#').starts_with(' ');
    let (title, attributes) = content
        .strip_suffix('}')
        .filter(|_| is_heading)?
        .rsplit_once('{')?;
    let is_anchor = ["#", ".", ": ", ":#", ":.", "/*"]
        .iter()
        .any(|sign| attributes.trim_start().starts_with(sign));
    let title = title.strip_suffix('\\').unwrap_or(title);
    (is_anchor && !attributes.starts_with("..")).then_some(title.len())
}

/// Returns the position of GitHub's marker in `> [!NOTE]`.
fn alert_start(content: &str) -> Option<usize> {
    let marker = content.strip_prefix('>')?.trim_start();
    let name = marker.strip_prefix("[!")?.strip_suffix(']')?;
    is_admonition(name).then(|| content.len() - marker.len())
}
