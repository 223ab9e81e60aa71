//! Keys, as terminals send them.
//!
//! They are read here and not by the library that writes the screen: that one reads on without end where the terminal was
//! closed, and keeps a processor busy.

/// A key that was pressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Key {
    /// A letter, a digit or a sign.
    Letter(char),
    /// One row up.
    Up,
    /// One row down.
    Down,
    /// Some rows up.
    PageUp,
    /// Some rows down.
    PageDown,
    /// To the first row.
    Home,
    /// Return.
    Enter,
    /// The tabulator.
    Tab,
    /// Removes the letter before.
    Back,
    /// Leaves what is open.
    Escape,
    /// Ctrl-C, which is a key while the screen is shown.
    Interrupt,
}

/// What is sent for keys that are no letters; for some there are two ways.
const SEQUENCES: [(&str, Key); 15] = [
    ("\u{1b}[A", Key::Up),
    ("\u{1b}OA", Key::Up),
    ("\u{1b}[B", Key::Down),
    ("\u{1b}OB", Key::Down),
    ("\u{1b}[5~", Key::PageUp),
    ("\u{1b}[6~", Key::PageDown),
    ("\u{1b}[H", Key::Home),
    ("\u{1b}OH", Key::Home),
    ("\u{1b}[1~", Key::Home),
    ("\r", Key::Enter),
    ("\n", Key::Enter),
    ("\t", Key::Tab),
    ("\u{7f}", Key::Back),
    ("\u{8}", Key::Back),
    ("\u{3}", Key::Interrupt),
];

/// The keys in some bytes of a terminal, which sends all bytes of a key at once.
pub(super) fn pressed(bytes: &[u8]) -> Vec<Key> {
    let text = String::from_utf8_lossy(bytes);
    let mut rest = &*text;
    let mut keys = Vec::new();
    while let Some(letter) = rest.chars().next() {
        let known = SEQUENCES.iter().find(|(sequence, _)| rest.starts_with(*sequence));
        rest = if let Some((sequence, key)) = known {
            keys.push(*key);
            &rest[sequence.len()..]
        } else if let Some(behind) = rest.strip_prefix("\u{1b}[") {
            // A key that means nothing here; a letter ends it.
            let end = behind.find(|letter: char| matches!(letter, '@'..='~'));
            end.map_or("", |end| &behind[end + 1..])
        } else {
            keys.push(match letter {
                '\u{1b}' => Key::Escape,
                letter => Key::Letter(letter),
            });
            &rest[letter.len_utf8()..]
        };
    }
    keys
}
