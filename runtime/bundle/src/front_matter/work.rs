//! Deserialization of `run` and `checks`, each of which names a program, a worker, a native or a critic.

use std::collections::BTreeMap;
use std::fmt;

use anthill_contracts::job::bundle::{CheckSpec, Run, WorkerRun};
use anthill_contracts::ports::program::{Permits, Program, Speech};
use anthill_contracts::secret::SecretRef;
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// The program, worker or native role that does the work.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema)]
#[schemars(with = "RunForm")]
pub struct RunText(pub Run);

/// The program, worker or native role that does the work.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum RunForm {
    /// A program in the bundle or installed on the machine.
    Program(Program),
    /// A worker that leases the role's tasks from a daemon.
    Worker {
        /// Its settings; may be `{}`.
        worker: WorkerRun,
    },
    /// A native role, compiled into the runtime.
    Native {
        /// Its registered name.
        native: String,
    },
}

/// A check on a role's work.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum CheckForm {
    /// A native check, by its registered name: `quotes` verifies every `quote` in the work against its document, and
    /// `answers` scores the work against known answers.
    Native(String),
    /// A program in the bundle or installed on the machine.
    Program(Program),
    /// A critic.
    Opinion {
        /// Its role.
        opinion: String,
    },
}

/// A check on a role's work.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema)]
#[schemars(with = "CheckForm")]
pub struct CheckText(pub CheckSpec);

impl<'de> Deserialize<'de> for RunText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(WorkForms {
            expected: "`program: [NAME, ARGUMENT..]`, `worker: {}` or `native: NAME`",
            take: |work| match work {
                Work::Program(program) => Some(Self(Run::Program(program))),
                Work::Native(name) => Some(Self(Run::Native(name))),
                Work::Worker(worker) => Some(Self(Run::Worker(worker))),
                Work::Opinion(_) | Work::Name(_) => None,
            },
        })
    }
}

impl<'de> Deserialize<'de> for CheckText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(WorkForms {
            expected: "the name of a check, `opinion: ROLE` or `program: [NAME, ARGUMENT..]`",
            take: |work| match work {
                Work::Program(program) => Some(Self(CheckSpec::Program(program))),
                Work::Opinion(role) => Some(Self(CheckSpec::Opinion(role))),
                Work::Name(name) => Some(Self(CheckSpec::Native(name))),
                Work::Native(_) | Work::Worker(_) => None,
            },
        })
    }
}

/// The value of `run` or of an entry in `checks`, in any of its forms.
enum Work {
    /// `program: [NAME, ARGUMENT..]`, with the program's other settings.
    Program(Program),
    /// `worker: {..}`.
    Worker(WorkerRun),
    /// `native: NAME`.
    Native(String),
    /// `opinion: ROLE`.
    Opinion(String),
    /// A bare name.
    Name(String),
}

/// A visitor that accepts only the forms of [`Work`] that are valid for one key.
///
/// It reads directly from the file. Going through an intermediate tree would lose an error's key path, and with it the
/// line number and the suggested key.
struct WorkForms<T> {
    /// A description of the accepted forms, for error messages.
    expected: &'static str,
    take: fn(Work) -> Option<T>,
}

impl<T> WorkForms<T> {
    fn taken<E: de::Error>(self, work: Option<Work>) -> Result<T, E> {
        let taken = work.and_then(self.take);
        taken.ok_or_else(|| E::custom(format!("expected {}", self.expected)))
    }
}

impl<'de, T> Visitor<'de> for WorkForms<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<T, E> {
        self.taken(Some(Work::Name(name.to_owned())))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        let keys = WorkKeys::deserialize(MapAccessDeserializer::new(map))?;
        match keys.work() {
            Ok(work) => self.taken(work),
            Err(flaw) => Err(de::Error::custom(flaw)),
        }
    }
}

/// The keys of all forms. Most of them belong to a [`Program`].
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WorkKeys {
    program: Option<Vec<String>>,
    worker: Option<WorkerRun>,
    native: Option<String>,
    opinion: Option<String>,
    #[serde(default)]
    env: Vec<String>,
    seconds_max: Option<u32>,
    silence_seconds_max: Option<u32>,
    #[serde(default)]
    speaks: Speech,
    #[serde(default)]
    secrets: BTreeMap<String, SecretRef>,
    #[serde(default)]
    may: Permits,
}

impl WorkKeys {
    /// Returns the form that the keys describe, or `None` unless they describe exactly one.
    fn work(self) -> Result<Option<Work>, String> {
        let names_program = self.program.is_some();
        let usual = Program::new(Vec::new());
        let program = Program {
            argv: self.program.unwrap_or_default(),
            env: self.env,
            seconds_max: self.seconds_max.unwrap_or(usual.seconds_max),
            silence_seconds_max: self.silence_seconds_max,
            speaks: self.speaks,
            secrets: self.secrets,
            may: self.may,
        };
        if let Some(worker) = self.worker {
            if !(1..=Program::SECONDS_MAX).contains(&worker.seconds_max) {
                return Err(format!(
                    "invalid `seconds_max`: expected 1 to {}",
                    Program::SECONDS_MAX
                ));
            }
            let is_alone = program == usual && self.native.is_none() && self.opinion.is_none();
            return Ok(is_alone.then_some(Work::Worker(worker)));
        }
        Ok(match (self.native, self.opinion) {
            (None, None) if names_program && program.argv.first().is_none_or(String::is_empty) => {
                return Err("invalid program: expected at least a program name".to_owned());
            }
            (None, None) if names_program => Some(Work::Program(program)),
            // The other keys are settings of a program, and no program is given.
            (Some(name), None) if program == usual => Some(Work::Native(name)),
            (None, Some(role)) if program == usual => Some(Work::Opinion(role)),
            _ => None,
        })
    }
}
