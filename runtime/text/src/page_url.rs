//! URL templates of HTTP tools: argument substitution, and checks of their hosts against an allowlist.
//!
//! The bundle loader and the toolbox use the same functions, so that a tool that passes validation can also be called.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use serde_json::{Map, Value};
use url::{Host, Url};

/// The default `https` port, which a listed host may omit.
const HTTPS_PORT: u16 = 443;

/// The placeholder for the idempotency key in the URL of a write or a probe.
pub const KEY_PLACEHOLDER: &str = "idempotency_key";

/// The environment variable that passes an HTTP write's idempotency key to its probe if the probe is a program.
/// Such a probe has no URL that could carry the key.
pub const KEY_VARIABLE: &str = "IDEMPOTENCY_KEY";

/// Returns the argument names that appear in braces in `template`.
pub fn placeholders(template: &str) -> impl Iterator<Item = &str> {
    let pieces = template.split('{').skip(1);
    pieces.filter_map(|piece| piece.split_once('}').map(|(name, _)| name))
}

/// Returns the URL with these arguments filled in. A query parameter is left out if all of its arguments are omitted or
/// null; elsewhere such an argument is empty.
///
/// An argument can never change the host or escape its path segment: placeholders are not allowed before the path,
/// values are percent-encoded, and `.` and `..` are rejected.
pub fn expand(template: &str, arguments: &Map<String, Value>) -> Result<Url, String> {
    if scheme_and_authority(template).contains('{') {
        return Err(format!(
            "invalid URL `{template}`: arguments are allowed only after the host, so that they cannot choose the server"
        ));
    }
    let template = drop_omitted_params(template, arguments);
    let mut pieces = template.split('{');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_once('}') {
            Some((name, rest)) => {
                let value = arguments.get(name).unwrap_or(&Value::Null);
                text.push_str(&percent_encode(&argument_text(name, value)?));
                text.push_str(rest);
            }
            None => text.extend(["{", piece]),
        }
    }
    let path = text.split(['?', '#']).next().unwrap_or_default();
    if has_dot_segment(path) {
        return Err(format!(
            "invalid URL `{text}`: expected no `.` and no `..` between its slashes"
        ));
    }
    text.parse()
        .map_err(|error| format!("invalid URL `{text}`: {error}"))
}

/// Returns the template without the query parameters that have placeholders but no value for any of them.
fn drop_omitted_params(template: &str, arguments: &Map<String, Value>) -> String {
    let (url, fragment) = template.split_at(template.find('#').unwrap_or(template.len()));
    let Some((path, query)) = url.split_once('?') else {
        return template.to_owned();
    };
    let is_given = |name| arguments.get(name).is_some_and(|value| !value.is_null());
    let kept: Vec<&str> = query
        .split('&')
        .filter(|pair| placeholders(pair).next().is_none() || placeholders(pair).any(is_given))
        .collect();
    let mark = if kept.is_empty() { "" } else { "?" };
    format!("{path}{mark}{}{fragment}", kept.join("&"))
}

/// Like [`expand`], for a write or its probe: an argument in the path must not be empty or contain a slash.
///
/// Without its last segment, `DELETE /orders/{id}` names the whole collection, and many servers decode `%2F` before they
/// route a request.
pub fn expand_for_write(template: &str, arguments: &Map<String, Value>) -> Result<Url, String> {
    let path = template.split(['?', '#']).next().unwrap_or_default();
    for name in placeholders(path) {
        let text = argument_text(name, arguments.get(name).unwrap_or(&Value::Null))?;
        if text.is_empty()
            || percent_decode_fully(&text)
                .iter()
                .any(|byte| matches!(byte, b'/' | b'\\'))
        {
            return Err(format!(
                "invalid argument `{name}`: expected a non-empty value without slashes, because it is part of a URL's path"
            ));
        }
    }
    expand(template, arguments)
}

/// Returns the start of a URL, up to the end of its authority.
fn scheme_and_authority(template: &str) -> &str {
    // Clients accept any number of slashes before the host, treat `\` as a slash, and ignore tabs and line breaks.
    let stands_before = |sign: char| matches!(sign, '/' | '\\' | '\t' | '\n' | '\r');
    let scheme = template.find(':').map_or(0, |colon| colon + 1);
    let host = template[scheme..].trim_start_matches(stands_before);
    let end = host.find(['/', '\\', '?', '#']).unwrap_or(host.len());
    &template[..template.len() - host.len() + end]
}

