//! Deserialization of `run` and `checks`, each of which names a program, an SDK worker, native code or a critic.

use std::collections::BTreeMap;
use std::fmt;

use anthill_contracts::job::bundle::{CheckSpec, RoleRunner, WorkerRun};
use anthill_contracts::job::coding_agent::KNOWN_AGENTS;
use anthill_contracts::ports::program::{ENDPOINT_HOST, Network, Permits, Program, ProgramIoFormat};
use anthill_contracts::secret::SecretRef;
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// The program, worker or native role that does the work.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema)]
#[schemars(with = "RunForm")]
#[schemars(rename = "RunText")]
pub struct RunSetting {
    pub runner: RoleRunner,
    /// Whether the program speaks the Agent Client Protocol.
    pub is_coding_agent: bool,
}

/// The program, worker or native role that does the work.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum RunForm {
    /// A program in the bundle or installed on the machine.
    Program(Program),
    /// A coding agent that speaks the Agent Client Protocol.
    Agent {
        /// `claude`, `codex`, or the command that starts any other agent.
        agent: AgentCommand,
        /// Environment variables passed through from the runtime.
        env: Option<Vec<String>>,
        /// Environment variables that contain secrets, each with the source of its value.
        secrets: Option<BTreeMap<String, SecretRef>>,
        /// Maximum run time in seconds, without the time that model calls take. Default: 3600.
        seconds_max: Option<u32>,
        /// Permissions and resource limits.
        may: Option<Permits>,
    },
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

/// A coding agent.
#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected `claude`, `codex` or a command such as `[gemini, --acp]`"
)]
enum AgentCommand {
    /// Its name.
    Name(String),
    /// Its program and arguments.
    Command(Vec<String>),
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
#[schemars(rename = "CheckText")]
pub struct CheckSetting(pub CheckSpec);

impl<'de> Deserialize<'de> for RunSetting {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RunnerVisitor {
            expected: "`program: [NAME, ARGUMENT..]`, `agent: NAME`, `worker: {}` or `native: NAME`",
            convert: |work| {
                let is_coding_agent = matches!(work, RunnerForm::Agent(_));
                let runner = match work {
                    RunnerForm::Program(program) | RunnerForm::Agent(program) => RoleRunner::Program(program),
                    RunnerForm::Native(name) => RoleRunner::Native(name),
                    RunnerForm::Worker(worker) => RoleRunner::Worker(worker),
                    RunnerForm::Opinion(_) | RunnerForm::Name(_) => return None,
                };
                Some(Self {
                    runner,
                    is_coding_agent,
                })
            },
        })
    }
}

impl<'de> Deserialize<'de> for CheckSetting {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RunnerVisitor {
            expected: "the name of a check, `opinion: ROLE` or `program: [NAME, ARGUMENT..]`",
            convert: |work| match work {
                RunnerForm::Program(program) => Some(Self(CheckSpec::Program(program))),
                RunnerForm::Opinion(role) => Some(Self(CheckSpec::Opinion(role))),
                RunnerForm::Name(name) => Some(Self(CheckSpec::Native(name))),
                RunnerForm::Agent(_) | RunnerForm::Native(_) | RunnerForm::Worker(_) => None,
            },
        })
    }
}

/// The value of `run` or of an entry in `checks`, in any of its forms.
enum RunnerForm {
    /// `program: [NAME, ARGUMENT..]`, with the program's other settings.
    Program(Program),
    /// `agent: NAME`, with the same settings.
    Agent(Program),
    Worker(WorkerRun),
    /// `native: NAME`.
    Native(String),
    /// `opinion: ROLE`.
    Opinion(String),
    /// A bare name.
    Name(String),
}

/// A visitor that accepts only the forms of [`RunnerForm`] that are valid for one key.
///
/// It deserializes directly from the file, because an intermediate value tree would lose an error's key path,
/// and with it the line number and the suggested spelling.
struct RunnerVisitor<T> {
    /// A description of the accepted forms, for error messages.
    expected: &'static str,
    convert: fn(RunnerForm) -> Option<T>,
}

impl<T> RunnerVisitor<T> {
    fn accept<E: de::Error>(self, form: Option<RunnerForm>) -> Result<T, E> {
        let taken = form.and_then(self.convert);
        taken.ok_or_else(|| E::custom(format!("expected {}", self.expected)))
    }
}

