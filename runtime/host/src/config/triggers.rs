//! `[serve.triggers]`: schedules and incoming webhooks that start jobs.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anthill_contracts::job::budget::{BudgetLimits, Millis};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::conversations::{IfBusy, check_label};
use anthill_contracts::secret::SecretRef;
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A trigger that starts jobs. It is a schedule if `cron` is set, and an incoming webhook at `/hooks/NAME` otherwise.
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
    /// What to do if a scheduled time arrives while the previous job is still open: `skip` (the default) or `queue`.
    /// Since 0.1.
    #[serde(default)]
    pub overlap: Option<Overlap>,
    /// Secrets of an incoming webhook, each as `env:NAME` or `file:/PATH`. A signature by any of them is accepted. Since 0.1.
    #[serde(default)]
    pub secrets: Vec<SecretRef>,
    /// The form of the signature: `standard` for Standard Webhooks, the default, or `github`. Since 0.1.
    #[serde(default)]
    pub form: Option<SignatureForm>,
    /// The event types that start a job; all if empty. The type is the body's `type`, or GitHub's event name, alone or with an action as in
    /// `issues.opened`. Since 0.1.
    #[serde(default)]
    pub events: BTreeSet<String>,
    /// The GitHub accounts whose events start a job; all if empty. `*` matches any text and `!` excludes, as in `!*[bot]`. Since 0.1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub senders: Vec<String>,
    /// Maximum size of a webhook's body, up to 25 MiB. Defaults to 1 MiB. Since 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_bytes_max: Option<usize>,
    /// If set, the trigger sends a message to the conversation with this key instead of starting a job. The message contains
    /// the job's `goal` and the webhook's body, if any. A JSON pointer in braces is replaced with its value in the body, as
    /// in `issue-{/issue/number}`. If the conversation does not exist yet, it is created with the job as its agent.
    /// Since 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversation: Option<String>,
    /// Limits for all turns of a conversation that the trigger creates, such as `{ usd = 5 }`. Since 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<BudgetLimits>,
    /// How long a conversation that the trigger creates may be idle before it is deleted, such as `30d`. By default it is
    /// never deleted. Since 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Millis>,
    /// What to do with a webhook's message if the conversation is in the middle of a turn: `queue` (the default), `steer`,
    /// `interrupt` or `reject` (skips the event). Since 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_busy: Option<IfBusy>,
}

/// What to do if a scheduled time arrives while the previous job is still open.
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
pub struct CronSchedule {
    cron: Cron,
    zone: TimeZone,
    /// The expression and time zone as configured, for display.
    pub text: String,
}

impl CronSchedule {
    /// Parses an expression and the name of a time zone.
    pub fn new(cron: &str, zone: &str) -> Result<Self, String> {
        // With `NoWildcard`, a schedule with fixed hours runs only once on the day that summer time ends, as
        // in Vixie cron.
        let parser = CronParser::builder()
            .year(Year::Disallowed)
            .sloppy_ranges(true)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        Ok(Self {
            cron: parser
                .parse(&with_explicit_weekday_steps(cron))
                .map_err(|error| {
                    format!("`cron` `{cron}`: {error}; expected an expression such as `30 2 * * *`")
                })?,
            zone: TimeZone::get(zone).map_err(|_| {
                format!("unknown `timezone` `{zone}`: expected a name such as `Europe/Berlin`")
            })?,
            text: format!("{cron} ({zone})"),
        })
    }

    /// Returns the first scheduled time after `at`.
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

/// Rewrites a weekday step such as `1/2` as `1-7/2`, so that it reaches Sunday. The parser would stop at Saturday.
fn with_explicit_weekday_steps(cron: &str) -> String {
    let Some((others, weekdays)) = cron.trim_end().rsplit_once(char::is_whitespace) else {
        return cron.to_owned();
    };
    let weekdays = weekdays.split(',').map(|entry| match entry.split_once('/') {
        Some((start, step)) if start.ends_with(char::is_alphanumeric) && !start.contains('-') => {
            format!("{start}-7/{step}")
        }
        _ => entry.to_owned(),
    });
    format!("{others} {}", weekdays.collect::<Vec<_>>().join(","))
}

impl TriggerConfig {
    /// Returns the schedule, or `None` for a webhook trigger.
    pub fn schedule(&self) -> Result<Option<CronSchedule>, String> {
        let zone = self.timezone.as_deref().unwrap_or("UTC");
        self.cron
            .as_deref()
            .map(|cron| CronSchedule::new(cron, zone))
            .transpose()
    }

