//! The command-line arguments of `anthill knowledge`.

use std::path::PathBuf;

use anthill_contracts::id::{ModelName, ScopePath, SignalId, TenantId};
use anthill_contracts::job::spec::Quality;
use anthill_contracts::knowledge::external::ReceiptToken;
use anthill_contracts::knowledge::signal::{Polarity, SignalState, Visibility};
use anthill_contracts::text_file::strip_bom;
use clap::{Args, Subcommand, ValueEnum};

use crate::commands::key::EvidenceFlag;

/// The subcommands of `anthill knowledge`.
#[derive(Debug, Subcommand)]
pub enum KnowledgeCommand {
    /// Get lessons and a receipt for a task of your own agent
    Recall(RecallArguments),
    /// Report how the task of a receipt went
    Outcome(OutcomeArguments),
    /// Propose a lesson from the task of a receipt; it starts on probation
    Propose {
        /// The receipt that `recall` printed
        receipt: ReceiptToken,
        /// The lesson.
        #[command(flatten)]
        says: LessonArguments,
        /// ID of a lesson from the same recall that this one corrects; it is no longer shown
        #[arg(long, value_name = "ID")]
        supersedes: Option<SignalId>,
    },
    /// List signals, strongest evidence first
    List(SignalListArguments),
    /// Show a signal's history: its origin, where it was shown, and its effect
    Show {
        /// Signal ID or ID prefix
        signal: String,
        /// Include only signals visible to this tenant [default: all that you can access]
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
    },
    /// Show which signals a run would be given now, and why the others are excluded
    Query(QueryArguments),
    /// Add a signal; it starts on probation like any other
    Contribute(ContributeArguments),
    /// Revoke signals and everything derived from them, and report what they affected
    Revoke(RevokeArguments),
    /// Show a lesson to the tenant's runs regardless of its evidence
    Pin(PinArguments),
    /// Unpin a lesson, so that its evidence again decides whether it is shown
    Unpin(PinArguments),
    /// Start jobs that merge near-duplicate lessons; requires a daemon with `knowledge.reflection`
    Consolidate {
        /// Tenant whose lessons to consolidate [default: your API key's tenant, otherwise `default`]
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
    },
    /// Export the proven and pinned lessons of a scope as an Agent Skill
    Skill {
        /// Kind of task, such as `billing`
        scope: ScopePath,
        /// Directory in which to write `NAME/SKILL.md`
        #[arg(long, value_name = "DIR", default_value = ".agents/skills")]
        out: PathBuf,
        /// Tenant whose lessons to export [default: your API key's tenant, otherwise `default`]
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
    },
    /// Print statistics on the signals and their measured benefit
    Stats {
        /// Print only the gain of this kind of task, in total and over time
        #[arg(long, value_name = "KIND")]
        kind: Option<ScopePath>,
        /// Include only signals visible to this tenant [default: all that you can access]
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
    },
    /// Export all shareable knowledge to a file
    ///
    /// If the file's name ends in `.toml`, the lessons are written as text, which you can edit and import.
    /// Otherwise the export is binary, and includes their evidence. The task texts that lessons are matched
    /// against are included only for the role `operator` or higher.
    Export {
        /// Output file, or `-` for stdout
        file: PathBuf,
        /// Export only what is missing from this earlier export
        #[arg(long, value_name = "FILE")]
        since: Option<PathBuf>,
        /// Tenant whose nodes the export is for; other tenants' public signals are included [default: your API key's
        /// tenant, otherwise `default`]
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
    },
    /// Import an export, or the lessons in a `.toml` file
    Import {
        /// Input file, or `-` for stdin
        file: PathBuf,
    },
}

/// The arguments of `anthill knowledge recall`.
#[derive(Debug, Args)]
pub struct RecallArguments {
    /// The task, in words
    pub task: String,
    /// Category of tasks that share lessons, such as `billing` [default: general]
    #[arg(long, value_name = "SCOPE")]
    pub kind: Option<ScopePath>,
    /// Attribute of the task, such as `python` or `customer=acme`; can be repeated
    #[arg(long = "tag", value_name = "TAG")]
    pub tags: Vec<String>,
    /// Maximum total tokens of the lessons
    #[arg(long, value_name = "N")]
    pub tokens_max: Option<u32>,
    /// Name of a prompt, strategy or model to choose from; can be repeated, and the first is the default
    #[arg(long = "option", value_name = "NAME")]
    pub options: Vec<String>,
    /// Your ID for this attempt; repeating it returns the same receipt
    #[arg(long, value_name = "ID")]
    pub episode: Option<String>,
    /// Tenant to act as [default: your API key's tenant, otherwise `default`]
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<TenantId>,
}

