//! Whether a text is JSON or one of its relatives from its first sign to its last.
//!
//! Names and first signs mislead: a template begins with `{% %}`, a server answers with an error in words under the name of
//! a `.json` file. Read as data, such a text loses its spaces, so what is not data throughout is read as it stands. What
//! people and programs add to JSON is known here: values in lines, comments, commas at the end, names without quotes.

/// What may come next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Value,
    Name,
    Colon,
    /// A comma, or the end of a list or an object.
    Comma,
}

/// Whether it is data.
pub(crate) fn is_data(text: &[u8]) -> bool {
    let mut reader = Reader {
        text,
        at: 0,
        open: Vec::new(),
    };
    let mut next = Next::Value;
    while let Some(sign) = reader.next_sign() {
        match reader.take(next, sign) {
            Some(then) => next = then,
            None => return false,
        }
    }
    reader.open.is_empty()
}

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    /// The brackets that are open.
    open: Vec<u8>,
}

impl Reader<'_> {
    /// Takes what begins with this sign, and says what may follow; nothing where it may not stand there.
    fn take(&mut self, next: Next, sign: u8) -> Option<Next> {
        match (next, sign) {
            (Next::Value, b'{' | b'[') => {
                self.open.push(sign);
                self.at += 1;
                Some(if sign == b'{' { Next::Name } else { Next::Value })
            }
            (Next::Colon, b':') => {
                self.at += 1;
                Some(Next::Value)
            }
            (Next::Comma, b',') => {
                self.at += 1;
                Some(if self.open.last() == Some(&b'{') {
                    Next::Name
                } else {
                    Next::Value
                })
            }
            (Next::Value, b',') if self.open.is_empty() => {
                self.at += 1;
                Some(Next::Value)
            }
            (Next::Name | Next::Comma, b'}') => self.close(b'{'),
            (Next::Value | Next::Comma, b']') => self.close(b'['),
            (Next::Value, b'"' | b'\'') => self.string().then(|| self.behind_value()),
            (Next::Name, b'"' | b'\'') => self.string().then_some(Next::Colon),
            (Next::Value, _) => is_value(self.word()).then(|| self.behind_value()),
            (Next::Name, _) => (!self.word().is_empty()).then_some(Next::Colon),
            _ => None,
        }
    }

    fn close(&mut self, opened: u8) -> Option<Next> {
        self.at += 1;
        (self.open.pop() == Some(opened)).then(|| self.behind_value())
    }

    const fn behind_value(&self) -> Next {
        if self.open.is_empty() {
            Next::Value
        } else {
            Next::Comma
        }
    }

    /// The next sign that is neither white space nor in a comment.
    fn next_sign(&mut self) -> Option<u8> {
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

    /// Goes over a string; false where its line ends before it does.
    fn string(&mut self) -> bool {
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

    fn word(&mut self) -> &[u8] {
        let rest = &self.text[self.at..];
        let is_part =
            |sign: &&u8| sign.is_ascii_alphanumeric() || b"_$+-.".contains(sign) || !sign.is_ascii();
        let length = rest.iter().take_while(is_part).count();
        self.at += length;
        &rest[..length]
    }
}

/// Whether a word without quotes is a value: a number, or one of a few names.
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
