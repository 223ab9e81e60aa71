//! Splits content streams and character maps into tokens.
//!
//! The library's parser is not used, because it builds a whole page in memory, and silently drops all text after the
//! first unknown token.

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token<'a> {
    Number(f64),
    String(Vec<u8>),
    Name(Vec<u8>),
    ArrayStart,
    ArrayEnd,
    Operator(&'a [u8]),
}

pub(super) struct PdfTokenizer<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> PdfTokenizer<'a> {
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Skips the data of an inline image. It ends at an `EI` that is followed by text.
    pub(super) fn skip_image(&mut self) {
        let rest = self.rest();
        let is_end = |&at: &usize| {
            let mut after = rest[at + 2..].iter().take(10);
            after.next().is_none_or(u8::is_ascii_whitespace)
                && after.all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())
        };
        let end = memchr::memmem::find_iter(rest, b"EI").find(is_end);
        self.at += end.unwrap_or(rest.len());
    }

    fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.at..).unwrap_or_default()
    }

    fn read_word(&mut self) -> &'a [u8] {
        let start = self.at;
        while self.at < self.bytes.len()
            && !matches!(
                self.bytes[self.at],
                0..=b' ' | b'(' | b')' | b'<' | b'>' | b'[' | b']' | b'/' | b'%'
            )
        {
            self.at += 1;
        }
        &self.bytes[start..self.at]
    }

    fn read_literal(&mut self) -> Vec<u8> {
        let mut string = Vec::new();
        let mut depth = 1_usize;
        while self.at < self.bytes.len() {
            let byte = self.bytes[self.at];
            self.at += 1;
            match byte {
                b'\\' => {
                    string.extend(self.read_escape());
                    continue;
                }
                b'(' => depth += 1,
                b')' if depth == 1 => break,
                b')' => depth -= 1,
                _ => {}
            }
            string.push(byte);
        }
        string
    }

    fn read_escape(&mut self) -> Option<u8> {
        let rest = self.rest();
        let digits = rest
            .iter()
            .take(3)
            .take_while(|byte| matches!(byte, b'0'..=b'7'))
            .count();
        self.at += if rest.starts_with(b"\r\n") {
            2
        } else {
            digits.max(1)
        };
        Some(match rest.first()? {
            b'0'..=b'7' => rest[..digits]
                .iter()
                .fold(0_u8, |value, digit| (value << 3) | (digit - b'0')),
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'b' => 8,
            b'f' => 12,
            b'\r' | b'\n' => return None,
            other => *other,
        })
    }
}

impl<'a> Iterator for PdfTokenizer<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        while self.at < self.bytes.len() {
            let byte = self.bytes[self.at];
            self.at += 1;
            return Some(match byte {
                // Dictionaries are not needed, so their entries pass as ordinary operands.
                0..=b' ' | b')' | b'>' => continue,
                b'<' if self.rest().starts_with(b"<") => {
                    self.at += 1;
                    continue;
                }
                b'%' => {
                    self.at += memchr::memchr2(b'\n', b'\r', self.rest())?;
                    continue;
                }
                b'<' => {
                    let digits = &self.rest()[..memchr::memchr(b'>', self.rest())?];
                    self.at += digits.len();
                    Token::String(decode_hex(digits))
                }
                b'(' => Token::String(self.read_literal()),
                b'[' => Token::ArrayStart,
                b']' => Token::ArrayEnd,
                b'/' => Token::Name(decode_name(self.read_word())),
                _ => {
                    self.at -= 1;
                    let word = self.read_word();
                    parse_number(word).map_or(Token::Operator(word), Token::Number)
                }
            });
        }
        None
    }
}

pub(super) fn decode_hex(text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len() / 2);
    let mut is_high = true;
    for &letter in text {
        let digit = match letter {
            b'0'..=b'9' => letter - b'0',
            b'a'..=b'f' | b'A'..=b'F' => (letter | 0x20) - b'a' + 10,
            _ => continue,
        };
        match bytes.last_mut() {
            Some(last) if !is_high => *last |= digit,
            _ => bytes.push(digit << 4),
        }
        is_high = !is_high;
    }
    bytes
}

fn decode_name(word: &[u8]) -> Vec<u8> {
    let mut pieces = word.split(|&byte| byte == b'#');
    let mut name = pieces.next().unwrap_or_default().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at(piece.len().min(2));
        name.extend(decode_hex(digits).iter().chain(rest));
    }
    name
}

fn parse_number(word: &[u8]) -> Option<f64> {
    let mut value = 0.0;
    let mut divisor = 1.0;
    let mut step = 1.0;
    for &byte in word {
        match byte {
            b'0'..=b'9' => (value, divisor) = (value * 10.0 + f64::from(byte - b'0'), divisor * step),
            b'.' => step = 10.0,
            b'+' | b'-' => {}
            _ => return None,
        }
    }
    Some(if word[0] == b'-' { -value } else { value } / divisor)
}
