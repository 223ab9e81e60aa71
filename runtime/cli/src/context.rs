//! The context that all commands share.

use std::path::PathBuf;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use indicatif::MultiProgress;

use crate::config::{Config, Overrides};
use crate::invocation::CliInvocation;
use crate::job_policy;
use crate::reload::Startup;
use crate::telemetry::LogFilterHandle;

/// A command's configuration, global options and logging.
pub(crate) struct CommandContext {
    /// The configuration, with the overrides applied.
    pub(crate) config: Config,
    /// The address of the daemon, if one was specified.
    pub(crate) server: Option<String>,
    /// The terminal's progress bars, which are suspended while a log line is written.
    pub(crate) bars: MultiProgress,
    /// The invocation to use in suggested commands.
    pub(crate) call: CliInvocation,
    pub(crate) config_file: Option<PathBuf>,
    pub(crate) overrides: Overrides,
    /// Whether `--policy` was given on the command line.
    pub(crate) has_policy_flag: bool,
    /// The handle for changing the log filter.
    pub(crate) log: LogFilterHandle,
}

impl CommandContext {
    /// Returns the configuration for resuming a job in this process. If it specifies no policy, the policy
    /// that was recorded for the job applies.
    pub(crate) fn config_for_job(&self, job_id: JobId) -> Result<Config, UserError> {
        let recorded = job_policy::recorded_policy(&self.config.data.dir, job_id)?;
        if recorded.is_none() || self.config.policy.file.is_some() {
            return Ok(self.config.clone());
        }
        let overrides = Overrides {
            policy: recorded,
            ..self.overrides.clone()
        };
        Config::load(self.config_file.as_deref(), overrides)
    }

    /// Fails if `--policy` was given. Used by commands whose job runs on a daemon, where the flag would have
    /// no effect.
    pub(crate) fn reject_policy_flag(&self) -> Result<(), UserError> {
        if !self.has_policy_flag {
            return Ok(());
        }
        let message = "`--policy` cannot apply, because a daemon runs this job under its own policy; \
                       omit it, or use another `--data-dir`";
        Err(UserError::new(&codes::USAGE, message))
    }

    /// Returns the settings that a daemon starts with.
    pub(crate) fn startup(&self) -> Startup {
        Startup {
            config: self.config.clone(),
            config_file: self.config_file.clone(),
            overrides: self.overrides.clone(),
            log: self.log.clone(),
        }
    }
}