/// The arguments of `anthill knowledge outcome`.
#[derive(Debug, Args)]
pub struct OutcomeArguments {
    /// The receipt that `recall` printed
    pub receipt: ReceiptToken,
    /// From 0 (failure) to 1 (success)
    #[arg(value_parser = parse_finite, allow_negative_numbers = true)]
    pub score: f64,
    /// Cost of the task in US dollars
    #[arg(long, value_name = "USD", value_parser = parse_finite)]
    pub cost: Option<f64>,
    /// The answer or approach, for reflection
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub tried: Option<String>,
    /// The reason for a failure, for reflection
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub why: Option<String>,
    /// Report as a checker of this class [default: your API key's class; without a key, a self-report]
    #[arg(long, value_name = "CLASS")]
    pub evidence: Option<EvidenceFlag>,
    /// Credit only these recalled lessons, separated by commas; without a value, none [default: all]
    #[arg(long, value_name = "IDS", value_delimiter = ',', num_args = 0..=1)]
    pub used: Option<Vec<SignalId>>,
    /// Advice for similar tasks, which becomes a lesson; requires the class `human`
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub comment: Option<String>,
    /// The right answer, which becomes a lesson for similar tasks; requires the class `human`
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub answer: Option<String>,
}

/// The arguments of `anthill knowledge pin` and `unpin`.
#[derive(Debug, Args)]
pub struct PinArguments {
    /// Signal ID or ID prefix
    pub signal: String,
    /// Tenant to act as [default: your API key's tenant, otherwise `default`]
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<TenantId>,
}

/// Parses a finite number, since JSON cannot represent any other.
fn parse_finite(text: &str) -> Result<f64, &'static str> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
    number.ok_or("expected a number such as 0.5")
}

/// The arguments of `anthill knowledge list`.
#[derive(Debug, Args)]
pub struct SignalListArguments {
    /// List only signals in this state
    #[arg(long, value_name = "STATE")]
    pub state: Option<SignalStateFilter>,
    /// List only signals in this scope and its subscopes
    #[arg(long, value_name = "SCOPE")]
    pub scope: Option<ScopePath>,
    /// Include only signals visible to this tenant [default: all that you can access]
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<TenantId>,
    /// Maximum number of signals to list
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub limit: u32,
}

/// The arguments of `anthill knowledge query`.
#[derive(Debug, Args)]
pub struct QueryArguments {
    /// Kind of task, such as `read/markdown`
    #[arg(value_name = "SCOPE")]
    pub scope: ScopePath,
    /// Description of the task; without a daemon it is matched by keywords only
    #[arg(long, value_name = "TEXT")]
    pub text: Option<String>,
    /// Attribute of the task, such as `document_kind=html`; can be repeated
    #[arg(long = "state", value_name = "KEY=VALUE")]
    pub state: Vec<KeyValueFlag>,
    /// Model that would run the task; evidence from other models has less weight
    #[arg(long, value_name = "PROVIDER/NAME", default_value_t)]
    pub model: ModelName,
    /// Minimum success rate; the cheapest model that reaches it is chosen
    #[arg(long, value_name = "SHARE", default_value = "0.8")]
    pub quality_min: QualityFlag,
    /// Include only signals visible to this tenant [default: all that you can access]
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<TenantId>,
    /// Run number; a different number gives a different random sample
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub run: u64,
}

/// The arguments of `anthill knowledge contribute`.
#[derive(Debug, Args)]
pub struct ContributeArguments {
    /// Kind of task, such as `read/markdown`
    #[arg(value_name = "SCOPE")]
    pub scope: ScopePath,
    /// The signal's text and polarity.
    #[command(flatten)]
    pub says: LessonArguments,
    /// Parse the text as the JSON arguments of this kind of action, such as `guard`
    #[arg(long, value_name = "NAME")]
    pub schema: Option<String>,
    /// Attribute that the task must have, such as `model_family=llama`; can be repeated
    #[arg(long = "require", value_name = "KEY=VALUE")]
    pub require: Vec<KeyValueFlag>,
    /// How widely to share the signal: `private`, `tenant`, `group:NUMBER` or `public`
    #[arg(long, value_name = "REACH", default_value = "tenant")]
    pub share: VisibilityFlag,
    /// Source label, which can be used to revoke the signal
    #[arg(long, value_name = "NAME", default_value = "person")]
    pub source: String,
    /// Tenant that owns the signal [default: your API key's tenant, otherwise `default`]
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<TenantId>,
}

