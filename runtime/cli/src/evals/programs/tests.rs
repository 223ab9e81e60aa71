//! Tests of faults injected into programs.

use anthill_contracts::ports::program::GOAL_VARIABLE;

use super::*;
use crate::evals::faults::tests::striking;

/// Programs that say these lines, and end well.
struct Saying(&'static [&'static str]);

struct Said(VecDeque<ProcessEvent>);

impl Programs for Saying {
    fn start(&self, _: &Program, _: &ProgramFiles, _: &ProgramEnv) -> Result<Box<dyn Process>, AgentFailure> {
        let lines = self
            .0
            .iter()
            .map(|line| ProcessEvent::Line(line.as_bytes().to_vec()));
        Ok(Box::new(Said(lines.chain([ended()]).collect())))
    }
}

impl Process for Said {
    fn exchange(&mut self, _: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        let heard = self.0.pop_front().expect("it is not listened to behind its end");
        Box::pin(async { heard })
    }

    fn complaint(&mut self) -> String {
        String::new()
    }
}

fn ended() -> ProcessEvent {
    ProcessEvent::Ended(ProgramExit {
        code: Some(0),
        ..ProgramExit::default()
    })
}

/// What is heard of a program that says these lines, for a role or for a check.
async fn heard(
    trouble: TroubleKind,
    (speaks, variable): (ProgramIoFormat, &'static str),
    lines: &'static [&'static str],
) -> Vec<String> {
    let programs = FaultInjectingPrograms {
        programs: Arc::new(Saying(lines)),
        injector: Arc::new(striking(trouble, FaultPort::Programs)),
    };
    let program = Program {
        speaks,
        ..Program::new(vec!["work".to_owned()])
    };
    let files = ProgramFiles::default();
    let variables = vec![(variable.into(), "1".to_owned())];
    let mut process = programs.start(&program, &files, &variables).expect("it starts");
    let mut heard = Vec::new();
    loop {
        match process.exchange(ProgramInput::default()).await {
            ProcessEvent::Line(line) => heard.push(String::from_utf8_lossy(&line).into_owned()),
            ProcessEvent::Ended(exit) => {
                heard.push(exit.describe());
                return heard;
            }
            ProcessEvent::TooMuch(bytes) => panic!("{bytes} bytes"),
        }
    }
}

#[tokio::test]
async fn each_fault_alters_the_program_output() {
    const LIST: &[&str] = &["- one (a.md)", "- two (b.md)"];
    const WORDS: &[&str] = &[
        r#"{"progress":"so far"}"#,
        r#"{"finish":"done"}"#,
        r#"{"finish":"again"}"#,
    ];
    let well = "exit code 0";
    let filter = (ProgramIoFormat::Text, TASK_VARIABLE);
    let speaker = (ProgramIoFormat::Json, TASK_VARIABLE);
    let whole = |lines: &[&'static str]| [lines, &[well]].concat();
    let lost = heard(TroubleKind::LostAnswer, filter, LIST).await;
    assert_eq!(lost, ["signal 9"], "a filter that is killed has no work");
    let broken = heard(TroubleKind::MalformedAnswer, filter, LIST).await;
    assert_eq!(broken, ["- one (a.md", well], "what is left ends within a line");
    let lost = heard(TroubleKind::LostAnswer, speaker, WORDS).await;
    assert_eq!(lost, [WORDS[0], "signal 9"]);
    let broken = heard(TroubleKind::MalformedAnswer, speaker, WORDS).await;
    assert_eq!(broken, whole(WORDS), "its lines are its own affair");
    let check = (ProgramIoFormat::Text, GOAL_VARIABLE);
    assert_eq!(heard(TroubleKind::LostAnswer, check, LIST).await, whole(LIST));
    assert_eq!(heard(TroubleKind::Timeout, filter, LIST).await, whole(LIST));
}
