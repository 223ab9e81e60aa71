//! Fuzz tests: arbitrary bytes cause no panic, take bounded work, and give the same response however they are split.
//!
//! `cargo test` runs them briefly on random bytes and on the corpus beside this file. See `docs/contributing.md` for
//! coverage-guided runs.

use anthill_contracts::ports::model::StopReason;
use anthill_kit::mutation::mutated;

use super::super::failure::AttemptFailure;
use super::super::protocol::{AssembledResponse, EventAssembler, StreamProgress};
use super::super::sse::SseDecoder;
use super::super::{anthropic, calls, openai, responses};
use super::{request, search_tool};

/// How often each byte may be looked at.
const LOOKS_MAX: usize = 4;

/// What a protocol makes of bytes that come in these pieces, and the work of decoding them.
fn answer<A: EventAssembler + Default>(
    pieces: &[&[u8]],
) -> (Result<AssembledResponse, AttemptFailure>, usize) {
    let mut decoder = SseDecoder::default();
    let mut events = Vec::new();
    let mut broken = pieces
        .iter()
        .find_map(|piece| decoder.push(piece, &mut events).err());
    if broken.is_none() {
        broken = decoder.finish(&mut events).err();
    }
    let mut assembly = Box::<A>::default();
    let mut heard = String::new();
    for event in &events {
        match assembly.handle_event(event, &mut |text| heard.push_str(text)) {
            Ok(StreamProgress::More) => {}
            Ok(StreamProgress::Ended) => return (assembly.finish(), decoder.work),
            Err(failure) => return (Err(failure), decoder.work),
        }
    }
    match broken {
        Some(error) => (Err(AttemptFailure::malformed(error.to_string())), decoder.work),
        None => (assembly.finish(), decoder.work),
    }
}

fn check<A: EventAssembler + Default>(bytes: &[u8]) {
    let (whole, work) = answer::<A>(&[bytes]);
    assert!(
        work <= LOOKS_MAX * bytes.len(),
        "{work} looks at {} bytes",
        bytes.len()
    );
    let middle = bytes.len() / 2;
    let (cut, _) = answer::<A>(&[&bytes[..middle], &bytes[middle..]]);
    assert_eq!(whole, cut, "where the bytes are cut changes nothing");
    let Ok(whole) = whole else { return };
    let mut asked = request("Hi");
    asked.tools = vec![search_tool()];
    let (usage, _) = whole.tally.billable_usage(&asked, false);
    assert!(usage.tokens_in + usage.tokens_out > 0, "no call is free");
    assert!(usage.cached_in + usage.cache_written <= usage.tokens_in);
    assert!(whole.stop != StopReason::ToolCalls || !whole.calls.is_empty() || whole.text.is_empty());
    for call in calls::normalize(&asked, whole.calls) {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
        assert!(
            (1..=64).contains(&call.tool.len()) && call.tool.chars().all(is_plain),
            "{}",
            call.tool
        );
        assert!(!call.call.is_empty());
    }
}

#[test]
fn empty_tool_call_does_not_change_the_stop_reason() {
    let event = br#"data: {"choices":[{"delta":{"content":"Hi","tool_calls":[{}]},"finish_reason":"stop"}]}"#;
    let (whole, _) = answer::<openai::ChatCompletionsStream>(&[event, b"\n\n"]);
    assert_eq!(whole.expect("an answer").stop, StopReason::End);
}

#[test]
fn streams() {
    let samples = [
        include_str!("__fuzz__/streams/corpus/chat"),
        include_str!("__fuzz__/streams/corpus/error"),
        include_str!("__fuzz__/streams/corpus/messages"),
        include_str!("__fuzz__/streams/corpus/responses"),
    ];
    bolero::check!().for_each(|bytes: &[u8]| {
        for bytes in [bytes, mutated(&samples, bytes).as_bytes()] {
            check::<openai::ChatCompletionsStream>(bytes);
            check::<anthropic::AnthropicStream>(bytes);
            check::<responses::ResponsesStream>(bytes);
        }
    });
}
