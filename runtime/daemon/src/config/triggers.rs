//! `[serve.triggers]`: schedules and incoming webhooks that start jobs.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::secret::SecretRef;
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A schedule, if it has `cron`, or else an incoming webhook at `/hooks/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TriggerConfig {
    /// The job file, relative to the configuration file. It is read for each job. Since 0.1.
    pub job: PathBuf,
    /// The schedule, as a cron expression such as `30 2 * * MON-FRI`. A sixth field in front sets the seconds. Since 0.1.
    #[serde(default)]
    pub cron: Option<String>,
    /// The time zone of `cron`, such as `Europe/Berlin`. Defaults to UTC. Since 0.1.
    #[serde(default)]
    pub timezone: Option<String>,
    /// What happens to a scheduled time while the previous job is still open: `skip`, the default, or `queue`. Since 0.1.
    #[serde(default)]
    pub overlap: Option<Overlap>,
    /// Secrets of an incoming webhook, each as `env:NAME` or `file:/PATH`. A signature by any of them is accepted. Since 0.1.
    #[serde(default)]
    pub secrets: Vec<SecretRef>,
    /// The form of the signature: `standard` for Standard Webhooks, the default, or `github`. Since 0.1.
    #[serde(default)]
    pub form: Option<SignatureForm>,
    /// The event types that start a job; all if empty. The type is GitHub's event name, or the body's `type`. Since 0.1.
    #[serde(default)]
    pub events: BTreeSet<String>,
}

/// The handling of a scheduled time while the previous job is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Overlap {
    /// No job is started for it.
    #[default]
    Skip,
    /// Its job starts when the earlier ones have ended.
    Queue,
}

/// The form of an incoming webhook's signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignatureForm {
    /// Standard Webhooks.
    #[default]
    Standard,
    /// GitHub's `X-Hub-Signature-256`.
    Github,
}

/// A cron expression in a time zone.
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
    /// Both, as configured.
    pub text: String,
}

impl Schedule {
    /// Parses an expression and the name of a time zone.
    pub fn new(cron: &str, zone: &str) -> Result<Self, String> {
        // A list of hours then runs once on the day that summer time ends, as in Vixie cron.
        let parser = CronParser::builder()
            .year(Year::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        Ok(Self {
            cron: parser.parse(cron).map_err(|error| {
                format!("`cron` `{cron}`: {error}; expected an expression such as `30 2 * * *`")
            })?,
            zone: TimeZone::get(zone).map_err(|_| {
                format!("unknown `timezone` `{zone}`: expected a name such as `Europe/Berlin`")
            })?,
            text: format!("{cron} ({zone})"),
        })
    }

    /// Returns the first scheduled time after this one.
    pub fn after(&self, at: Timestamp) -> Option<Timestamp> {
        let at = jiff::Timestamp::from_second(i64::try_from(at.0 / 1000).ok()?).ok()?;
        let next = self
            .cron
            .find_next_occurrence(&at.to_zoned_datetime(self.zone.clone()), false)
            .ok()?;
        u64::try_from(next.timestamp().as_millisecond())
            .ok()
            .map(Timestamp)
    }
}

impl TriggerConfig {
    /// Returns the schedule, if the trigger is one.
    pub fn schedule(&self) -> Result<Option<Schedule>, String> {
        let zone = self.timezone.as_deref().unwrap_or("UTC");
        self.cron
            .as_deref()
            .map(|cron| Schedule::new(cron, zone))
            .transpose()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let is_schedule = self.cron.is_some() || self.timezone.is_some() || self.overlap.is_some();
        let is_webhook = !self.secrets.is_empty() || self.form.is_some() || !self.events.is_empty();
        match self.schedule()? {
            _ if is_schedule && is_webhook => Err("`cron`, `timezone` and `overlap` cannot be combined with `secrets`, `form` and `events`: use two triggers".to_owned()),
            None if self.secrets.is_empty() => Err("set `cron` for a schedule, or `secrets` for an incoming webhook".to_owned()),
            Some(schedule) if schedule.after(Timestamp(0)).is_none() => Err("`cron` names no date that exists".to_owned()),
            _ => Ok(()),
        }
    }
}
