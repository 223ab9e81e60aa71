//! Command-line definitions and dispatch.
//!
//! Each command is implemented in a file under `commands/`. Doc comments on these types are the `--help` text.

mod approval;
mod artifact;
mod audit;
mod backup;
mod bench;
mod bundle;
mod calls;
mod chat;
mod command_line;
mod completions;
mod console;
mod demo;
mod doctor;
mod effect;
mod erase;
mod eval;
mod explain;
mod gc;
mod groups;
mod hold;
mod init;
mod job;
mod key;
mod knowledge;
mod mcp;
mod mcp_login;
mod migrate;
mod node;
mod plan;
mod policy;
mod prefix;
mod prices;
mod reload;
mod role;
mod rollout;
mod rows;
mod run;
mod schema;
mod serve;
mod switches;
mod tenant;
mod tool;
mod top;
mod transcript;
mod tree;
mod verdict;
mod why;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ModelName, TenantId};
use anthill_contracts::job::posted_versions::JournalCursor;
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::ports::store::JobStatus;
use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use indicatif::MultiProgress;

use crate::config::{self, Config, LogFormat, Overrides};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::invocation::{self, CliInvocation};
use crate::job_file::{BudgetFlag, RowFlags};
use crate::{generated_files, logging};

pub use approval::ApprovalCommand;
pub use audit::CallsArguments;
pub use backup::{BackupArguments, RestoreArguments};
pub use command_line::{CommandLine, parse};
pub use effect::EffectCommand;
pub use erase::EraseArguments;
pub use hold::HoldCommand;
pub use init::Template;
pub use key::KeyCommand;
pub use knowledge::KnowledgeCommand;
pub use migrate::MigrateArguments;
pub use node::NodeCommand;
pub use policy::PolicyCommand;
pub use prices::PricesCommand;
pub use tenant::TenantCommand;
pub use verdict::{VerdictArguments, VerdictRating};

/// A runtime for supervised teams of language-model agents.
///
/// `anthill run job.toml` runs one job and stores its journal in the data directory. `anthill serve` starts a daemon
/// that runs jobs for many clients; while it is running, other commands send their work to it.
#[derive(Debug, Parser)]
#[command(
    name = "anthill",
    version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("ANTHILL_COMMIT"), ")"),
    max_term_width = 100,
    disable_help_subcommand = false
)]
pub struct CliArguments {
    /// Global options.
    #[command(flatten)]
    pub common: GlobalOptions,
    /// The command.
    #[command(subcommand)]
    pub command: CliCommand,
}

