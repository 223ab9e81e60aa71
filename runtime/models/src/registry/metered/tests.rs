//! Every request is counted once, with its outcome and its tokens.

use std::sync::Arc;

use anthill_contracts::ports::clock::{Clock, SystemClock};
use anthill_contracts::ports::model::{ImmediateScheduler, ModelRequest};
use metrics_exporter_prometheus::PrometheusBuilder;

use super::MeteredProvider;
use crate::metrics;
use crate::scripted::tests::echoing;
use crate::scripted::{Script, ScriptRule, ScriptedFault, ScriptedProvider, ScriptedUsage};

/// One answer, then one fault.
fn script() -> Script {
    let answer = ScriptRule {
        times: Some(1),
        text: "hi".to_owned(),
        usage: Some(ScriptedUsage {
            tokens_in: 7,
            cached_in: 0,
            tokens_out: 2,
        }),
        ..ScriptRule::default()
    };
    let fault = ScriptRule {
        fault: Some(ScriptedFault::Unavailable),
        ..ScriptRule::default()
    };
    Script {
        rules: vec![answer, fault],
    }
}

#[test]
fn every_request_is_counted_with_its_outcome_and_tokens() {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let provider = MeteredProvider::wrap(
        "scripted",
        Arc::new(ScriptedProvider::new(script(), echoing())),
        &clock,
    );
    let request = ModelRequest {
        model: "scripted/x".parse().expect("a name"),
        system: String::new(),
        messages: Vec::new(),
        tools: Vec::new(),
        answer_schema: None,
        answer_tokens_max: 10,
        ..ModelRequest::default()
    };
    let recorder = PrometheusBuilder::new().build_recorder();
    ::metrics::with_local_recorder(&recorder, || {
        metrics::describe();
        for _ in 0..3 {
            let done = provider.complete(
                Arc::new(request.clone()),
                Arc::new(|_| {}),
                Arc::new(ImmediateScheduler),
            );
            drop(futures::executor::block_on(done));
        }
    });
    let text = recorder.handle().render();
    for line in [
        "anthill_models_requests_total{provider=\"scripted\",outcome=\"ok\"} 1",
        "anthill_models_requests_total{provider=\"scripted\",outcome=\"unavailable\"} 2",
        "anthill_models_tokens_total{provider=\"scripted\",direction=\"in\"} 7",
        "anthill_models_tokens_total{provider=\"scripted\",direction=\"out\"} 2",
        "anthill_models_request_seconds_count{provider=\"scripted\"} 3",
        "# HELP anthill_models_request_seconds ",
    ] {
        assert!(text.contains(line), "{line} is missing in\n{text}");
    }
}