/// Whether a server could read any segment of `path` as `.` or `..`. A server may decode repeatedly, treat `\` as `/`,
/// and ignore everything after a `;`.
pub fn has_dot_segment(path: &str) -> bool {
    let plain = percent_decode_fully(path);
    let mut parts = plain.split(|byte| matches!(byte, b'/' | b'\\'));
    parts.any(|part| {
        let name = part.split(|byte| matches!(byte, b';' | b'?' | b'#')).next();
        matches!(name, Some(b"." | b".."))
    })
}

/// Percent-decodes `text` repeatedly, until no escapes remain.
fn percent_decode_fully(text: &str) -> Vec<u8> {
    let mut signs: Vec<u8> = Vec::with_capacity(text.len());
    for byte in text.bytes() {
        signs.push(byte);
        // A decoded byte may complete another escape.
        while let [.., b'%', high, low] = *signs.as_slice()
            && let Some(sign) = parse_hex_byte(high, low)
        {
            signs.truncate(signs.len() - 3);
            signs.push(sign);
        }
    }
    signs
}

fn parse_hex_byte(high: u8, low: u8) -> Option<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

/// Returns the reason why `url` must not be requested, or `None` if `hosts` allows it.
///
/// `api.example.org` allows `https` on the default port, and `api.example.org:8443` on that port. Plain `http` is
/// allowed only for an IP address that is listed with its port, such as `127.0.0.1:8080`, because a name could be
/// pointed at any machine.
pub fn rejection_reason(url: &Url, hosts: &[String]) -> Option<String> {
    let host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or_default();
    let has = |wanted: &str| hosts.iter().any(|host| host.eq_ignore_ascii_case(wanted));
    let with_port = format!("{host}:{port}");
    let is_address = matches!(url.host(), Some(Host::Ipv4(_) | Host::Ipv6(_)));
    if !url.username().is_empty() || url.password().is_some() {
        return Some("a URL must hold no name and no password: give them as `headers`".to_owned());
    }
    match url.scheme() {
        "https" if has(&with_port) || (port == HTTPS_PORT && has(host)) => None,
        "http" if is_address && has(&with_port) => None,
        "http" if !is_address => Some(format!("invalid URL `http://{host}`: expected `https`")),
        "https" | "http" => Some(format!("`{with_port}` is missing in `hosts`")),
        scheme => Some(format!("invalid scheme `{scheme}`: expected `https`")),
    }
}

/// Headers that control routing or message framing. Overriding them could make a server treat the remaining bytes as
/// another request.
const RESERVED_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Whether a tool may set this header: it must have a valid name, such as `authorization`, and not be reserved for the
/// HTTP client.
pub fn is_allowed_header(name: &str) -> bool {
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let name = name.to_ascii_lowercase();
    // `proxy-*` headers are addressed to proxies.
    let is_of_request = RESERVED_HEADERS.contains(&&*name) || name.starts_with("proxy-");
    !name.is_empty() && name.bytes().all(is_name) && !is_of_request
}

/// Converts an argument to its text in a URL, before percent-encoding.
fn argument_text(name: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text.clone()),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        Value::Array(_) | Value::Object(_) => Err(format!(
            "invalid argument `{name}`: expected a text or a number, because it is used in a URL"
        )),
    }
}

fn percent_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

/// Whether an address is public: not loopback, private, reserved or a cloud's metadata service.
pub fn is_public(address: IpAddr) -> bool {
    let [high, low] = match address {
        IpAddr::V4(address) => return is_public_v4(address),
        // IPv6 forms that embed an IPv4 address.
        IpAddr::V6(address) => match address.segments() {
            [0, 0, 0, 0, 0, 0xffff, high, low]
            | [0x64, 0xff9b, 0, 0, 0, 0, high, low]
            | [0x2002, high, low, ..] => [high, low],
            // `2001::/23` is for tunnels and tests. `2001:db8::/32` and `3fff::/20` are for documentation.
            [0x2001, second, ..] => return second >= 0x200 && second != 0xdb8,
            [0x3fff, 0..=0xfff, ..] => return false,
            [first, ..] => return first & 0xe000 == 0x2000,
        },
    };
    is_public_v4(Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low)))
}

const fn is_public_v4(address: Ipv4Addr) -> bool {
    !matches!(
        address.octets(),
        [0 | 10 | 127 | 224..=255, ..]
            | [100, 64..=127, ..]
            // Azure's platform address, which is as sensitive as the metadata service at 169.254.169.254.
            | [168, 63, 129, 16]
            | [169, 254, ..]
            | [172, 16..=31, ..]
            | [192, 168, ..]
            | [192, 0, 0 | 2, _]
            | [192, 88, 99, _]
            | [198, 18 | 19, ..]
            | [198, 51, 100, _]
            | [203, 0, 113, _]
    )
}

#[cfg(test)]
mod tests;
