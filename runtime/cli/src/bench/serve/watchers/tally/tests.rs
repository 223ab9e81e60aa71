//! Tests that missing and duplicate events are detected, however the stream is split.

use super::*;

/// Some events in the form in which a daemon sends them.
fn stream(ids: &[u64]) -> String {
    let events = ids.iter().map(|id| {
        let event = format!("event: frame\nid: {id}\ndata: {{\"seq\":{id},\"text\":\"id: 7 and more than a line's head\"}}\n\n");
        format!("{:x}\r\n{event}\r\n", event.len())
    });
    let events: String = events.collect();
    format!("HTTP/1.1 200 OK\r\n\r\n{events}1c\r\nevent: end\ndata: {{}}\n\n\r\n")
}

#[test]
fn missing_and_repeated_events_are_counted() {
    let check = |ids: &[u64], (missed, repeated)| {
        for piece in [1, 7, 4096] {
            let mut heard = EventTally::default();
            for bytes in stream(ids).as_bytes().chunks(piece) {
                heard.feed(bytes);
            }
            assert!(heard.has_ended());
            assert_eq!((heard.missed(4), heard.repeated()), (missed, repeated), "{ids:?}");
        }
    };
    check(&[1, 2, 3, 4], (0, 0));
    check(&[1, 3, 4], (1, 0));
    check(&[1, 2, 2, 3, 4], (0, 1));
    check(&[2, 1], (3, 1));
    check(&[], (4, 0));
}
