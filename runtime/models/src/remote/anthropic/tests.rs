//! Tests of the limit on content blocks per response.

use serde_json::json;

use super::{AnthropicStream, BLOCKS_MAX};

#[test]
fn too_many_blocks_are_rejected() {
    let mut stream = AnthropicStream::default();
    let mut begin = |index: usize| {
        let text = json!({ "type": "text", "text": "x" });
        stream.handle_block_start(index as u64, &text, &mut |_| {})
    };
    for index in 0..BLOCKS_MAX {
        begin(index).expect("there is room");
    }
    let refused = begin(BLOCKS_MAX).expect_err("one block too many");
    assert!(refused.to_string().contains("blocks"), "{refused}");
}
