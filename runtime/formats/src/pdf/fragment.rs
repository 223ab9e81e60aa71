//! Joins glyphs into fragments: runs of words on one line without a wide gap.

/// Thresholds in em. A gap wider than `WORD_GAP` separates words, and one wider than `CELL_GAP` may separate cells.
const WORD_GAP: f64 = 0.14;
const CELL_GAP: f64 = 0.8;

/// Maximum width in em to which justification stretches one space.
const JUSTIFIED_GAP: f64 = 5.0;

/// The position of a glyph in points. `y` is its baseline and grows upward.
pub(super) struct GlyphPlacement {
    pub(super) left: f64,
    pub(super) right: f64,
    pub(super) y: f64,
    pub(super) size: f64,
    /// Letter spacing after the glyph.
    pub(super) tracking: f64,
    /// Whether the glyph's width may be wrong, so that words can overlap.
    pub(super) is_rough: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Fragment {
    pub(super) text: String,
    pub(super) left: f64,
    pub(super) right: f64,
    pub(super) y: f64,
    pub(super) size: f64,
}

impl Fragment {
    pub(super) fn is_on_line_of(&self, other: &Self) -> bool {
        (self.y - other.y).abs() < 0.55 * self.size.max(other.size)
    }
}

/// The fragments of a page in drawing order, which is the reading order in almost all files.
#[derive(Default)]
pub(super) struct Fragments {
    all: Vec<Fragment>,
    tracking: f64,
    /// The number of word breaks that had a space glyph, minus the number that had only a gap.
    spaces: i64,
    pending_spaces: usize,
    /// Whether the current operator has shown a glyph other than a space.
    is_in_string: bool,
    is_raised: bool,
    /// The left edge and the baseline of the last glyph.
    last_origin: (f64, f64),
    /// The number of glyphs other than spaces.
    pub(super) glyphs: usize,
}

impl Fragments {
    /// Marks the start of an operator that shows text.
    pub(super) const fn start_string(&mut self) {
        self.is_in_string = false;
    }

    pub(super) fn add(&mut self, text: &str, place: &GlyphPlacement) {
        if matches!(text.as_bytes(), b" " | b"\t" | b"\r" | b"\n" | b"\xC2\xA0") {
            self.pending_spaces += 1;
            return;
        }
        // Bold is sometimes made by drawing each letter again, slightly shifted.
        let (left, y) = std::mem::replace(&mut self.last_origin, (place.left, place.y));
        let shift_max = (0.25 * (place.right - place.left)).min(0.1 * place.size);
        if (place.left - left).abs() < shift_max
            && (place.y - y).abs() < shift_max
            && self.all.last().is_some_and(|last| last.text.ends_with(text))
        {
            return;
        }
        self.glyphs += 1;
        let has_space = self.pending_spaces > 0;
        let is_in_string = std::mem::replace(&mut self.is_in_string, true);
        let may_be_justified = std::mem::take(&mut self.pending_spaces) == 1 && is_in_string;
        let gap_max = if may_be_justified { JUSTIFIED_GAP } else { CELL_GAP };
        let tracking = std::mem::replace(&mut self.tracking, place.tracking);
        if let Some(last) = self.all.last_mut() {
            let size = if last.size > place.size {
                last.size
            } else {
                place.size
            };
            let gap = (place.left - last.right) / size;
            let rise = (place.y - last.y) / size;
            let is_raised = rise > 0.2 && place.size < 0.85 * size;
            let was_raised = std::mem::replace(&mut self.is_raised, is_raised);
            // Discount only narrow letter spacing, because wide spacing is also used to position the next
            // word.
            let tracking = if tracking > 0.0 && tracking < 0.25 * size {
                tracking / size
            } else {
                0.0
            };
            let is_word_gap = gap - tracking > WORD_GAP;
            // If words are separated by space glyphs, even a narrow gap without one separates cells.
            let is_cell_gap =
                gap > gap_max || gap - tracking > 2.0 * WORD_GAP && !has_space && self.spaces > 0;
            let is_next_word = has_space && place.is_rough && place.left > last.left;
            if -0.55 < rise && rise < 0.55 && (-0.9 < gap || is_next_word) && !is_cell_gap {
                if has_space && gap > 0.02 || is_next_word || is_word_gap {
                    self.spaces += if has_space { 1 } else { -1 };
                    last.text.push(' ');
                } else if is_raised
                    && !was_raised
                    && last.text.ends_with(char::is_numeric)
                    && text.starts_with(char::is_numeric)
                {
                    // A footnote mark or an exponent must not become another digit of the number.
                    last.text.push('^');
                }
                last.text.push_str(text);
                last.right = place.right;
                if place.size > last.size {
                    last.size = place.size;
                    last.y = place.y;
                }
                return;
            }
        }
        self.all.push(Fragment {
            text: text.to_owned(),
            left: place.left,
            right: place.right,
            y: place.y,
            size: place.size,
        });
    }

    /// Adds the value of a form field beside the nearest text on its line, which is usually its label.
    pub(super) fn add_value(&mut self, mut value: Fragment) {
        let distance = |other: &Fragment| (value.left - other.right).max(other.left - value.right);
        let on_line = self
            .all
            .iter()
            .enumerate()
            .filter(|(_, other)| (other.y - value.y).abs() < 0.7 * value.size.max(other.size));
        let Some((position, label)) =
            on_line.min_by(|(_, one), (_, other)| distance(one).total_cmp(&distance(other)))
        else {
            return self.all.push(value);
        };
        value.y = label.y;
        value.size = label.size;
        self.all
            .insert(position + usize::from(label.left < value.left), value);
    }

    pub(super) fn finish(mut self) -> Vec<Fragment> {
        // Bold and shadows are sometimes made by drawing the text twice.
        self.all.dedup_by(|next, last| {
            next.text == last.text && (next.left - last.left).hypot(next.y - last.y) < 0.2 * last.size
        });
        for fragment in self.all.iter_mut().filter(|fragment| !fragment.text.is_ascii()) {
            // Symbol fonts map their bullets to the private use area.
            fragment.text = in_reading_order(&fragment.text).replace(['\u{F0B7}', '\u{F0A7}'], "•");
        }
        self.all
    }
}

/// Reverses Hebrew and Arabic, which are drawn from left to right. Numbers and Latin words keep their direction.
fn in_reading_order(text: &str) -> String {
    let is_reversed = |letter: char| {
        matches!(letter, '\u{590}'..='\u{8FF}' | '\u{FB1D}'..='\u{FDFF}' | '\u{FE70}'..='\u{FEFC}')
            && !letter.is_numeric()
    };
    let is_forward = |letter: &char| letter.is_alphanumeric() && !is_reversed(*letter);
    let mut letters: Vec<char> = text.chars().collect();
    let count = text.matches(is_reversed).count();
    let is_mostly_reversed = count > text.matches(char::is_alphabetic).count() / 2;
    if is_mostly_reversed {
        letters.reverse();
    }
    // Reverse each run of the other direction, from its first letter to its last.
    let is_inner = |letter: &char| {
        if is_mostly_reversed {
            is_forward(letter)
        } else {
            is_reversed(*letter)
        }
    };
    let is_outer = |letter: &char| {
        if is_mostly_reversed {
            is_reversed(*letter)
        } else {
            is_forward(letter)
        }
    };
    for run in letters.split_mut(is_outer) {
        if let Some((first, last)) = run.iter().position(is_inner).zip(run.iter().rposition(is_inner)) {
            run[first..=last].reverse();
        }
    }
    letters.into_iter().collect()
}