impl<'de, T> Visitor<'de> for RunnerVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<T, E> {
        self.accept(Some(RunnerForm::Name(name.to_owned())))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        let keys = WorkKeys::deserialize(MapAccessDeserializer::new(map))?;
        match keys.into_form() {
            Ok(work) => self.accept(work),
            Err(error) => Err(de::Error::custom(error)),
        }
    }
}

/// The keys of all forms. Most of them belong to a [`Program`].
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WorkKeys {
    program: Option<Vec<String>>,
    agent: Option<AgentCommand>,
    worker: Option<WorkerRun>,
    native: Option<String>,
    opinion: Option<String>,
    #[serde(default)]
    env: Vec<String>,
    seconds_max: Option<u32>,
    silence_seconds_max: Option<u32>,
    #[serde(default)]
    speaks: ProgramIoFormat,
    #[serde(default)]
    secrets: BTreeMap<String, SecretRef>,
    #[serde(default)]
    may: Permits,
}

impl AgentCommand {
    /// Returns the agent's program, with the other `settings` of `run`.
    fn into_program(self, settings: Program, seconds_max: Option<u32>) -> Result<Program, String> {
        let argv = match self {
            Self::Command(argv) if argv.first().is_some_and(|name| !name.is_empty()) => argv,
            Self::Command(_) => return Err("invalid agent: expected at least a program name".to_owned()),
            Self::Name(name) => {
                let known = KNOWN_AGENTS.iter().find(|agent| agent.name == name).ok_or_else(|| {
                    format!("unknown agent `{name}`: expected `claude`, `codex`, or another agent's command as a list")
                })?;
                vec![known.program.to_owned()]
            }
        };
        if settings.speaks != ProgramIoFormat::default() {
            return Err("`speaks` does not apply to an agent".to_owned());
        }
        let mut hosts = match settings.may.network {
            Network::All(true) => {
                return Err("invalid `network` for an agent: expected a list of hosts, such as `[registry.npmjs.org]`".to_owned());
            }
            Network::All(false) => Vec::new(),
            Network::Hosts(hosts) => hosts,
        };
        hosts.retain(|host| host != ENDPOINT_HOST);
        hosts.push(ENDPOINT_HOST.to_owned());
        Ok(Program {
            argv,
            seconds_max: seconds_max.unwrap_or(WorkerRun::default().seconds_max),
            speaks: ProgramIoFormat::Text,
            may: Permits {
                network: Network::Hosts(hosts),
                ..settings.may
            },
            ..settings
        })
    }
}

impl WorkKeys {
    /// Returns the form that the keys describe, or `None` unless they describe exactly one.
    fn into_form(self) -> Result<Option<RunnerForm>, String> {
        let names_program = self.program.is_some();
        let default = Program::new(Vec::new());
        let program = Program {
            argv: self.program.unwrap_or_default(),
            env: self.env,
            seconds_max: self.seconds_max.unwrap_or(default.seconds_max),
            silence_seconds_max: self.silence_seconds_max,
            speaks: self.speaks,
            secrets: self.secrets,
            may: self.may,
        };
        if let Some(agent) = self.agent {
            let has_other = names_program || self.worker.is_some() || self.native.or(self.opinion).is_some();
            let program = agent.into_program(program, self.seconds_max)?;
            return Ok((!has_other).then_some(RunnerForm::Agent(program)));
        }
        if let Some(worker) = self.worker {
            if !(1..=Program::SECONDS_MAX).contains(&worker.seconds_max) {
                return Err(format!(
                    "invalid `seconds_max`: expected 1 to {}",
                    Program::SECONDS_MAX
                ));
            }
            let is_alone = program == default && self.native.is_none() && self.opinion.is_none();
            return Ok(is_alone.then_some(RunnerForm::Worker(worker)));
        }
        Ok(match (self.native, self.opinion) {
            (None, None) if names_program && program.argv.first().is_none_or(String::is_empty) => {
                return Err("invalid program: expected at least a program name".to_owned());
            }
            (None, None) if names_program => Some(RunnerForm::Program(program)),
            // Without a program, the program settings must all be unset.
            (Some(name), None) if program == default => Some(RunnerForm::Native(name)),
            (None, Some(role)) if program == default => Some(RunnerForm::Opinion(role)),
            _ => None,
        })
    }
}
