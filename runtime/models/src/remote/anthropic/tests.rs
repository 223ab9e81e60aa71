//! Tests of the limit on content blocks per response.

use serde_json::json;

use super::{BLOCKS_MAX, Stream};

#[test]
fn a_block_above_the_bound_is_refused() {
    let mut stream = Stream::default();
    let mut begin = |index: usize| {
        let text = json!({ "type": "text", "text": "x" });
        stream.block_start(index as u64, &text, &mut |_| {})
    };
    for index in 0..BLOCKS_MAX {
        begin(index).expect("there is room");
    }
    let refused = begin(BLOCKS_MAX).expect_err("one block too many");
    assert!(refused.to_string().contains("blocks"), "{refused}");
}
