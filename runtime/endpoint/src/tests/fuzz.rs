//! Fuzz test: a request is either rejected, or can be displayed and forwarded as valid JSON.

use anthill_kit::mutation::mutated;

use super::*;

const SETTINGS: &str =
    r#","model":"a/b","stream":true,"max_tokens":9,"stop":["x"],"tool_choice":"auto","n":1,"user":"u""#;

#[test]
fn requests() {
    let samples = APIS.map(|api| {
        let mut conversation = Conversation {
            api,
            dice: fastrand::Rng::with_seed(3),
            marks: 0,
        };
        ["", "", "", SETTINGS].map(|more| conversation.body(more))
    });
    bolero::check!().for_each(|bytes: &[u8]| {
        let body = mutated(samples.as_flattened(), bytes);
        for (_, api) in PATHS {
            check(api, bytes);
            check(api, body.as_bytes());
        }
    });
}

fn check(api: ModelApi, body: &[u8]) {
    let Ok(ClientCall { mut request, .. }) = parse_call(api, body, Timestamp(0)) else {
        return;
    };
    survey::survey(&mut request);
    drop(view::to_ask_request(&request));
    drop(latest_prompt(&request));
    if !APIS.contains(&api) {
        return;
    }
    add_lessons(&mut request, "A lesson.");
    for provider in APIS {
        if let Ok(upstream) = UpstreamRequest::new(&request, provider, BTreeMap::new()) {
            let sent = json::to_raw(&upstream.body);
            assert!(
                serde_json::from_str::<serde::de::IgnoredAny>(sent.get()).is_ok(),
                "{sent}"
            );
        }
    }
}
