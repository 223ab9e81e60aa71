//! Labelled lines, aligned in two columns.

/// Lines with a label each; continuation lines have an empty one.
#[derive(Debug, Default)]
pub struct LabelledLines(Vec<(&'static str, String)>);

impl LabelledLines {
    /// Adds a label with its lines. Does nothing if there are no lines.
    pub fn add(&mut self, label: &'static str, lines: impl IntoIterator<Item = String>) {
        let labels = std::iter::once(label).chain(std::iter::repeat(""));
        self.0.extend(labels.zip(lines));
    }

    /// Returns the indented lines, with labels padded to this width.
    pub fn lines(&self, width: usize) -> impl Iterator<Item = String> {
        let lines = self.0.iter();
        lines.map(move |(label, line)| format!("  {label:<width$} {line}"))
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::LabelledLines as Fields;
