//! Checks whether a whole text is JSON or a related format.
//!
//! File names and first bytes can mislead: a template starts with `{% %}`, and a `.json` file may hold a server's
//! plain-text error. Parsing such a text as data would lose its spaces, so anything that is not data throughout is read
//! as plain text. Common extensions are accepted: one value per line, comments, trailing commas and unquoted names.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExpectedToken {
    Value,
    Name,
    Colon,
    /// A comma, or the end of an array or object.
    Comma,
}

/// Whether the whole text is JSON, allowing common extensions.
pub(crate) fn is_json_like(text: &[u8]) -> bool {
    let mut reader = JsonValidator {
        text,
        at: 0,
        open_brackets: Vec::new(),
    };
    let mut next = ExpectedToken::Value;
    while let Some(sign) = reader.peek_token_start() {
        match reader.consume_token(next, sign) {
            Some(then) => next = then,
            None => return false,
        }
    }
    reader.open_brackets.is_empty()
}

struct JsonValidator<'a> {
    text: &'a [u8],
    at: usize,
    open_brackets: Vec<u8>,
}

impl JsonValidator<'_> {
    /// Consumes the token whose first byte is `sign`. Returns the token expected next, or `None` if this one
    /// is invalid here.
    fn consume_token(&mut self, token: ExpectedToken, sign: u8) -> Option<ExpectedToken> {
        match (token, sign) {
            (ExpectedToken::Value, b'{' | b'[') => {
                self.open_brackets.push(sign);
                self.at += 1;
                Some(if sign == b'{' {
                    ExpectedToken::Name
                } else {
                    ExpectedToken::Value
                })
            }
            (ExpectedToken::Colon, b':') => {
                self.at += 1;
                Some(ExpectedToken::Value)
            }
            (ExpectedToken::Comma, b',') => {
                self.at += 1;
                Some(if self.open_brackets.last() == Some(&b'{') {
                    ExpectedToken::Name
                } else {
                    ExpectedToken::Value
                })
            }
            (ExpectedToken::Value, b',') if self.open_brackets.is_empty() => {
                self.at += 1;
                Some(ExpectedToken::Value)
            }
            (ExpectedToken::Name | ExpectedToken::Comma, b'}') => self.close(b'{'),
            (ExpectedToken::Value | ExpectedToken::Comma, b']') => self.close(b'['),
            (ExpectedToken::Value, b'"' | b'\'') => self.skip_string().then(|| self.expected_after_value()),
            (ExpectedToken::Name, b'"' | b'\'') => self.skip_string().then_some(ExpectedToken::Colon),
            (ExpectedToken::Value, _) => is_value(self.read_word()).then(|| self.expected_after_value()),
            (ExpectedToken::Name, _) => (!self.read_word().is_empty()).then_some(ExpectedToken::Colon),
            _ => None,
        }
    }

    fn close(&mut self, opened: u8) -> Option<ExpectedToken> {
        self.at += 1;
        (self.open_brackets.pop() == Some(opened)).then(|| self.expected_after_value())
    }

    const fn expected_after_value(&self) -> ExpectedToken {
        if self.open_brackets.is_empty() {
            ExpectedToken::Value
        } else {
            ExpectedToken::Comma
        }
    }

    /// Skips whitespace and comments, and returns the next byte without consuming it.
    fn peek_token_start(&mut self) -> Option<u8> {
        loop {
            let rest = self.text.get(self.at..)?;
            let white = rest.len() - rest.trim_ascii_start().len();
            self.at += white;
            let rest = &rest[white..];
            let comment = if rest.starts_with(b"//") {
                memchr::memchr(b'\n', rest).unwrap_or(rest.len())
            } else if rest.starts_with(b"/*") {
                memchr::memmem::find(rest, b"*/").map_or(rest.len(), |end| end + 2)
            } else {
                return rest.first().copied();
            };
            self.at += comment;
        }
    }

    /// Skips a string. Returns `false` if it is not closed on the same line.
    fn skip_string(&mut self) -> bool {
        let quote = self.text[self.at];
        self.at += 1;
        while let Some(sign) = self.text.get(self.at).copied() {
            self.at += if sign == b'\\' { 2 } else { 1 };
            if sign == quote {
                return true;
            }
            if sign == b'\n' {
                return false;
            }
        }
        false
    }

    fn read_word(&mut self) -> &[u8] {
        let rest = &self.text[self.at..];
        let is_part =
            |sign: &&u8| sign.is_ascii_alphanumeric() || b"_$+-.".contains(sign) || !sign.is_ascii();
        let length = rest.iter().take_while(is_part).count();
        self.at += length;
        &rest[..length]
    }
}

/// Whether an unquoted word is a number or a literal such as `true`.
fn is_value(word: &[u8]) -> bool {
    let digits = word.strip_prefix(b"-").or_else(|| word.strip_prefix(b"+"));
    match digits.unwrap_or(word) {
        b"true" | b"false" | b"null" | b"undefined" | b"NaN" | b"Infinity" => true,
        number => {
            number
                .first()
                .is_some_and(|first| first.is_ascii_digit() || *first == b'.')
                && number
                    .iter()
                    .all(|sign| sign.is_ascii_hexdigit() || b"xX+-._".contains(sign))
        }
    }
}

#[cfg(test)]
mod tests;