    /// Expands the `conversation` template, looking up each JSON pointer with `value`. Returns `None` if the trigger
    /// has no conversation.
    pub fn conversation_key(&self, value: impl Fn(&str) -> Option<String>) -> Option<Result<String, String>> {
        let mut parts = self.conversation.as_ref()?.split('{');
        let start = parts.next()?.to_owned();
        let key = parts.try_fold(start, |key, part| {
            let (pointer, rest) = part.split_once('}').filter(|_| part.starts_with('/')).ok_or(
                "invalid `conversation`: expected a JSON pointer in braces, such as `{/issue/number}`",
            )?;
            Ok(key
                + &value(pointer).ok_or_else(|| {
                    format!("`conversation` needs a body with a string or number at `{pointer}`")
                })?
                + rest)
        });
        Some(key.and_then(|key| {
            check_label("`conversation`", &key)
                .map(|()| key)
                .map_err(|problem| problem.message)
        }))
    }

    /// Returns how the trigger's messages are handled if the conversation is busy.
    pub fn if_busy(&self) -> IfBusy {
        if self.cron.is_some() && self.overlap != Some(Overlap::Queue) {
            return IfBusy::Reject;
        }
        self.if_busy.unwrap_or_default()
    }

    /// Whether an event starts a job. Only GitHub events have an action and a sender.
    pub fn matches_event(&self, event: &str, action: &str, sender: &str) -> bool {
        let sender = sender.to_lowercase();
        let fits = |pattern: &&String| {
            let pattern = pattern.trim_start_matches(['!', '@']).to_lowercase();
            pattern.split_once('*').map_or(sender == pattern, |(start, end)| {
                sender.starts_with(start) && sender.ends_with(end)
            })
        };
        let (excluded, listed): (Vec<_>, Vec<_>) =
            self.senders.iter().partition(|pattern| pattern.starts_with('!'));
        let is_wanted = self.events.is_empty()
            || self.events.contains(event)
            || self.events.contains(&format!("{event}.*"))
            || self.events.contains(&format!("{event}.{action}"));
        is_wanted && !excluded.iter().any(fits) && (listed.is_empty() || listed.iter().any(fits))
    }

    /// Returns a warning if another cron implementation would run the schedule on different days.
    pub fn dialect_warning(&self) -> Option<String> {
        let cron = self.cron.as_deref()?;
        let [.., day, _, weekday] = cron.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        if day == "?" && weekday.starts_with(|first: char| first.is_ascii_digit()) {
            return Some(format!(
                "the schedule `{cron}` counts Monday as 1, and Quartz counts Sunday as 1: write the names of the days"
            ));
        }
        let has_both =
            [day, weekday].iter().all(|field| !["*", "?"].contains(field)) && !weekday.starts_with('+');
        (has_both && (day.starts_with('*') || weekday.starts_with('*'))).then(|| format!("the schedule `{cron}` runs if the day or the weekday matches, and Vixie cron needs both: for both write `+{weekday}`, and for either replace `*` by a range"))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let is_schedule = self.cron.is_some() || self.timezone.is_some() || self.overlap.is_some();
        let is_webhook = !self.secrets.is_empty()
            || self.form.is_some()
            || !self.events.is_empty()
            || self.body_bytes_max.is_some();
        let sample = |_: &str| (!is_schedule).then(|| "1".to_owned());
        self.conversation_key(sample).transpose()?;
        match self.schedule()? {
            _ if is_schedule && is_webhook => Err("`cron`, `timezone` and `overlap` cannot be combined with `secrets`, `form` and `events`: use two triggers".to_owned()),
            _ if self.conversation.is_none() && (self.budget.is_some() || self.keep.is_some() || self.if_busy.is_some()) => Err("`budget`, `keep` and `if_busy` need `conversation`; the budget of a job is in its file".to_owned()),
            _ if is_schedule && self.if_busy.is_some() => Err("`if_busy` is for webhooks: give a schedule `overlap`".to_owned()),
            _ if !self.senders.is_empty() && self.form != Some(SignatureForm::Github) => Err("`senders` needs `form = \"github\"`".to_owned()),
            _ if self.senders.iter().any(|pattern| pattern.matches('*').count() > 1) => Err("an entry of `senders` may have only one `*`".to_owned()),
            _ if self.body_bytes_max.is_some_and(|bytes| !(1..=25 << 20).contains(&bytes)) => Err("invalid `body_bytes_max`: expected 1 to 26214400".to_owned()),
            None if self.secrets.is_empty() => Err("set `cron` for a schedule, or `secrets` for an incoming webhook".to_owned()),
            Some(schedule) if schedule.after(Timestamp(0)).is_none() => Err("`cron` names no date that exists".to_owned()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests of a trigger's conversation settings.

    use super::*;

    #[test]
    fn keys_that_would_have_no_effect_are_rejected() {
        for (keys, expected) in [
            ("budget = { usd = 5 }", "need `conversation`"),
            ("keep = '1day'", "need `conversation`"),
            ("conversation = 'a'\nif_busy = 'steer'", "is for webhooks"),
        ] {
            let trigger: TriggerConfig =
                toml::from_str(&format!("job = 'a'\ncron = '@daily'\n{keys}")).expect("a trigger");
            assert!(
                trigger.check().is_err_and(|problem| problem.contains(expected)),
                "{keys}"
            );
        }
    }
}
