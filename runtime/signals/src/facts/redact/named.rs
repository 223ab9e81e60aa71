//! Decides whether the text after a name such as `password` is a secret, or code or prose that refers to one.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use super::keys::{reads_as_words, words};
use super::{RedactionCandidate, compile};

/// An identifier that ends in the name of a secret.
pub(super) const NAME: &str = r"(?xi-u) [\w-]*
    (?: pass(?:word|wd|phrase) | pwd | secret | token | (?:api|access|secret|private)[_\ -]?key
      | auth(?:orization)? | bearer | credentials? | session | cookie ) \b";

/// The separator between a name and its value.
static SEPARATOR: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r#"(?x) ^
        (?: (?:\\?["'`]\]?|\*\*)? (?::\ ?&?[A-Za-z]+\ )? [\ \t]* (?<operator>:=|=>|[=!]?==?|:) (?:\*\*\ )? \s*
          | [\ \t]+ (?:is:?\ +)? )
        (?: [bfr]? (?<quote>\\?["'`]) )?
        (?i: (?:bearer|basic|token)\ + )?"#,
    )
});

/// Matches a variable, field or type name, up to the end of the value or to the start of its arguments.
static EXPRESSION: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?-u)^[&*@:$]?(?<path>[A-Za-z_]\w*(?:(?:\??\.|::|->)[A-Za-z_]\w*)*)(?:(?<arguments>!?[(\[<])|$)",
    )
});

/// Matches a word with a number that names a type, a format, a limit or a version.
static TECHNICAL: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?xi-u) (?:\b|_) (?:[uifvbxs]|u?int|bytes|utf|base|sha|md|aes|[her]s|o?auth|argon|pbkdf|e[cd]|uuid)
        -? (?:[0-5]|8|16|32|64|128|256|384|509|512|25519) (?:id)? (?:\b|_) | ^\d+\+?-[a-z]+$ | ^[~^v]?\d\d?(?:\.\d\d?){1,2}$",
    )
});

/// Keywords, types, and common last words of variable names.
const CODE_WORDS: &str = "any arg auth await bearer bool boolean buffer bytes config cookie credential credentials creds data \
    env false field hash hashed header here id input int jwt key new nil none null number object optional param pass passphrase \
    passwd password placeholder pw pwd redacted required response result secret self session str string text tok token true \
    type undefined unknown val value var varchar";

/// Maximum number of bytes before a name that are searched for an open bracket.
const CONTEXT_BYTES: usize = 256;

/// The syntax that attaches a value to its name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueSyntax {
    /// `password is x`
    Prose,
    /// `password: x` or `password = x`
    Field,
    /// `password=x`
    Assignment,
    /// `login(password=x)` or `{password: x}`. A literal would have quotes here, so `x` is likely a variable.
    Argument,
    /// `password="x"`, `PASSWORD=x`, `--password=x` or `?password=x`. A variable would have a sigil here, so
    /// `x` is likely a literal.
    Literal,
}

/// Locates the secret that follows a name.
pub(super) fn locate_value(name: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let joint = SEPARATOR
        .captures(name.after)
        .filter(|_| !name.after.starts_with("::"))?;
    let rest = &name.after[joint[0].len()..];
    let quote = joint.name("quote").map(|quote| quote.as_str());
    // The quote in `input("Password: ")` closes a string.
    if quote.is_some() && rest.starts_with([' ', ')', ',', '.', ';']) {
        return None;
    }
    let quoted = quote.and_then(|quote| until_quote(rest, quote));
    let value = quoted.unwrap_or_else(|| unquoted(rest));
    let syntax = match joint.name("operator") {
        None if quoted.is_some() && name.text.starts_with("--") => ValueSyntax::Literal,
        None => ValueSyntax::Prose,
        Some(_) if quoted.is_some() && quote != Some("`") => ValueSyntax::Literal,
        Some(_) if is_in_brackets(name.before) && !name.before.ends_with(['?', '&', ';']) => {
            ValueSyntax::Argument
        }
        Some(_) if &joint[0] != "=" => ValueSyntax::Field,
        Some(_) if is_setting(name) => ValueSyntax::Literal,
        Some(_) => ValueSyntax::Assignment,
    };
    let is_string = quoted.is_some() && syntax == ValueSyntax::Literal;
    let is_next_argument = joint[0].ends_with(char::is_whitespace)
        && !joint[0].ends_with(": ")
        && value
            .trim_end_matches('=')
            .split_once('=')
            .is_some_and(|(next, _)| reads_as_words(next));
    if is_next_argument || is_placeholder(value) || (!is_string && is_code(value, syntax)) {
        return None;
    }
    let after = &rest[value.len()..];
    let is_last = after
        .trim_start_matches(['.', '`'])
        .lines()
        .next()
        .is_none_or(str::is_empty);
    let is_secret = match syntax {
        ValueSyntax::Literal | ValueSyntax::Assignment if !is_ambiguous(name.text) => true,
        ValueSyntax::Field if is_last && is_password(name.text) && value.is_ascii() => true,
        ValueSyntax::Prose if !is_password(name.text) && value.len() < 6 => false,
        _ => looks_secret(value),
    };
    let start = name.range().end + joint[0].len();
    is_secret.then_some(start..start + value.len())
}

