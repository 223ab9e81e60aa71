//! Tests that a conversation is append-only, even across a pause. Dropping old turns starts a new conversation, which
//! is recorded.

use anthill_kit::vendor::{Api, Item, Prompt, Reply, Vendor};

use super::{ANSWER, Job, PAUSED, read, reader};

/// Runs an agent over six logs of this size and returns its prompts. The job pauses after each of `pauses`, a count of model and
/// tool calls.
fn prompts(api: Api, script: fn(&Prompt) -> Reply, log_bytes: usize, pauses: &[u32]) -> (Job, Vec<Prompt>) {
    let mut limits = pauses.iter().chain(&[100]).map(|steps| format!("steps={steps}"));
    let first = limits.next().expect("a limit");
    let more = format!("[work]\ncontext_tokens_max = 8000\n[budget]\n{first}");
    let job = Job::agent(Vendor::start(script), api.model(), &more).with_logs(6, log_bytes);
    let mut finished = job.run();
    for limit in limits {
        assert_eq!(finished.exit(), PAUSED, "{api:?} before {limit}: {finished:?}");
        finished = job.resume(&limit);
    }
    finished.ok();
    job.check_accepted();
    job.check_bill();
    let prompts = job.vendor.tries().into_iter().map(|paid| paid.prompt).collect();
    (job, prompts)
}

/// Returns the prompts that do not extend their predecessor.
fn restarts(prompts: &[Prompt]) -> Vec<&Prompt> {
    let pairs = prompts
        .windows(2)
        .filter(|pair| !pair[1].items.starts_with(&pair[0].items));
    pairs.map(|pair| &pair[1]).collect()
}

fn bodies(prompts: &[Prompt]) -> Vec<String> {
    prompts.iter().map(|prompt| prompt.body.to_string()).collect()
}

#[test]
fn forced_answer_keeps_the_tools_and_history() {
    let repeats = |prompt: &Prompt| {
        if prompt.forbids_calls() {
            Reply::text(ANSWER)
        } else {
            Reply::calls((0..3).map(read))
        }
    };
    for api in Api::ALL {
        let (_, straight) = prompts(api, repeats, 200, &[]);
        let forbidden: Vec<bool> = straight.iter().map(Prompt::forbids_calls).collect();
        assert_eq!(forbidden, [false, false, true], "{api:?}");
        assert!(restarts(&straight).is_empty(), "{api:?}");
        let (_, paused) = prompts(api, repeats, 200, &[5]);
        assert!(
            bodies(&paused) == bodies(&straight),
            "{api:?}: a pause changed a request"
        );
    }
}

#[test]
fn a_full_context_starts_a_recorded_new_conversation() {
    let reads = |prompt: &Prompt| reader(prompt, 6, 1);
    for api in Api::ALL {
        let runs = [&[][..], &[3, 8]].map(|pauses| prompts(api, reads, 8192, pauses));
        for (job, prompts) in &runs {
            assert_eq!(prompts.len(), 7, "{api:?}: no log is read twice");
            let restarts = restarts(prompts);
            assert!(!restarts.is_empty(), "{api:?}");
            for prompt in &restarts {
                let is_fresh = matches!(prompt.items[..], [Item::Tools(_), Item::Text(..), Item::Text(..)]);
                assert!(is_fresh, "{api:?}: a new conversation has one message");
            }
            assert!(
                job.vendor.tries().iter().all(|paid| paid.usage.prompt() <= 8000),
                "{api:?}"
            );
            let events = job.place.run(["job", "events", "job", "--json"]).ok();
            assert_eq!(
                events.matches("\"new_conversation\":true").count(),
                restarts.len(),
                "{api:?}"
            );
        }
        assert!(
            bodies(&runs[0].1) == bodies(&runs[1].1),
            "{api:?}: a pause changed a request"
        );
    }
}
