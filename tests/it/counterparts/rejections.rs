//! Servers that reject requests with an authentication error, a rate limit or an internal error. The job pauses and
//! nothing is lost.

use anthill_kit::cli::Workplace;

use super::consistency::Account;
use super::jobs::check_greeting;
use super::servers::{litellm, llama};
use super::{Way, resume, write_greeting};

/// The only job waits for somebody to mend what a provider refused.
fn check_paused(place: &Workplace) {
    let jobs = place.run(["job", "list", "--json"]).json();
    let job = &jobs["jobs"][0];
    assert_eq!(
        (&job["status"], &job["reason"]),
        (&"paused".into(), &"model_error".into()),
        "{job}"
    );
}

#[test]
fn wrong_key_pauses_the_job_until_corrected() {
    let Some(llama) = llama() else { return };
    let right = Way::llama(llama, "openai");
    for kind in ["openai", "anthropic"] {
        let wrong = Way {
            kind,
            key: "sk-wrong-0123456789",
            ..right
        };
        let place = wrong.place("");
        write_greeting(&place);
        let finished = wrong.run(&place, "job.toml", &[]);
        finished.refused(5, "AH0303");
        let told = finished.stdout() + &finished.stderr();
        assert!(!told.contains(wrong.key), "no output tells the key: {told}");
        check_paused(&place);
        if kind == "openai" {
            let place = place.with_variable("PEER_KEY", right.key);
            let resumed = resume(&place, &["--json"]);
            assert_eq!(resumed.exit(), Some(3), "{}", resumed.stderr());
            check_greeting(&place, &Account::of(&place, &resumed));
        }
    }
}

#[test]
fn http_429_and_500_pause_the_job() {
    let Some(litellm) = litellm() else { return };
    for (model, status) in [("ratelimited", "HTTP 429"), ("broken", "HTTP 500")] {
        let way = Way::litellm(litellm, "openai", model);
        let place = way.place("retries_max = 1\n");
        write_greeting(&place);
        let finished = way.run(&place, "job.toml", &[]);
        let line = finished.refused(5, "AH0305");
        assert!(line.contains(status) && line.contains("failed 2 times"), "{line}");
        assert!(
            finished.stdout().contains("anthill job resume job_"),
            "{}",
            finished.stdout()
        );
        check_paused(&place);
        let events = place.run(["job", "events", "job_", "--json"]).json_lines();
        assert!(
            events.iter().all(|event| event["event"] != "step_recorded"),
            "nothing was answered"
        );
    }
}

/// Whoever misspells a model has lost nothing: the job goes on when the name is right, or known to the server.
#[test]
fn unknown_model_pauses_the_job_without_retrying() {
    let Some(litellm) = litellm() else { return };
    let way = Way::litellm(litellm, "openai", "no-such-model");
    let place = way.place("");
    write_greeting(&place);
    let finished = way.run(&place, "job.toml", &[]);
    let line = finished.refused(5, "AH0309");
    assert!(
        line.contains("no-such-model") && !line.contains(" times"),
        "{line}"
    );
    check_paused(&place);
}
