//! What an element means for the text in it.

/// The meaning of an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Element {
    /// Part of a sentence.
    Inline,
    /// A line break inside a passage.
    Break,
    /// Begins and ends passages.
    Block,
    /// Begins and ends passages whose line ends are the writer's own.
    Lines,
    /// How to say the characters below it.
    Reading,
    /// A heading.
    Heading,
    /// Controls and menus around what a page says; read only where a page says little else.
    Chrome,
    /// Never for readers: programs, styles, drawings, what a browser shows in place of something it cannot do.
    LeftOut,
}

impl Element {
    /// The meaning of the element with this name, in lower case. What is not known is a block, so custom elements
    /// fall into paragraphs too.
    pub(crate) fn of(name: &str) -> Self {
        match name {
            "a" | "abbr" | "acronym" | "b" | "bdi" | "bdo" | "big" | "cite" | "code" | "data" | "del"
            | "dfn" | "em" | "font" | "i" | "img" | "ins" | "kbd" | "label" | "mark" | "nobr" | "output"
            | "q" | "rb" | "ruby" | "s" | "samp" | "small" | "span" | "strike" | "strong" | "sub" | "sup"
            | "time" | "tt" | "u" | "var" | "wbr" | "blink" | "math" | "mi" | "mo" | "mn" | "ms"
            | "mtext" | "mrow" | "msub" | "msup" | "msubsup" | "mfrac" | "msqrt" | "mroot" | "mover"
            | "munder" | "munderover" | "mstyle" | "semantics" => Self::Inline,
            "br" => Self::Break,
            "h1" | "h2" | "h3" | "h4" | "h5" | "h6" => Self::Heading,
            "pre" | "listing" | "xmp" | "plaintext" | "textarea" => Self::Lines,
            "nav" | "select" | "datalist" | "noscript" | "svg" => Self::Chrome,
            "head" | "title" | "script" | "style" | "template" | "iframe" | "object" | "canvas" | "video"
            | "audio" | "noembed" | "noframes" | "annotation" | "annotation-xml" => Self::LeftOut,
            "rp" | "rt" | "rtc" => Self::Reading,
            _ => Self::Block,
        }
    }

    /// Whether an element of this name has no end tag.
    pub(super) fn is_void(name: &str) -> bool {
        matches!(name, "img" | "wbr")
    }

    /// Whether passages begin and end with it.
    pub(super) const fn parts_passages(self) -> bool {
        !matches!(self, Self::Inline | Self::Break | Self::Reading)
    }
}

/// How many columns and rows a cell covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) columns: u16,
    pub(super) rows: u16,
}

impl Span {
    pub(super) const ONE: Self = Self { columns: 1, rows: 1 };
}

/// Whether an element is a table row.
pub(super) fn is_row(name: &str) -> bool {
    matches!(name, "tr" | "row")
}

/// Whether an element is a table cell.
pub(super) fn is_cell(name: &str) -> bool {
    matches!(name, "td" | "th" | "entry")
}

/// Whether a start or end tag with this name ends a row.
pub(super) fn ends_row(name: &str) -> bool {
    is_row(name) || matches!(name, "table" | "thead" | "tbody" | "tfoot" | "caption")
}

/// A character as it stands above the line: a power and the number of a note are no digits of the number before them.
pub(crate) const fn raised(letter: char) -> char {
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
