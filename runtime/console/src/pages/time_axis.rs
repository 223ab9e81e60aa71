//! The common time axis on which a job's tasks and steps are drawn as bars.

use std::collections::BTreeMap;

use anthill_api::team::{TeamMember, step_location};
use anthill_api::timeline::{StepSpan, Timeline};
use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::JobRow;
use anthill_text::humanize;
use maud::{Html, html};

use crate::visit::Visit;

/// The width of the axis in SVG units.
const SCALE: u64 = 1000;

/// The width of the shortest bar, so that every step is visible.
const WIDTH_MIN: u64 = 10;

/// Maximum number of child jobs whose steps are loaded.
const CHILDREN_MAX: usize = 32;

pub(super) struct TimeAxis {
    start: Timestamp,
    end: Timestamp,
    steps: BTreeMap<TaskId, Vec<StepSpan>>,
    /// Whether the steps of some tasks were not loaded.
    is_partial: bool,
}

impl TimeAxis {
    pub(super) async fn load(visit: &Visit, job: &JobRow, team: &[TeamMember]) -> Self {
        let children = team.iter().filter_map(|member| member.task.child.as_ref());
        // The rows of a table's batches are not in the tree.
        let mut children = children
            .filter(|child| child.usage.rows.is_none())
            .map(|child| child.job_id);
        let jobs: Vec<_> = [job.job_id]
            .into_iter()
            .chain(children.by_ref().take(CHILDREN_MAX))
            .collect();
        let mut axis = Self {
            start: job.submitted_at,
            end: job.updated_at,
            steps: BTreeMap::new(),
            is_partial: children.next().is_some(),
        };
        for job_id in jobs {
            let timeline = visit
                .api
                .get::<Timeline>(&format!("jobs/{job_id}/timeline"), &[])
                .await;
            // A child job may not exist yet.
            let timeline = timeline.unwrap_or_default();
            axis.is_partial |= timeline.is_partial;
            for span in timeline.steps {
                axis.end = axis.end.max(span.ended_at);
                axis.steps.entry(span.task_id).or_default().push(span);
            }
        }
        axis
    }

    /// Renders the legend and the axis's labels.
    pub(super) fn header(&self) -> Html {
        html! {
            div.lane.scale {
                span.legend { span.model { "Model" } span.tool { "Tool" } span.waits { "Delegation" } span.bad { "Failed" } }
                span.ticks { span { "0" } span { (humanize::duration(self.end.0.saturating_sub(self.start.0))) } }
            }
            @if self.is_partial { p.muted { "The job is large, so only its first steps are drawn." } }
        }
    }

    /// Renders a line from a task's start to its end, with a bar for each of its steps.
    pub(super) fn task_bars(&self, member: &TeamMember) -> Html {
        let task = &member.task;
        let (job_id, task_id) = step_location(member.job_id, task);
        let mut steps: Vec<_> = self.steps.get(&task_id).into_iter().flatten().collect();
        // Longer bars are drawn first, so that they do not hide shorter ones.
        steps.sort_by_key(|span| std::cmp::Reverse(span.ended_at.0 - span.started_at.0));
        track(&html! {
            @if let Some(start) = task.started_at {
                @let (x, width) = self.extent(start, task.ended_at.unwrap_or(self.end));
                rect class={ "task " (task.status) } x=(x) width=(width) y="5" height="2" {}
            }
            @for span in steps { a href={ "jobs/" (job_id) "/tasks/" (task_id) "#" (span.step_id) } tabindex="-1" { (self.bar(span)) } }
        })
    }

    pub(super) fn step_bar(&self, task_id: TaskId, step_id: StepId) -> Html {
        let mut steps = self.steps.get(&task_id).into_iter().flatten();
        track(
            &steps
                .find(|span| span.step_id == step_id)
                .map_or_default(|span| self.bar(span)),
        )
    }

    fn bar(&self, span: &StepSpan) -> Html {
        let (class, name) = match &span.kind {
            StepKind::Model { model, .. } => ("model", model),
            StepKind::Tool { tool, ok: false, .. } => ("bad", tool),
            StepKind::Tool { tool, .. } if tool == DELEGATE => ("waits", tool),
            StepKind::Tool { tool, .. } => ("tool", tool),
        };
        let (x, width) = self.extent(span.started_at, span.ended_at);
        html! { rect class=(class) x=(x) width=(width) height="12" {
            title { (name) ", " (humanize::duration(span.ended_at.0 - span.started_at.0)) }
        } }
    }

    /// Returns the position and the width of a period.
    fn extent(&self, start: Timestamp, end: Timestamp) -> (u64, u64) {
        let length = self.end.0.saturating_sub(self.start.0).max(1);
        let position = |at: Timestamp| (at.0.saturating_sub(self.start.0) * SCALE / length).min(SCALE);
        let x = position(start).min(SCALE - WIDTH_MIN);
        (x, position(end).saturating_sub(x).max(WIDTH_MIN))
    }
}

/// The bars only repeat the durations beside them, so screen readers skip them.
fn track(bars: &Html) -> Html {
    html! { svg.track viewBox={ "0 0 " (SCALE) " 12" } preserveAspectRatio="none" aria-hidden="true" { (bars) } }
}