/// Options that apply to every command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalOptions {
    /// Data directory [default: .anthill]
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "ANTHILL_DATA_DIR",
        hide_env_values = true
    )]
    pub data_dir: Option<PathBuf>,
    /// Configuration file; `anthill schema config` lists every key
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "ANTHILL_CONFIG",
        hide_env_values = true
    )]
    pub config: Option<PathBuf>,
    /// Policy file with rules for tool calls; overrides `policy.file` in the configuration
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "ANTHILL_POLICY",
        hide_env_values = true
    )]
    pub policy: Option<PathBuf>,
    /// Daemon to connect to: `http://HOST:PORT` or a socket path [default: the data directory's daemon]
    #[arg(
        long,
        global = true,
        value_name = "ADDR",
        num_args = 0..=1,
        default_missing_value = "",
        env = "ANTHILL_SERVER",
        hide_env_values = true
    )]
    pub server: Option<String>,
    /// Log level or filter for stderr, such as `warn,anthill_store=debug` [default: off; warn for `serve`]
    #[arg(
        long,
        global = true,
        value_name = "FILTER",
        env = "ANTHILL_LOG",
        hide_env_values = true
    )]
    pub log: Option<String>,
    /// Log format
    #[arg(long, global = true, value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
    /// Print JSON: one document, or one object per line for streaming output
    #[arg(long, global = true)]
    pub json: bool,
    /// Do not show progress
    #[arg(long, short, global = true)]
    pub quiet: bool,
    /// The program name as typed. Not a command-line option.
    #[arg(skip)]
    pub program: OsString,
    /// Whether `--server` was given on the command line, rather than through the environment. Not itself an
    /// option.
    #[arg(skip)]
    pub asks_server: bool,
    /// The policy file, if `--policy` was given on the command line rather than through the environment. Not
    /// itself an option.
    #[arg(skip)]
    pub typed_policy: Option<PathBuf>,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum CliCommand {
    /// Run a job to completion
    Run(RunArguments),
    /// Talk to an agent, in a conversation that you can continue later
    ///
    /// Each line is a message. Ctrl-C stops a turn, and Ctrl-D leaves.
    Chat(chat::ChatArguments),
    /// Show a job's plan and estimated cost without running it
    Plan(PlanArguments),
    /// Create a small project that runs without an API key
    Init {
        /// Directory to create; by default it is named after the template
        #[arg(value_name = "DIR", default_value = "todo", hide_default_value = true, default_value_ifs = init::default_directories())]
        dir: PathBuf,
        /// Kind of project
        #[arg(long, short, value_name = "NAME", default_value = "todo")]
        template: Template,
    },
    /// Start a daemon that runs jobs for many clients
    ///
    /// Prints its addresses when it is ready. The first signal starts a graceful shutdown: work in flight has until
    /// `serve.drain` to finish, and the rest resumes at the next start. A second signal exits immediately. SIGHUP has
    /// the same effect as `anthill reload`.
    ///
    /// The first start creates an admin API key and prints the path of its file. To supply your own, set
    /// `ANTHILL_ADMIN_KEY_FILE` to a file that contains a key printed by `anthill key create`; the file must not be
    /// readable by other users.
    ///
    /// With `--store`, the daemon is a node of a cluster: all daemons on that PostgreSQL database share their jobs,
    /// keys, budgets and knowledge.
    Serve(ServeArguments),
    /// Reload the daemon's configuration without a restart
    ///
    /// Prints which keys were applied and which require a restart. An invalid configuration changes nothing.
    Reload,
    /// Inspect, resume and cancel jobs
    #[command(subcommand)]
    Job(JobCommand),
    /// Review, approve and deny tool calls
    #[command(subcommand)]
    Approval(ApprovalCommand),
    /// Inspect the writes of jobs, and resolve those in doubt
    #[command(subcommand)]
    Effect(EffectCommand),
    /// Check, test and explain the rules for tool calls
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Pause, degrade and resume work.
    #[command(flatten)]
    Hold(HoldCommand),
    /// Check, inspect and deploy bundles of roles
    #[command(subcommand)]
    Bundle(BundleCommand),
    /// Test a single role of a bundle
    #[command(subcommand)]
    Role(RoleCommand),
    /// Test a single tool of a bundle
    #[command(subcommand)]
    Tool(tool::ToolCommand),
    /// Run, record and compare a bundle's evals, with fault injection
    #[command(subcommand)]
    Eval(EvalCommand),
    /// Inspect the artifacts that jobs produced
    #[command(subcommand)]
    Artifact(ArtifactCommand),
    /// Recall lessons, report outcomes, and inspect and curate learned signals
    #[command(subcommand)]
    Knowledge(KnowledgeCommand),
    /// Run an MCP server on standard input and output, or log in to a remote one
    ///
    /// Its tools recall lessons, report outcomes, propose lessons, and submit and read jobs. It uses the daemon of the
    /// data directory or of `--server`, and otherwise runs one in its own process.
    Mcp {
        /// A subcommand that logs in or out instead of running the server.
        #[command(subcommand)]
        command: Option<mcp_login::LoginCommand>,
        /// Tenant to act as [default: your API key's tenant, otherwise `default`]
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
    },
    /// Import and inspect model prices
    #[command(subcommand)]
    Prices(PricesCommand),
    /// Create, list and revoke API keys
    #[command(subcommand)]
    Key(KeyCommand),
    /// Open the web console in a browser, signed in
    ///
    /// Prints a link that signs in once within five minutes, and opens it with `$BROWSER` or the desktop's browser. If
    /// no daemon is running on the data directory, runs one until Ctrl-C.
    Console {
        /// Only print the link
        #[arg(long)]
        no_open: bool,
    },
    /// Show a live dashboard of the daemon: open problems, blocked jobs and costs
    ///
    /// Refreshes every second. Press `?` for the keyboard shortcuts. Without an interactive terminal, or with `--once`
    /// or `--json`, prints one snapshot and exits.
    Top {
        /// Print one snapshot and exit
        #[arg(long)]
        once: bool,
    },
    /// Inspect the daemon's tenants and their spending
    #[command(subcommand)]
    Tenant(TenantCommand),
    /// Manage the nodes of a fleet or a cluster
    #[command(subcommand)]
    Node(NodeCommand),
    /// Show the audit log and tool calls, and verify the journal
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Remove finished jobs and uploads that are past their retention period
    ///
    /// `serve.keep` in the configuration sets the retention periods, and a daemon collects garbage automatically every
    /// few hours. If a tenant uses too much disk space, its oldest jobs are removed early. The spending of removed jobs
    /// still counts against budgets. Bundle files that no program has used since the last collection are removed too,
    /// and restored when a job needs them.
    Gc {
        /// Show what would be removed without removing it
        #[arg(long)]
        dry_run: bool,
    },
    /// Erase a job, a conversation, an upload, an end user or a tenant
    ///
    /// All copies of the data, and the lessons derived from it, are erased too. Without `--yes`, this is a
    /// dry run. Open jobs are cancelled. Spending records are kept, and the audit log records the erasure.
    Erase(EraseArguments),
    /// Write the local data directory to one verified file
    ///
    /// The backup is consistent while a daemon or a job is running. It contains keys and all documents, so only its
    /// owner can read it. The configuration is not included.
    Backup(BackupArguments),
    /// Restore the local data directory from a backup
    ///
    /// Verifies the backup, and shows what it rolls back. Stop the daemon first. A restore reactivates API
    /// keys that were revoked since the backup, and forgets the jobs, spending, writes and erasures since
    /// then.
    Restore(RestoreArguments),
    /// Move the local data directory into the database of a new cluster
    ///
    /// Stop the daemon first. The copy is verified, and nothing is deleted from the directory. If the command is
    /// interrupted, run it again.
    Migrate(MigrateArguments),
    /// Check this machine for problems, or a daemon with `--server`
    ///
    /// `anthill doctor --server` checks the data directory's daemon. Exit code 7 means that a problem prevents the
    /// daemon from working.
    Doctor(DoctorArguments),
    /// Explain an error code, reason code, alert or topic
    Explain {
        /// Code or topic, such as `AH0105`, `critic_rejected`, `AnthillDown`, `protocol` or `score`; omit it to list
        /// the codes
        code: Option<String>,
    },
    /// Print the JSON Schema of a file format
    Schema {
        /// File format
        file: SchemaFile,
    },
    /// Benchmark the runtime's overhead against baselines such as raw disk writes
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Generate shell completions
    Completions {
        /// Shell to generate completions for
        shell: Shell,
    },
}

