//! Model requests are journaled verbatim, and a conversation is stored once instead of at every step.

use anthill_contracts::digest::Digest;
use anthill_contracts::job::request::JournaledRequest;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::ports::model::ModelRequest;
use anthill_contracts::ports::store::JobStatus;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::rig::{Act, Colony, colony_with};

/// How often the agent searches before it answers.
const SEARCHES: usize = 30;

fn read(colony: &Colony, body: Digest) -> BoxFuture<'_, ModelRequest> {
    async move {
        let blob = colony.store.blob(body).await.expect("it is kept");
        match serde_json::from_slice(blob.bytes()).expect("a kept request") {
            JournaledRequest::Whole(request) => *request,
            JournaledRequest::Chained(_) => panic!("only a plain call has chains"),
            JournaledRequest::Added(addition) => {
                let earlier = read(colony, addition.after).await;
                addition.added_to(earlier).expect("it fits")
            }
        }
    }
    .boxed()
}

#[tokio::test]
async fn long_conversation_is_stored_once_and_read_verbatim() {
    let colony = colony_with(|count, _| {
        if count <= SEARCHES {
            Act::Search(format!("food {count} {}", "and trails ".repeat(20)))
        } else {
            Act::Extract
        }
    })
    .await;
    let (job_id, end) = colony
        .run(json!({"shape": "single", "work": {"steps_per_task_max": 100}}))
        .await;
    assert_eq!(end.status, JobStatus::Succeeded, "{}", end.detail);

    let steps = colony.store.steps(job_id).await.expect("steps");
    let asked = steps
        .iter()
        .filter(|step| matches!(step.kind, StepKind::Model { .. }));
    let bodies: Vec<Digest> = asked.map(|step| step.request).collect();
    let sent = colony.oracle.asked();
    // The built-in model reads around the results before it answers.
    assert_eq!((bodies.len(), sent.len()), (SEARCHES + 2, SEARCHES + 2));
    let mut written = 0;
    for (body, sent) in bodies.iter().zip(&sent) {
        let sent: ModelRequest = serde_json::from_str(sent).expect("a request");
        let as_prompt = ModelRequest {
            data: Value::Null,
            ..sent
        };
        assert_eq!(read(&colony, *body).await, as_prompt);
        written += colony.store.blob(*body).await.expect("it is kept").bytes().len();
    }
    let last = sent.last().map_or(0, String::len);
    assert!(written < 2 * last, "{written} bytes for a conversation of {last}");
}
