//! Triggers: schedules and incoming webhooks that start jobs from the operator's job files.

mod incoming;
mod job;
mod schedules;
mod timetable;

pub(crate) use incoming::IncomingWebhooks;
pub(crate) use job::check_files;
pub(crate) use schedules::ScheduleService;