/// Returns whether a value is a placeholder that a shell, a template engine or a human reader replaces.
pub(super) fn is_template(value: &str) -> bool {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        compile(r"^\\?(?:[$#%]?[{(<\[]|\$(?:[A-Z_][A-Z0-9_]*|[A-Za-z_:.]+|[0-9])$|%[A-Za-z_]+%?$|[xX*.…]+$)")
    });
    PATTERN.is_match(value)
}

fn is_placeholder(value: &str) -> bool {
    let is_description = || {
        let is_constant = value.contains('_') && !value.contains(char::is_lowercase);
        let is_filler = |word: &str| is_code_word(word) || ["access", "api", "the"].contains(&word);
        is_constant || value.to_ascii_lowercase().starts_with("your") || words(value).all(is_filler)
    };
    is_template(value)
        || !value.contains(char::is_alphanumeric)
        || (value.ends_with(['-', '_', '.'])
            && value.trim_end_matches('.').len() <= 8
            && !looks_secret(value))
        || (value
            .chars()
            .all(|c| c.is_ascii_alphabetic() || "_- ".contains(c))
            && is_description())
}

fn is_code(value: &str, syntax: ValueSyntax) -> bool {
    let Some(expression) = EXPRESSION.captures(value) else {
        return false;
    };
    let path = &expression["path"];
    // Variables are numbered, as in `token2`, but rarely beyond 9.
    let stem = path.strip_suffix(|c: char| c.is_ascii_digit()).unwrap_or(path);
    let is_named_like_code = words(stem).last().is_some_and(is_code_word);
    let is_plain =
        !looks_secret(path) || (is_named_like_code && path.contains(['_', '.']) && reads_as_words(path));
    if expression.name("arguments").is_some() || path.contains(['.', ':', '>']) {
        let has_symbol = value[1..].contains(['#', '%', '^', '@']);
        return !has_symbol && (is_plain || (reads_as_words(path) && value.contains(['(', '['])));
    }
    match syntax {
        ValueSyntax::Literal => false,
        ValueSyntax::Argument => is_plain || (is_named_like_code && !looks_secret(stem)),
        _ => is_plain && (is_named_like_code || path.len() <= 2 || !value.starts_with(path)),
    }
}

/// Returns whether a value has digits, symbols or capitals in positions that are unusual for words and names.
fn looks_secret(value: &str) -> bool {
    let is_location =
        (value.contains("://") || value.starts_with(['/', '.', '~', '-'])) && reads_as_words(value);
    let value = TECHNICAL.replace_all(value, "_");
    let has_symbol = value
        .trim_start_matches('@')
        .trim_matches('*')
        .contains(['!', '@', '#', '$', '%', '^', '*']);
    let is_scrambled = || {
        let humps = value
            .as_bytes()
            .windows(2)
            .filter(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase());
        let is_long = words(&value).any(|word| word.len() >= 12);
        (is_long || humps.count() >= 2) && !reads_as_words(&value)
    };
    value.len() >= 4
        && !is_location
        && (value.contains(|c: char| c.is_ascii_digit()) || has_symbol || is_scrambled())
}

fn is_code_word(word: &str) -> bool {
    CODE_WORDS
        .split(' ')
        .any(|known| known.eq_ignore_ascii_case(word))
}

fn is_password(name: &str) -> bool {
    name.to_ascii_lowercase().contains("pass")
}

/// Returns whether a name is also used for plain settings, as in `credentials: "include"`.
fn is_ambiguous(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["auth", "credentials", "session", "cookie"]
        .iter()
        .any(|ending| name.ends_with(ending))
}

/// Returns whether a name is a flag, an environment variable, or a parameter of a URL or connection string.
fn is_setting(name: &RedactionCandidate<'_>) -> bool {
    name.text.starts_with('-')
        || !name.text.contains(char::is_lowercase)
        || name.before.ends_with(['?', '&', ';'])
}

/// Returns whether a text ends inside the brackets of a call or an object, and not inside a string.
fn is_in_brackets(text: &str) -> bool {
    let text = &text[text.floor_char_boundary(text.len().saturating_sub(CONTEXT_BYTES))..];
    let mut depth = 0_usize;
    for (at, bracket) in text.rmatch_indices(['(', ')', '{', '}']) {
        match bracket {
            ")" | "}" => depth += 1,
            _ if depth > 0 => depth -= 1,
            _ => {
                let inside = text[at..].trim_end_matches(['"', '\'']);
                let is_in_string = ['"', '\'']
                    .iter()
                    .any(|quote| inside.matches(*quote).count() % 2 == 1);
                let is_call = text[..at].ends_with(|c: char| !c.is_whitespace());
                return (bracket == "{" || is_call) && !is_in_string;
            }
        }
    }
    false
}

/// Returns the text up to a closing quote on the same line.
fn until_quote<'a>(text: &'a str, quote: &str) -> Option<&'a str> {
    let mut candidates = text.match_indices(quote).map(|(at, _)| &text[..at]);
    candidates
        .find(|inside| !inside.ends_with('\\'))
        .filter(|inside| !inside.contains('\n'))
}

/// Returns the value at the start of a text, without the next argument or the punctuation of the sentence.
fn unquoted(text: &str) -> &str {
    static END: LazyLock<Regex> = LazyLock::new(|| compile(r#"[\s"'`,;|)\]}，。]|\\["n]|&[[:word:]]+=|</"#));
    let value = END.find(text).map_or(text, |end| &text[..end.start()]);
    value.trim_end_matches(['.', ':', '!', '?'])
}