/// A lesson's text, as either advice or a warning.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct LessonArguments {
    /// Advice on what to do
    #[arg(long = "do", value_name = "TEXT")]
    pub advice: Option<String>,
    /// Warning about what to avoid
    #[arg(long, value_name = "TEXT")]
    pub avoid: Option<String>,
}

impl LessonArguments {
    /// Returns the polarity and the text.
    pub(super) fn into_lesson(self) -> (Polarity, String) {
        let (polarity, text) = match self.advice {
            Some(text) => (Polarity::Do, text),
            None => (Polarity::Avoid, self.avoid.unwrap_or_default()),
        };
        // With `$(cat FILE)`, the text may start with the file's byte order mark.
        (polarity, strip_bom(&text).to_owned())
    }
}

/// The arguments of `anthill knowledge revoke`.
#[derive(Debug, Args)]
pub struct RevokeArguments {
    /// The signals to revoke.
    #[command(flatten)]
    pub what: RevokeTargetFlags,
    /// Also erase the content; this cannot be undone
    #[arg(long)]
    pub erase: bool,
    /// Tenant to act as [default: your API key's tenant, otherwise `default`]
    #[arg(long = "as", value_name = "NAME")]
    pub tenant: Option<TenantId>,
}

/// The signals to revoke. Exactly one field is set.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct RevokeTargetFlags {
    /// Revoke one signal, by ID or ID prefix
    #[arg(long, value_name = "SIGNAL")]
    pub signal: Option<String>,
    /// Revoke all signals from this source
    #[arg(long, value_name = "NAME")]
    pub source: Option<String>,
    /// Revoke all past and future signals from this node, by name or ID prefix
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Revoke all signals of this tenant
    #[arg(long = "tenant", value_name = "NAME")]
    pub everything_of: Option<TenantId>,
}

/// A `KEY=VALUE` argument.
#[derive(Debug, Clone)]
pub struct KeyValueFlag {
    pub key: String,
    pub value: String,
}

impl std::str::FromStr for KeyValueFlag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
        Ok(Self {
            key: key.to_owned(),
            value: value.to_owned(),
        })
    }
}

/// A signal state, as a command-line value.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum SignalStateFilter {
    /// New, and waiting for the outcomes of runs that use it
    Probation,
    /// Runs that used it did better
    Active,
    /// Revoked, or runs that used it did worse
    Quarantined,
    /// A correction superseded it, or its evidence has decayed
    Retired,
}

impl From<SignalStateFilter> for SignalState {
    fn from(filter: SignalStateFilter) -> Self {
        match filter {
            SignalStateFilter::Probation => Self::Probation,
            SignalStateFilter::Active => Self::Active,
            SignalStateFilter::Quarantined => Self::Quarantined,
            SignalStateFilter::Retired => Self::Retired,
        }
    }
}

/// A signal's visibility: `private`, `tenant`, `group:NUMBER` or `public`.
#[derive(Debug, Clone, Copy)]
pub struct VisibilityFlag(Visibility);

impl std::str::FromStr for VisibilityFlag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let share = match text.split_once(':') {
            None if text == "private" => Visibility::Private,
            None if text == "tenant" => Visibility::Tenant,
            None if text == "public" => Visibility::Public,
            Some(("group", number)) => {
                Visibility::Group(number.parse().map_err(|_| "expected a group number")?)
            }
            _ => return Err("expected private, tenant, group:NUMBER or public".to_owned()),
        };
        Ok(Self(share))
    }
}

impl From<VisibilityFlag> for Visibility {
    fn from(flag: VisibilityFlag) -> Self {
        flag.0
    }
}

/// A success rate from 0 to 1.
#[derive(Debug, Clone, Copy)]
pub struct QualityFlag(pub Quality);

impl std::str::FromStr for QualityFlag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let share = text.parse().ok().and_then(Quality::from_share);
        share
            .map(Self)
            .ok_or_else(|| "expected a number from 0 to 1".to_owned())
    }
}
