//! What every command works with.

use std::path::PathBuf;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use indicatif::MultiProgress;

use crate::Call;
use crate::config::{Config, Overrides};
use crate::job_policy;
use crate::reload::Startup;
use crate::telemetry::Log;

/// What every command stands on.
pub(crate) struct Setting {
    /// The configuration, with the flags above it.
    pub(crate) config: Config,
    /// The address of the daemon that was named, if one was.
    pub(crate) server: Option<String>,
    /// Where a terminal's bars are drawn; the log goes around them.
    pub(crate) bars: MultiProgress,
    /// How a printed command is called.
    pub(crate) call: Call,
    /// The file that the configuration was read from, where one was named.
    pub(crate) config_file: Option<PathBuf>,
    /// What goes above that file.
    pub(crate) overrides: Overrides,
    /// Whether `--policy` was on the command line.
    pub(crate) has_typed_policy: bool,
    /// What is logged.
    pub(crate) log: Log,
}

impl Setting {
    /// Returns the configuration for continuing a job in this process. If it names no policy, the job's own applies.
    pub(crate) fn config_for(&self, job_id: JobId) -> Result<Config, UserError> {
        let recorded = job_policy::recorded(&self.config.data.dir, job_id)?;
        if recorded.is_none() || self.config.policy.file.is_some() {
            return Ok(self.config.clone());
        }
        let overrides = Overrides {
            policy: recorded,
            ..self.overrides.clone()
        };
        Config::load(self.config_file.as_deref(), overrides)
    }

    /// Fails if `--policy` was typed, for a command whose job a daemon runs.
    pub(crate) fn reject_typed_policy(&self) -> Result<(), UserError> {
        if !self.has_typed_policy {
            return Ok(());
        }
        let message = "`--policy` cannot apply, because a daemon runs this job under its own policy; \
                       omit it, or use another `--data-dir`";
        Err(UserError::new(&codes::USAGE, message))
    }

    /// Returns the part that a daemon starts with.
    pub(crate) fn startup(&self) -> Startup {
        Startup {
            config: self.config.clone(),
            config_file: self.config_file.clone(),
            overrides: self.overrides.clone(),
            log: self.log.clone(),
        }
    }
}
