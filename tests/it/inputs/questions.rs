//! The offline brief on documentation, and the brief of a job whose writer fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_brief::brief::Brief;
use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol};
use serde_json::json;

use crate::cli::workplace;

const MANUAL: &str = "# Kiln manual

The kiln controller runs firing programs and records the temperature of every firing.

## Cooling

The kiln cools slowly by itself. To cool it faster, open the vents:

```console
$ kilnctl vent --all
```

## Programs

| Program | Peak | Duration |
|---|---|---|
| bisque | 950 C | nine hours |
| raku | 1000 C | forty minutes |
";

const SETTINGS: &str = "Settings
========

.. py:data:: KILN_LOG_DAYS

    The number of days for which firing logs are kept.

    Default: ``45``
";

fn run(place: &Workplace, job: &str) -> Vec<String> {
    place.write(
        "job.toml",
        format!("name = \"kiln\"\ninputs = [{{ path = \"docs\" }}]\n{job}"),
    );
    place.run(["run", "job.toml", "--out", "out", "--quiet"]).ok();
    let claims = claims(place);
    std::fs::remove_dir_all(place.path("out")).expect("the result can be removed");
    claims
}

fn claims(place: &Workplace) -> Vec<String> {
    let brief: Brief = serde_json::from_str(&place.read("out/brief.json")).expect("a brief");
    let claims = brief.sections.into_iter().flat_map(|section| section.claims);
    claims.map(|claim| claim.text).collect()
}

#[test]
fn answer_is_the_first_claim_in_both_shapes() {
    let place = workplace();
    place.write("docs/manual.md", MANUAL);
    place.write("docs/settings.rst", SETTINGS);
    place.write(
        "docs/CHANGELOG.md",
        "# Changelog\n\n- Fixed a crash when you cool the kiln faster than usual.\n",
    );
    place.write(
        "docs/index.md",
        "# Contents\n\n- [Cooling the kiln](manual.md)\n- [Firing logs](settings.rst)\n",
    );
    for shape in ["map_reduce_verify", "single"] {
        for (question, answer) in [
            (
                "How do I cool the kiln faster?",
                "open the vents: $ kilnctl vent --all",
            ),
            (
                "What is the duration of raku?",
                "Program: raku; Peak: 1000 C; Duration: forty minutes",
            ),
            ("How long are logs kept by default?", "Default: 45"),
        ] {
            let claims = run(&place, &format!("goal = \"{question}\"\nshape = \"{shape}\"\n"));
            assert!(
                claims[0].contains(answer) && claims.len() <= 4,
                "{shape}: {claims:?}"
            );
        }
        let unanswered = run(
            &place,
            &format!("goal = \"Who insures the delivery van?\"\nshape = \"{shape}\"\n"),
        );
        assert_eq!(unanswered, [""; 0], "{shape}");
    }
}

#[test]
fn best_answer_survives_tight_prompt_and_word_limits() {
    let place = workplace();
    for hall in 0..12 {
        let text = format!(
            "The door of the kiln in hall {hall} was painted green by the apprentices of the second year.\n"
        );
        place.write(format!("docs/hall-{hall}.txt"), text);
    }
    place.write(
        "docs/z.txt",
        "A brass key unlocks the door of the kiln, and the caretaker keeps it in his office.\n",
    );
    let job = "goal = \"What unlocks the kiln door?\"\n[work]\ncontext_tokens_max = 1000\n[params]\nwords_max = 10\n";
    assert_eq!(
        run(&place, job),
        ["A brass key unlocks the door of the kiln, and…"]
    );
}

#[test]
fn verified_findings_make_a_brief_when_the_writer_fails() {
    let too_long =
        json!({"sections": [{"title": "Kiln", "claims": [{"text": "hot ".repeat(600), "findings": [1]}]}]});
    for bad_answer in ["I cannot write that.".to_owned(), too_long.to_string()] {
        let is_fixed = Arc::new(AtomicBool::new(false));
        let works = Arc::clone(&is_fixed);
        let server = ModelServer::start(move |call| {
            if call.is_writer() && !works.load(Ordering::SeqCst) {
                call.says(&bad_answer)
            } else {
                call.says(call.honest().to_string())
            }
        });
        let place = workplace();
        server.configure(&place, Protocol::Openai, "");
        place.write("docs/heat.md", "The kiln is heated by six electric coils.\n");
        place.write("docs/door.md", "The door of the kiln keeps the heat inside.\n");
        let job = "name = \"kiln\"\ngoal = \"What heats the kiln?\"\nmodel = \"fake/m\"\ninputs = [{ path = \"docs\" }]\n";
        place.write("job.toml", job);
        let options = ["--config", "anthill.toml", "--out", "out", "--quiet"];
        let error = place
            .run(["run", "job.toml"].iter().chain(&options))
            .refused(3, "AH0514");
        assert!(error.contains("the writer failed"), "{error}");
        assert_eq!(claims(&place).len(), 2);
        assert!(place.read("out/result.json").contains("the writer failed"));

        let resume = || place.run(["job", "resume", "kiln"].iter().chain(&options));
        resume().refused(3, "AH0514");
        is_fixed.store(true, Ordering::SeqCst);
        resume().ok();
        assert!(!place.read("out/result.json").contains("the writer failed"));
        assert_eq!(server.calls().iter().filter(|call| call.is_reader()).count(), 2);
    }
}
