//! Tests of parsing server-sent events from arbitrarily split bytes.

use super::*;

fn events(parts: &[&[u8]]) -> Vec<(String, String)> {
    let mut reader = EventReader::default();
    let mut events = Vec::new();
    for part in parts {
        reader.push(part).expect("it is short");
        while let Some(Event { name, data }) = reader.pop() {
            events.push((name, String::from_utf8(data).expect("it is a text")));
        }
    }
    events
}

#[test]
fn a_stream_parses_at_any_chunk_boundary() {
    let text: &[u8] =
        b": comment\n\nevent: frame\nid: 7\ndata: {\"seq\": 7}\n\nevent:end\r\ndata:one\r\ndata: two\r\n\r\n\
                        data\n\nevent: empty\n\nevent: frame\ndata: cut off\n";
    let expected = [("frame", "{\"seq\": 7}"), ("end", "one\ntwo"), ("", "")]
        .map(|(name, data)| (name.to_owned(), data.to_owned()));
    assert_eq!(events(&[text]), expected);
    for place in 0..text.len() {
        let (before, after) = text.split_at(place);
        assert_eq!(events(&[before, after]), expected, "cut at {place}");
    }
    let bytes: Vec<&[u8]> = text.chunks(1).collect();
    assert_eq!(events(&bytes), expected);
}

#[test]
fn an_oversized_event_is_rejected() {
    let line = b"data: ";
    let chunk = vec![b'x'; 1024 * 1024];
    let mut reader = EventReader::default();
    reader.push(line).expect("it is short");
    let mut rest = EVENT_BYTES_MAX - line.len();
    while rest > 0 {
        let part = &chunk[..rest.min(chunk.len())];
        reader.push(part).expect("it fits");
        rest -= part.len();
    }
    assert_eq!(reader.push(b"x"), Err(EventTooLong));
}
