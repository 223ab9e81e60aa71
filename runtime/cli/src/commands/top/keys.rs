//! Parses terminal input into keys.
//!
//! The terminal library's reader is not used, because it spins at full CPU once the terminal is closed.

/// A key press.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Key {
    Char(char),
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
    Enter,
    Tab,
    Backspace,
    Escape,
    /// Ctrl-C, which arrives as input in raw mode.
    Interrupt,
}

/// The byte sequences of special keys. Some keys have several encodings.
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
    ("\u{7f}", Key::Backspace),
    ("\u{8}", Key::Backspace),
    ("\u{3}", Key::Interrupt),
];

/// Parses the bytes of one read. Terminals send all bytes of a key together.
pub(super) fn parse_keys(bytes: &[u8]) -> Vec<Key> {
    let text = String::from_utf8_lossy(bytes);
    let mut rest = &*text;
    let mut keys = Vec::new();
    while let Some(letter) = rest.chars().next() {
        let known = SEQUENCES.iter().find(|(sequence, _)| rest.starts_with(*sequence));
        rest = if let Some((sequence, key)) = known {
            keys.push(*key);
            &rest[sequence.len()..]
        } else if let Some(behind) = rest.strip_prefix("\u{1b}[") {
            // Skip an unknown escape sequence up to its final byte.
            let end = behind.find(|letter: char| matches!(letter, '@'..='~'));
            end.map_or("", |end| &behind[end + 1..])
        } else {
            keys.push(match letter {
                '\u{1b}' => Key::Escape,
                letter => Key::Char(letter),
            });
            &rest[letter.len_utf8()..]
        };
    }
    keys
}
