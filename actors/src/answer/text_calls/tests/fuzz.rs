//! Fuzz test: no reply makes the search for calls panic.

use anthill_kit::mutation::mutated;

use super::{find_called_tool, tools};

const REPLIES: [&str; 6] = [
    "<think>Größe?</think>\n<tool_call>\n{\"name\": \"stock\", \"arguments\": {\"part\": \"bolt\"}}\n</tool_call>",
    "<|channel|>commentary to=functions.stock <|message|>{}",
    "Action: stock\nAction Input: {\"part\": \"bolt\"}",
    "我来查一下。I'll check.\n```python\nstock(part=1)\n```",
    "Let me look it up:\n```json\n[{'name': 'search', 'arguments': {'query': 'İ'}}]\n```",
    "<function=stock><parameter=part>bolt</parameter></function> [TOOL_CALLS]search{\"query\": 1}",
];

#[test]
fn replies() {
    let tools = tools();
    bolero::check!().for_each(|bytes: &[u8]| {
        for text in [&*String::from_utf8_lossy(bytes), &mutated(&REPLIES, bytes)] {
            let found = find_called_tool(text, &tools);
            assert!(
                found.is_none() || text.contains(['{', '<', '(', ':', '[', '`']),
                "{text}"
            );
            assert_eq!(find_called_tool(text, &[]), None);
        }
    });
}
