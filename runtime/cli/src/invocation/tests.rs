//! Tests that printed commands can be pasted into a shell unchanged.

use super::*;

fn check(words: [&str; 2], expected: &str) {
    let [program, data_dir] = words;
    let call = CliInvocation::of(OsStr::new(program)).with("--data-dir", Some(Path::new(data_dir)));
    assert_eq!(call.command("job list"), expected);
}

#[test]
fn a_command_repeats_the_original_invocation() {
    check(["anthill", "data"], "anthill job list --data-dir data");
    check(
        ["target/debug/anthill", "../a/b"],
        "target/debug/anthill job list --data-dir ../a/b",
    );
    check(
        ["my tools/anthill", "d"],
        "'my tools/anthill' job list --data-dir d",
    );
    check(
        ["anthill", "it's $HOME"],
        r"anthill job list --data-dir 'it'\''s $HOME'",
    );
    check(["anthill", "-x"], "anthill job list --data-dir=-x");
    check(["anthill", "~"], "anthill job list --data-dir '~'");
    let call = CliInvocation::default().with("--config", Some(Path::new("c.toml")));
    assert_eq!(call.command("explain AH0001"), "anthill explain AH0001");
}

#[test]
fn server_option_is_added_only_to_client_commands() {
    let call = CliInvocation::default()
        .with(SERVER, Some(Path::new("http://127.0.0.1:7700")))
        .with(DATA_DIR, Some(Path::new("data")));
    for (words, expected) in [
        (
            "job list",
            "anthill job list --data-dir data --server http://127.0.0.1:7700",
        ),
        ("eval run DIR", "anthill eval run DIR --data-dir data"),
        (
            "eval record JOB",
            "anthill eval record JOB --data-dir data --server http://127.0.0.1:7700",
        ),
        (
            "bundle list",
            "anthill bundle list --data-dir data --server http://127.0.0.1:7700",
        ),
        ("bundle check DIR", "anthill bundle check DIR --data-dir data"),
        ("explain AH0001", "anthill explain AH0001"),
    ] {
        assert_eq!(call.command(words), expected);
    }
}

#[test]
fn options_are_recovered_from_an_invalid_command_line() {
    let words = [
        "bin/anthill",
        "job",
        "show",
        "--data-dir",
        "a b",
        "--config=c.toml",
    ];
    let call = CliInvocation::from_raw_args(&words.map(OsString::from));
    let expected = "bin/anthill job list --data-dir 'a b' --config c.toml";
    assert_eq!(call.command("job list"), expected);
    assert_eq!(CliInvocation::from_raw_args(&[]), CliInvocation::default());
}

/// `init 'my notes'` printed a command that looked for a job in `my`.
#[test]
fn paths_are_quoted_and_never_look_like_options() {
    for (given, typed) in [
        ("todo/job.toml", "todo/job.toml"),
        ("my notes/job.toml", "'my notes/job.toml'"),
        ("-x/job.toml", "./-x/job.toml"),
        ("-my notes", "'./-my notes'"),
    ] {
        assert_eq!(quote_path(Path::new(given)), typed);
    }
}

/// A message named a command that looked for the job in another data directory.
#[test]
fn commands_in_messages_match_the_invocation() {
    let call = CliInvocation::of(OsStr::new("bin/anthill")).with(DATA_DIR, Some(Path::new("data")));
    let job = JobId::from_bytes([7; 16]);
    let ended = UserError::new(
        &codes::JOB_ENDED,
        format!("{job} `ants` has failed; `anthill job invalidate JOB TASK` tries again"),
    );
    let [message, remedy] = call.message_and_remedy(&ended);
    assert_eq!(
        message,
        format!(
            "{job} `ants` has failed; `bin/anthill job invalidate {job} TASK --data-dir data` tries again"
        )
    );
    assert_eq!(remedy, "start a new one with `bin/anthill run --data-dir data`");
    assert_eq!(
        call.text("`x` is missing; `anthill schema plan` has every key"),
        "`x` is missing; `bin/anthill schema plan` has every key"
    );
}

/// The remedy for a missing key was the very command that had lacked one.
#[test]
fn commands_for_another_machine_omit_local_options() {
    let call = CliInvocation::default()
        .with(SERVER, Some(Path::new("http://one:7700")))
        .with(DATA_DIR, Some(Path::new("two")));
    for code in REMOTE_REMEDY_CODES {
        let [_, remedy] = call.message_and_remedy(&UserError::new(code, "why"));
        assert_eq!(remedy, code.remedy);
    }
}

#[test]
fn a_remedy_names_the_job_of_its_problem() {
    let call = CliInvocation::default().with("--config", Some(Path::new("my.toml")));
    let job = JobId::from_bytes([7; 16]);
    let remedy = |problem: &UserError| {
        let [_, remedy] = call.message_and_remedy(problem);
        remedy
    };
    let paused = UserError::new(&codes::JOB_PARTIAL, format!("{job} `ants` paused"));
    assert_eq!(
        remedy(&paused),
        format!(
            "raise the budget, then `anthill job resume {job} --budget DIMENSION=LIMIT --config my.toml`"
        )
    );
    let unknown = UserError::new(&codes::JOB_FAILED, "why");
    assert_eq!(
        remedy(&unknown),
        "see why with `anthill job show JOB --config my.toml`"
    );
    let plain = UserError::new(&codes::OUTPUT_NOT_WRITABLE, "why");
    assert_eq!(remedy(&plain), codes::OUTPUT_NOT_WRITABLE.remedy);
}
