//! Classifies HTML elements by their effect on the text that they contain.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ElementKind {
    Inline,
    /// A line break inside a passage.
    Break,
    /// Starts and ends passages.
    Block,
    /// Starts and ends passages, and preserves their line breaks.
    Preformatted,
    /// A pronunciation guide above other characters.
    RubyAnnotation,
    Heading,
    /// Menus and controls around the content. Read only if the page has little other text.
    Chrome,
    /// Never read: scripts, styles, canvases, and the fallback content of embedded objects.
    Omitted,
}

impl ElementKind {
    /// Classifies an element by its lowercase name. Unknown names are blocks, so custom elements also form paragraphs.
    pub(crate) fn from_name(name: &str) -> Self {
        match name {
            "a" | "abbr" | "acronym" | "b" | "bdi" | "bdo" | "big" | "cite" | "code" | "data" | "del"
            | "dfn" | "em" | "font" | "i" | "img" | "ins" | "kbd" | "label" | "mark" | "nobr" | "output"
            | "q" | "rb" | "ruby" | "s" | "samp" | "small" | "span" | "strike" | "strong" | "sub" | "sup"
            | "time" | "tt" | "u" | "var" | "wbr" | "blink" | "math" | "mi" | "mo" | "mn" | "ms"
            | "mtext" | "mrow" | "msub" | "msup" | "msubsup" | "mfrac" | "msqrt" | "mroot" | "mover"
            | "munder" | "munderover" | "mstyle" | "semantics" => Self::Inline,
            "br" => Self::Break,
            "h1" | "h2" | "h3" | "h4" | "h5" | "h6" => Self::Heading,
            "pre" | "listing" | "xmp" | "plaintext" | "textarea" => Self::Preformatted,
            "nav" | "select" | "datalist" | "noscript" | "svg" => Self::Chrome,
            "head" | "title" | "script" | "style" | "template" | "iframe" | "object" | "canvas" | "video"
            | "audio" | "noembed" | "noframes" | "annotation" | "annotation-xml" => Self::Omitted,
            "rp" | "rt" | "rtc" => Self::RubyAnnotation,
            _ => Self::Block,
        }
    }

    /// Whether an inline element has no end tag.
    pub(super) fn is_void(name: &str) -> bool {
        matches!(name, "img" | "wbr")
    }

    pub(super) const fn separates_passages(self) -> bool {
        !matches!(self, Self::Inline | Self::Break | Self::RubyAnnotation)
    }
}

/// The number of columns and rows that a table cell covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CellSpan {
    pub(super) columns: u16,
    pub(super) rows: u16,
}

impl CellSpan {
    pub(super) const ONE: Self = Self { columns: 1, rows: 1 };
}

pub(super) fn is_row(name: &str) -> bool {
    matches!(name, "tr" | "row")
}

pub(super) fn is_cell(name: &str) -> bool {
    matches!(name, "td" | "th" | "entry")
}

/// Whether a start or end tag with this name ends a row.
pub(super) fn ends_row(name: &str) -> bool {
    is_row(name) || matches!(name, "table" | "thead" | "tbody" | "tfoot" | "caption")
}

/// Converts a digit or sign to its superscript form, so that an exponent or footnote number does not merge with the
/// preceding number.
pub(crate) const fn superscript(letter: char) -> char {
    match letter {
        '0' => '\u{2070}',
        '1' => '\u{b9}',
        '2' => '\u{b2}',
        '3' => '\u{b3}',
        '4' => '\u{2074}',
        '5' => '\u{2075}',
        '6' => '\u{2076}',
        '7' => '\u{2077}',
        '8' => '\u{2078}',
        '9' => '\u{2079}',
        '+' => '\u{207a}',
        '-' | '\u{2212}' => '\u{207b}',
        _ => letter,
    }
}