/// The subcommands of `anthill bench`.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure one job that fans out to many no-op tasks
    ///
    /// Each result is durable before the job continues. Two baselines write the same bytes to a plain file: one syncs
    /// after each frame, the other after each round of workers.
    Fanout(BenchArguments),
    /// Measure many jobs of one no-op task each
    Lifecycle(BenchArguments),
    /// Measure a job whose tasks are small programs, against starting the same program directly
    Programs(BenchArguments),
    /// Measure single-agent jobs with many sequential steps
    ///
    /// Each step is durable before the next starts. The baseline is the same number of writers appending the same
    /// frames and bodies to one plain file.
    Chain {
        /// Number of recorded steps per job
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=900))]
        steps: u32,
        /// Number of measured repetitions, after one warm-up
        #[arg(long, value_name = "TIMES", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
        repetitions: u32,
        /// Number of concurrent jobs
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=64))]
        parallel: u32,
        /// Where to create the temporary data directory [default: current directory]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Measure agents that call a model over HTTP and use tools
    ///
    /// Every step is durable. The baseline is a bare client that sends the same requests.
    Agents {
        /// Number of concurrent agents
        #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1000))]
        agents: u32,
        /// Number of measured repetitions, after one warm-up
        #[arg(long, value_name = "TIMES", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
        repetitions: u32,
        /// Where to create the temporary data directory [default: current directory]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Measure small jobs and knowledge reads on a daemon that has learned many signals
    ///
    /// Jobs run one at a time over HTTP, with knowledge, a tenant budget and a sandboxed tool of their bundle. The
    /// baseline is a second daemon without signals.
    Daemon(DaemonBenchArguments),
    /// Measure the latency and throughput of recalls, and the throughput of outcomes, over HTTP
    ///
    /// The baseline is a second daemon without signals.
    #[command(
        mut_arg("n", |n| n.default_value("10000").help("Number of recalls per repetition")),
        mut_arg("signals", |signals| signals.help("Number of signals to contribute first")),
        mut_arg("same_scope", |same| same.help("Put all signals and recalls in one scope, instead of 200"))
    )]
    Recall {
        /// The options shared by daemon benchmarks.
        #[command(flatten)]
        daemon: DaemonBenchArguments,
        /// Recalls per second while their latency is measured
        #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        rate: u32,
    },
    /// Measure a daemon's CPU time for a call to a running MCP server, against a call of a built-in tool
    #[command(mut_arg("signals", |signals| signals.hide(true)), mut_arg("same_scope", |same| same.hide(true)))]
    Mcp(DaemonBenchArguments),
    /// Measure a daemon's time to open a workspace and to run a command in it, against `cp -R`
    #[command(mut_arg("signals", |signals| signals.hide(true)), mut_arg("same_scope", |same| same.hide(true)))]
    #[command(mut_arg("n", |n| n.default_value("10000").help("Files in the workspace")))]
    Workspace(DaemonBenchArguments),
    /// Measure a daemon over HTTP against an in-process node: jobs, watchers and startup time
    Serve(ServeBenchArguments),
    /// Measure a daemon's cost of writes, of 100 policy rules, and of tasks that wait for approval
    Effects(EffectsBenchArguments),
    /// Measure the CPU overhead of metrics and traces
    Watched {
        /// The size of one job, and the common benchmark options.
        #[command(flatten)]
        common: BenchArguments,
        /// Number of concurrent agents, one per job
        #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1000))]
        agents: u32,
    },
    /// Measure how fast gossip spreads run outcomes through a fleet
    ///
    /// Runs with and without message loss. The baseline sends the same bytes over plain connections.
    Gossip {
        /// Number of nodes, all in this process; with more than 8, they keep their knowledge in memory
        #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(2..=64))]
        nodes: u32,
        /// Number of runs, both with and without message loss
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
        n: u32,
        /// Where to create the temporary data directories [default: current directory]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Run experiments on how well a fleet learns (requires `anthill-lab`, installed separately)
    Knowledge(KnowledgeBenchArguments),
    /// Measure the memory use of idle agents
    Idle {
        /// Number of idle agents; can be repeated [default: 10000 and 100000]
        #[arg(long = "agents", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
        agents: Vec<u32>,
        /// Measure in this process and print one number (used by the benchmark's child processes)
        #[arg(long, hide = true)]
        here: bool,
        /// Where to create the temporary data directory [default: current directory]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

/// The size and number of repetitions of a benchmark.
#[derive(Debug, Args)]
pub struct BenchArguments {
    /// Number of tasks or jobs per repetition
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub n: u32,
    /// Number of measured repetitions, after one warm-up
    #[arg(long, value_name = "TIMES", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub repetitions: u32,
    /// Number of concurrent tasks or jobs [default: 16 tasks, 256 jobs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub parallel: Option<u32>,
    /// Where to create the temporary data directory [default: current directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// The arguments of `anthill bench effects`.
#[derive(Debug, Args)]
pub struct EffectsBenchArguments {
    /// Number of sequential calls per job
    #[arg(long, value_name = "N", default_value_t = 900, value_parser = clap::value_parser!(u32).range(1..=900))]
    pub n: u32,
    /// Number of measured repetitions, after one warm-up
    #[arg(long, value_name = "TIMES", default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub repetitions: u32,
    /// Number of tasks that wait for approval
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    pub waiting: u32,
    /// Where to create the temporary data directories [default: current directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// The arguments of `anthill bench daemon`.
#[derive(Debug, Args)]
pub struct DaemonBenchArguments {
    /// Number of signals to contribute before the jobs run
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(0..=200_000))]
    pub signals: u32,
    /// Put the signals in the jobs' own scope, instead of scopes of other work
    #[arg(long)]
    pub same_scope: bool,
    /// Number of jobs per repetition
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub n: u32,
    /// Number of measured repetitions, after one warm-up
    #[arg(long, value_name = "TIMES", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub repetitions: u32,
    /// Measure this build of anthill [default: this program]
    #[arg(long, value_name = "FILE")]
    pub program: Option<PathBuf>,
    /// Where to create the temporary data directories [default: current directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// The arguments of `anthill bench knowledge`.
#[derive(Debug, Args)]
pub struct KnowledgeBenchArguments {
    /// Run only this experiment; can be repeated; `anthill-lab --help` lists the names [default: all]
    #[arg(long, value_name = "NAME")]
    pub experiment: Vec<String>,
    /// First random seed
    #[arg(long, value_name = "SEED")]
    pub seed: Option<u64>,
    /// TOML file of overrides for the simulated worlds, such as `nodes = 16` or `liars = 0.2`
    #[arg(long, value_name = "FILE")]
    pub world: Option<PathBuf>,
}

/// The arguments of `anthill serve`.
#[derive(Debug, Args)]
pub struct ServeArguments {
    /// Database of the cluster to join, as `postgres://USER:PASSWORD@HOST/DATABASE`; `ANTHILL_STORE` or
    /// `ANTHILL_STORE_FILE` keeps the password out of the process list
    #[arg(long, value_name = "URL")]
    pub store: Option<String>,
    /// Address at which other nodes reach this one; overrides `fleet.address`, and is the default of `fleet.listen`
    #[arg(long, value_name = "HOST:PORT", env = "ANTHILL_NODE_ADDRESS", value_parser = config::parse_reachable_address)]
    pub node_address: Option<String>,
}

/// The arguments of `anthill bench serve`.
#[derive(Debug, Args)]
pub struct ServeBenchArguments {
    /// The size of one job, and the common benchmark options.
    #[command(flatten)]
    pub common: BenchArguments,
    /// Number of concurrent agents, one per job
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub agents: u32,
    /// Number of watchers of one job; each uses one file descriptor in the benchmark and one in the daemon
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub watchers: u32,
    /// Number of unfinished jobs at daemon startup
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub open_jobs: u32,
}

/// The arguments of `anthill run`.
#[derive(Debug, Args)]
pub struct RunArguments {
    /// The job to run.
    #[command(flatten)]
    pub job: JobArguments,
    /// End user on whose behalf the job runs, by which it can be listed and erased
    #[arg(long, value_name = "USER")]
    pub user: Option<String>,
    /// Label by which the job can be listed; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = run::parse_label)]
    pub labels: Vec<(String, String)>,
    /// Record and list the job's writes without executing them
    #[arg(long)]
    pub draft: bool,
    /// Let agents edit files and run commands in a private copy of the input directory, and write their changes as a patch
    #[arg(long)]
    pub workspace: bool,
    /// Like --workspace, and ask for approval to apply the patch to the input directory
    #[arg(long)]
    pub apply: bool,
    /// Budget, output and exit options.
    #[command(flatten)]
    pub ending: RunOptions,
}

/// The arguments of `anthill plan`.
#[derive(Debug, Args)]
pub struct PlanArguments {
    /// The job to plan.
    #[command(flatten)]
    pub job: JobArguments,
    /// Override a budget limit, such as `usd=0.50`; can be repeated
    #[arg(long = "budget", value_name = "DIMENSION=LIMIT")]
    pub budget: Vec<BudgetFlag>,
}

/// The job definition shared by `run` and `plan`.
#[derive(Debug, Args)]
pub struct JobArguments {
    /// Job file (TOML or JSON), or an agent file (Markdown), a directory of roles or the name of a worker's role with `--goal` or `--rows`; if omitted, `--input` and `--goal` define a job for the built-in `brief` bundle
    #[arg(value_name = "JOB")]
    pub job: Option<PathBuf>,
    /// File or directory to read instead of the job's inputs; can be repeated
    #[arg(long = "input", value_name = "PATH")]
    pub inputs: Vec<PathBuf>,
    /// Override the job's goal, the question to answer
    #[arg(long, value_name = "TEXT")]
    pub goal: Option<String>,
    /// Override the job's model
    #[arg(long, value_name = "PROVIDER/NAME")]
    pub model: Option<ModelName>,
    /// The options for a job over a table.
    #[command(flatten)]
    pub rows: RowFlags,
}

/// The options shared by `run` and `job resume`.
#[derive(Debug, Args)]
pub struct RunOptions {
    /// Override a budget limit, such as `usd=0.50`, `wall=10m` or `tokens_in=200000`; `usd=none` removes the limit; can
    /// be repeated
    #[arg(long = "budget", value_name = "DIMENSION=LIMIT")]
    pub budget: Vec<BudgetFlag>,
    /// Output directory, which is never read as an input [default: anthill-out/NAME, or a resumed job's original
    /// directory]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Serve Prometheus metrics on this address; `:9464` binds to loopback, and port 0 picks a free port
    #[arg(long, value_name = "ADDR")]
    pub metrics_addr: Option<String>,
    /// Exit with an error if a job succeeds although an item or a call of the bundle's tools failed, or a document could not be read
    #[arg(long)]
    pub strict: bool,
}

/// The arguments of `anthill job fork`.
#[derive(Debug, Args)]
pub struct ForkArguments {
    /// Job ID, ID prefix, or name (selects the newest job with that name)
    pub job: String,
    /// Run this task and everything that depends on it live, even if its requests match the record
    #[arg(long, value_name = "TASK")]
    pub at: Option<String>,
    /// Bundle directory, or a name on the daemon such as `triage` or `triage@2` [default: the job's own version]
    #[arg(long, value_name = "DIR|NAME")]
    pub bundle: Option<String>,
    /// Model for every worker, as PROVIDER/NAME
    #[arg(long, value_name = "MODEL")]
    pub model: Option<ModelName>,
    /// Execute writes that the original job did not make
    #[arg(long)]
    pub live: bool,
    /// Output directory [default: anthill-out/fork-NAME]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}

/// The subcommands of `anthill job`.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List jobs, newest first
    List {
        /// List only jobs in this state
        #[arg(long, value_name = "STATE")]
        state: Option<StateFilter>,
        /// List only this tenant's jobs
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
        /// List only this end user's jobs
        #[arg(long, value_name = "USER")]
        user: Option<String>,
        /// List only jobs with this label
        #[arg(long, value_name = "NAME=VALUE")]
        label: Option<String>,
        /// Omit jobs that only record a direct call to the model endpoint
        #[arg(long)]
        no_calls: bool,
        /// Maximum number of jobs to list
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        limit: u32,
    },
    /// Show a job with its tasks, costs and reason codes
    Show {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
    },
    /// Explain why a job is blocked, since when, and how to unblock it
    Why {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
    },
    /// Compare two jobs: plan, roles, models, lessons, verdicts, result, effects, score, cost and time
    Diff {
        /// First job: ID, ID prefix, or name (selects the newest job with that name)
        first: String,
        /// Second job
        second: String,
    },
    /// Print a job's journal
    Events {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Start at this journal frame
        #[arg(long, value_name = "SEQ", default_value_t = 1)]
        from: u64,
    },
    /// Follow a job's progress until it finishes or pauses
    ///
    /// This command is read-only, and interrupting it does not stop the job. The exit code reflects the job's final
    /// state.
    Watch {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Start at this journal frame [default: the next frame]
        #[arg(long, value_name = "SEQ")]
        from: Option<u64>,
    },
    /// Print a task's model requests and responses
    Transcript {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Task ID, ID prefix, or the item that the task works on, such as a document's path
        task: String,
        /// Print only this step, numbered from 0
        #[arg(long, value_name = "N")]
        step: Option<u32>,
    },
    /// Resume a job that was interrupted, paused or killed, or retry its failed rows
    Resume {
        /// For a table: the model for the rows that have failed or not run
        #[arg(long, value_name = "PROVIDER/NAME")]
        model: Option<ModelName>,
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Budget, output and exit options.
        #[command(flatten)]
        ending: RunOptions,
    },
    /// Mark a task's work as wrong, and redo it and everything that depends on it
    ///
    /// Also works on finished jobs. The job keeps the bundle version that it started with: later fixes to roles and
    /// programs apply only to new jobs.
    Invalidate {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Task or its artifact: ID, ID prefix, or name
        work: String,
        /// Reason why the work is wrong; passed to the task's next agent
        #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        because: String,
        /// Budget, output and exit options.
        #[command(flatten)]
        ending: RunOptions,
    },
    /// Answer a task that is waiting for human input
    ///
    /// With a daemon, the command exits once the answer is stored. Without one, it continues the job as `job resume`
    /// does.
    Answer {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Waiting task: plan node name, task ID, or ID prefix
        task: String,
        /// Answer; must be one of the choices if the question has any
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        text: String,
    },
    /// Raise the budget of an unfinished job
    ///
    /// A running job continues with the new limits, and a paused job resumes. Without a daemon, the command continues
    /// the job as `job resume` does.
    Budget {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// New limit, such as `usd=5`; can be repeated
        #[arg(long = "budget", value_name = "DIMENSION=LIMIT", required = true)]
        budget: Vec<BudgetFlag>,
    },
    /// Rate the work of a job or a task, and teach a correction
    ///
    /// The verdict replaces a check's score or an earlier verdict as evidence for the lessons that the agent was shown.
    Verdict(VerdictArguments),
    /// Print a job's table with its results so far
    Rows {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// csv, tsv, xlsx or jsonl [default: the job's, or jsonl with `--json`]
        #[arg(long)]
        format: Option<TableFormat>,
    },
    /// Record each changed answer in a job's output table as a verdict, which teaches later rows
    Correct(rows::CorrectArguments),
    /// Run a job again from its record, with changes, and show the difference
    ///
    /// Each task of the new job replays the recorded responses and lessons until one of its requests differs,
    /// and runs live from there. A write that the original job made returns its recorded result; other writes
    /// are drafted unless `--live` is given.
    Fork(ForkArguments),
    /// Undo the writes of a finished job, the latest first
    ///
    /// Runs the tool that each write names in `undo`, under the same policy as any other call. Exits with 0 if no write
    /// remains in effect. Running it again skips the writes that are already undone.
    Compensate {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
    },
    /// Cancel a job permanently
    Cancel {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
    },
    /// Exempt a job from garbage collection, regardless of its age
    Keep {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Remove the exemption
        #[arg(long)]
        release: bool,
    },
}

/// The subcommands of `anthill bundle`.
#[derive(Debug, Subcommand)]
pub enum BundleCommand {
    /// Validate a bundle and report each problem with its file, line and remedy
    Check {
        /// Bundle directory, directory of agent files, or one agent file
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Install the packages of the MCP servers that `.mcp.json` starts with `npx` or `uvx`
    ///
    /// They are kept in `$XDG_DATA_HOME/anthill/mcp`, by default `~/.local/share/anthill/mcp`. The installation runs outside the
    /// sandbox, with your rights.
    Install {
        /// Directory with the `.mcp.json`
        #[arg(value_name = "DIR", default_value = ".")]
        dir: PathBuf,
    },
    /// Record the tools of the MCP servers in `mcp.lock.json`, with their descriptions, schemas and effect classes
    Lock {
        /// Tenant whose logins to use
        #[arg(long, value_name = "NAME", default_value = "default")]
        tenant: TenantId,
        /// Directory with the `.mcp.json`
        #[arg(value_name = "DIR", default_value = ".")]
        dir: PathBuf,
    },
    /// List the bundles that jobs have used here and those available on the daemon
    List,
    /// Show the roles and plans of a bundle
    Show {
        /// Bundle directory, or the name of a bundle on the daemon [default: the built-in bundle]
        #[arg(value_name = "DIR|NAME")]
        bundle: Option<PathBuf>,
    },
    /// The commands that select the bundle version for a daemon's new jobs.
    #[command(flatten)]
    Version(VersionCommand),
    /// Move new jobs to a new version in stages, with automatic rollback
    #[command(subcommand)]
    Rollout(rollout::RolloutCommand),
    /// Remove a pushed bundle from the daemon, unless unfinished jobs use it
    Remove {
        /// Bundle name
        name: String,
    },
}

/// The commands of `anthill bundle` that need a daemon.
#[derive(Debug, Subcommand)]
pub enum VersionCommand {
    /// Upload a bundle to the daemon so that jobs can refer to it by name
    ///
    /// The first version of a bundle is used immediately; later versions must be promoted. A bundle that contains
    /// programs or uses secrets of the daemon's machine is rejected: an operator must list its directory in
    /// `serve.bundles` instead.
    Push {
        /// Bundle directory, directory of agent files, or one agent file
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Use a bundle version for new jobs; jobs that have already started keep their version
    Promote {
        /// Bundle name
        name: String,
        /// Address of the version, as printed by `anthill bundle list`
        address: Digest,
    },
    /// Use the previous version of a bundle for new jobs, and withdraw the lessons learned from the current
    /// one
    ///
    /// If a rollout is active, this aborts it instead.
    Rollback {
        /// Bundle name
        name: String,
    },
}

/// The subcommands of `anthill role`.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Run a role once and print its transcript and result; nothing is stored
    Try {
        /// Bundle directory, directory of agent files, or one agent file
        #[arg(value_name = "BUNDLE")]
        bundle: PathBuf,
        /// Role name
        #[arg(value_name = "ROLE")]
        role: String,
        /// Input file: a document, or the output that another role would produce
        #[arg(long, value_name = "FILE")]
        input: Option<PathBuf>,
        /// JSON array of items to work on, as a map node would provide them
        #[arg(long, value_name = "FILE", conflicts_with = "input")]
        list: Option<PathBuf>,
        /// Goal of the job
        #[arg(long, value_name = "TEXT")]
        goal: Option<String>,
        /// Model to use
        #[arg(long, value_name = "PROVIDER/NAME")]
        model: Option<ModelName>,
    },
}

/// The subcommands of `anthill eval`.
#[derive(Debug, Subcommand)]
pub enum EvalCommand {
    /// Run a bundle's evals, without faults and once with each fault; nothing is stored
    ///
    /// An eval is a file `evals/NAME.toml` that defines a job and its expected outcome. Its `trouble` key lists the
    /// faults to inject, such as a lost response. Exits with 0 if all evals pass, and with 1 if any fails.
    Run {
        /// Bundle directory
        #[arg(value_name = "BUNDLE")]
        bundle: PathBuf,
        /// Run only the eval with this name
        #[arg(long, value_name = "NAME")]
        only: Option<String>,
        /// Random seed that selects the calls to inject faults into
        #[arg(long, value_name = "N", default_value_t = 1)]
        seed: u64,
    },
    /// Create an eval from a past job's goal, documents and outcome
    ///
    /// Small documents are copied next to the eval; the others are referenced by path. Exits with 0 if the file was
    /// written.
    Record {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Local path of the job's documents, if it ran on another machine; can be repeated
        #[arg(long = "input", value_name = "PATH")]
        inputs: Vec<PathBuf>,
        /// File to create, as `BUNDLE/evals/NAME.toml` [default: `evals/JOB.toml` in the current directory]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Compare two bundles, or two versions of a bundle, on the same evals
    ///
    /// Exits with 0 if both were run, regardless of their results.
    Compare {
        /// Directory of the bundle that contains the evals
        #[arg(value_name = "BUNDLE_A")]
        one: PathBuf,
        /// Bundle to compare with: a directory, a Git commit of the first bundle such as `HEAD~1`, or the address of a
        /// bundle that a job has used
        #[arg(value_name = "BUNDLE_B|COMMIT|ADDRESS")]
        other: PathBuf,
        /// Number of runs per eval and bundle; each run injects faults into different calls
        #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
        seeds: u32,
    },
}

/// The subcommands of `anthill artifact`.
#[derive(Debug, Subcommand)]
pub enum ArtifactCommand {
    /// List a job's artifacts with their versions and reviews
    List {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
    },
    /// Print the body of an artifact
    Show {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Artifact ID, ID prefix, or unique name
        artifact: String,
        /// Version to print [default: latest]
        #[arg(long, value_name = "N")]
        version: Option<u32>,
    },
    /// Show what changed between two versions of an artifact
    Diff {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Artifact ID, ID prefix, or unique name
        artifact: String,
        /// Older version [default: the version before `--to`]
        #[arg(long, value_name = "N")]
        from: Option<u32>,
        /// Newer version [default: latest]
        #[arg(long, value_name = "N")]
        to: Option<u32>,
    },
    /// Stream artifact versions as they are posted, until the job finishes or pauses
    ///
    /// Each line has a cursor. Save the last one you processed and pass it as `--after` to receive everything posted
    /// later, in order, even if this command, the job or the node was stopped in between. `--json` includes the bodies.
    Follow {
        /// Job ID, ID prefix, or name (selects the newest job with that name)
        job: String,
        /// Print only versions posted after this cursor
        #[arg(long, value_name = "CURSOR", default_value_t)]
        after: JournalCursor,
    },
}

/// The subcommands of `anthill audit`.
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// List who changed what, newest first
    ///
    /// Covers API keys, holds, degradation levels, bundles, nodes, configuration, knowledge and jobs. OUTCOME is
    /// `asked` when the result is recorded elsewhere, such as in a job's journal. Who submitted a job or answered its
    /// questions is recorded only in that journal.
    List {
        /// Maximum number of entries to list
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
        /// List only entries older than this entry number
        #[arg(long, value_name = "NUMBER")]
        before: Option<u64>,
    },
    /// List tool calls with their decision, approvers, idempotency key and outcome, oldest first
    Calls(CallsArguments),
    /// Verify the hash chains of the journal and the audit log, and every body that the journal references
    Verify {
        /// Verify only this job
        #[arg(long, value_name = "JOB")]
        job: Option<String>,
    },
}

/// The arguments of `anthill doctor`.
#[derive(Debug, Args)]
pub struct DoctorArguments {
    /// File or directory to scan, listing which files would be read or skipped; can be repeated
    #[arg(long = "input", value_name = "PATH")]
    pub inputs: Vec<PathBuf>,
    /// Send this model up to two tiny, billed requests with a tool and a schema, and report what works
    #[arg(long, value_name = "PROVIDER/NAME")]
    pub model: Option<ModelName>,
    /// Check this database for use by a cluster; defaults to `ANTHILL_STORE`
    #[arg(long, value_name = "URL")]
    pub store: Option<String>,
}

/// The file formats that have a JSON Schema.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum SchemaFile {
    /// Job file
    Job,
    /// Plan, in a bundle or a job file
    Plan,
    /// Bundle manifest (`bundle.toml`)
    Bundle,
    /// Eval file
    Eval,
    /// Front matter of a role file
    Role,
    /// Tool definition
    Tool,
    /// Messages exchanged between programs and anthill
    Protocol,
    /// Configuration file
    Config,
}

/// A job state, as a command-line value.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum StateFilter {
    /// Running, or its process has died
    Running,
    /// Stopped before completion
    Paused,
    /// Finished successfully
    Succeeded,
    /// Finished with an error
    Failed,
    /// Cancelled
    Cancelled,
}

impl From<StateFilter> for JobStatus {
    fn from(filter: StateFilter) -> Self {
        match filter {
            StateFilter::Running => Self::Running,
            StateFilter::Paused => Self::Paused,
            StateFilter::Succeeded => Self::Succeeded,
            StateFilter::Failed => Self::Failed,
            StateFilter::Cancelled => Self::Cancelled,
        }
    }
}

/// Runs a command and returns the process's exit code.
pub fn perform(arguments: CliArguments, console: &mut Console) -> Result<u8, CommandFailure> {
    let CliArguments { common, command } = arguments;
    match command {
        CliCommand::Run(run) => run::run(&common, run, false, console),
        CliCommand::Plan(plan) => plan::plan(&common, plan, Vec::new(), console),
        CliCommand::Init { dir, template } => init::init(&common, &dir, template, console),
        CliCommand::Bundle(command) => bundle::perform(&common, command, console),
        CliCommand::Role(command) => role::perform(&common, command, console),
        CliCommand::Tool(command) => tool::run(&common, command, console),
        CliCommand::Eval(command) => eval::perform(&common, command, console),
        CliCommand::Serve(arguments) => serve::serve(&common, &arguments, console),
        CliCommand::Reload => reload::reload(&common, console),
        CliCommand::Job(command) => job::perform(&common, command, console),
        CliCommand::Approval(command) => approval::perform(&common, command, console),
        CliCommand::Effect(command) => effect::perform(&common, command, console),
        CliCommand::Policy(command) => policy::run(&common, &command, console),
        CliCommand::Hold(command) => hold::perform(&common, command, console),
        CliCommand::Chat(arguments) => chat::chat(&common, arguments, console),
        CliCommand::Artifact(command) => artifact::perform(&common, command, console),
        CliCommand::Knowledge(command) => knowledge::perform(&common, command, console),
        #[cfg(not(feature = "mcp"))]
        CliCommand::Mcp { .. } => Err(anthill_host::features::missing("`anthill mcp`", "mcp").into()),
        #[cfg(feature = "mcp")]
        CliCommand::Mcp {
            command: Some(command),
            tenant,
        } => mcp_login::perform(&common, &command, &tenant.unwrap_or_default(), console),
        #[cfg(feature = "mcp")]
        CliCommand::Mcp { tenant, .. } => mcp::serve(&common, tenant.as_ref()),
        CliCommand::Prices(command) => prices::perform(&common, &command, console),
        CliCommand::Key(command) => key::perform(&common, command, console),
        CliCommand::Console { no_open } => console::open(&common, !no_open, console),
        CliCommand::Top { once } => top::top(&common, once, console),
        CliCommand::Tenant(command) => tenant::run(&common, command, console),
        CliCommand::Node(command) => node::perform(&common, command, console),
        CliCommand::Audit(AuditCommand::List { limit, before }) => {
            audit::list(&common, before, limit as usize, console)
        }
        CliCommand::Audit(AuditCommand::Calls(arguments)) => audit::calls::list(&common, &arguments, console),
        CliCommand::Audit(AuditCommand::Verify { job }) => audit::verify(&common, job.as_deref(), console),
        CliCommand::Gc { dry_run } => gc::gc(&common, dry_run, console),
        CliCommand::Erase(arguments) => erase::erase(&common, &arguments, console),
        CliCommand::Backup(arguments) => backup::backup(&common, &arguments, console),
        CliCommand::Restore(arguments) => backup::restore(&common, &arguments, console),
        #[cfg(not(feature = "cluster"))]
        CliCommand::Migrate(_) => Err(anthill_host::features::missing("`anthill migrate`", "cluster").into()),
        #[cfg(feature = "cluster")]
        CliCommand::Migrate(arguments) => migrate::migrate(&common, &arguments, console),
        CliCommand::Doctor(doctor) => doctor::doctor(&common, &doctor, console),
        CliCommand::Explain { code } => explain::explain(code.as_deref(), console),
        CliCommand::Schema { file } => schema::schema(file, console),
        CliCommand::Bench(command) => bench::perform(&common, &command, console),
        CliCommand::Completions { shell } => completions::completions(shell, console),
    }
}

impl GlobalOptions {
    /// Loads the configuration, applies the command-line overrides, and starts logging.
    pub(crate) fn load_settings(
        &self,
        metrics_addr: Option<String>,
    ) -> Result<CommandContext, CommandFailure> {
        self.load_settings_with(Overrides {
            metrics_addr,
            ..Overrides::default()
        })
    }

    /// Like [`Self::load_settings`], but with a command's own overrides.
    pub(crate) fn load_settings_with(&self, own: Overrides) -> Result<CommandContext, CommandFailure> {
        let overrides = Overrides {
            data_dir: self.data_dir.clone(),
            log: self.log.clone(),
            log_format: self.log_format,
            policy: self.policy.clone(),
            ..own
        };
        let config = Config::load(self.config.as_deref(), overrides.clone())?;
        let bars = MultiProgress::new();
        Ok(CommandContext {
            log: logging::start(&config.telemetry, &bars)?,
            config,
            server: self.explicit_server().map(str::to_owned),
            bars,
            call: self.invocation(),
            config_file: self.config.clone(),
            has_policy_flag: self.typed_policy.is_some(),
            overrides,
        })
    }

    /// Returns the daemon address from `--server` or `ANTHILL_SERVER`, unless it is empty.
    pub(crate) fn explicit_server(&self) -> Option<&str> {
        self.server.as_deref().filter(|address| !address.is_empty())
    }

    /// Returns the invocation to use in suggested commands.
    pub(crate) fn invocation(&self) -> CliInvocation {
        let variable = config::environment().remove("ANTHILL_CONFIG").map(PathBuf::from);
        CliInvocation::of(&self.program)
            .with(invocation::DATA_DIR, self.data_dir.as_deref())
            .with(
                invocation::CONFIG,
                self.config.as_deref().filter(|_| self.config != variable),
            )
            .with(invocation::POLICY, self.policy.as_deref())
            .with(invocation::SERVER, self.explicit_server().map(Path::new))
    }

    /// Returns the invocation for suggested commands that continue a job. If this command was given no configuration
    /// file, the invocation names the file that the job started with, because no other file may define the job's
    /// models.
    pub(crate) fn invocation_for_job(&self, job_id: JobId, data_dir: &Path) -> CliInvocation {
        let call = self.invocation();
        let known = generated_files::job_config_path(job_id, data_dir).filter(|_| self.config.is_none());
        let Some(config) = known else { return call };
        // Add `--data-dir` too, because the job's configuration file may specify another data directory.
        let data_dir = self.data_dir.is_none().then_some(data_dir);
        call.with(invocation::DATA_DIR, data_dir)
            .with(invocation::CONFIG, Some(&config))
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    CliArguments as Arguments, CliCommand as Command, GlobalOptions as Common, VerdictRating as Verdict,
};
