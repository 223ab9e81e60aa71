//! Progress bars: a header, one bar for each plan node, and a footer with workers, tokens and cost.

use std::time::Duration;

use anthill_contracts::id::TaskId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::model::ModelDelta;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::display;
use crate::view::lines;
use crate::view::progress::{NodeProgress, ProgressNote, ProgressTracker};

/// The maximum number of bars. The footer counts the remaining nodes of a larger plan.
const BARS_MAX: usize = 12;

/// The interval at which the spinner and the elapsed time are redrawn.
const TICK: Duration = Duration::from_millis(200);

/// The maximum length of a node's name next to its bar.
const NAME_CHARS_MAX: usize = 20;

/// The progress bars of one job.
pub(super) struct JobProgressBars {
    bars: MultiProgress,
    header: ProgressBar,
    nodes: Vec<ProgressBar>,
    footer: ProgressBar,
}

impl JobProgressBars {
    /// Draws the header and the footer.
    pub(super) fn new(bars: MultiProgress) -> Self {
        let header = bars.add(ProgressBar::new_spinner().with_style(style("{spinner} {wide_msg} {elapsed}")));
        header.enable_steady_tick(TICK);
        let footer = bars.add(ProgressBar::new_spinner().with_style(style("  {wide_msg}")));
        Self {
            bars,
            header,
            nodes: Vec::new(),
            footer,
        }
    }

    /// Shows `text` in the header until the job is known.
    pub(super) fn set_initial_message(&self, text: &'static str) {
        self.header.set_message(text);
    }

    /// Updates the bars, and prints important notes above them.
    pub(super) fn show(&mut self, progress: &ProgressTracker, notes: &[ProgressNote]) {
        if notes.iter().any(|note| {
            matches!(
                note,
                ProgressNote::Planned { .. } | ProgressNote::Replanned { .. }
            )
        }) {
            self.rebuild_bars(progress);
        }
        for note in notes {
            if is_noteworthy(note) {
                self.println(&lines::format_note(note));
            }
        }
        self.update_header(progress);
        self.update(progress);
    }

    /// Updates the bars for events from before the watch began, without printing `notes`.
    pub(super) fn replay(&mut self, progress: &ProgressTracker, notes: &[ProgressNote]) {
        if notes.iter().any(|note| {
            matches!(
                note,
                ProgressNote::Planned { .. } | ProgressNote::Replanned { .. }
            )
        }) {
            self.rebuild_bars(progress);
        }
        self.update_header(progress);
        self.update(progress);
        self.nodes.iter().for_each(ProgressBar::reset_eta);
    }

    fn update_header(&self, progress: &ProgressTracker) {
        if let Some(title) = progress.title() {
            self.header
                .set_message(format!("{}  {}  {}", title.name, title.job_id, title.model));
        }
    }

    /// Creates a bar for each plan node, replacing the existing ones.
    pub(super) fn rebuild_bars(&mut self, progress: &ProgressTracker) {
        for bar in self.nodes.drain(..) {
            bar.finish_and_clear();
        }
        let template = progress.rows().map_or(
            "  {prefix:20} {bar:24} {pos:>6}/{len:6} {msg}",
            |_| "  {prefix} {bar:24} {pos}/{len}  {eta} left  {msg}",
        );
        for node in progress.nodes().iter().take(BARS_MAX) {
            // Keep the bar hidden until it is added to the `MultiProgress`, because a standalone bar would
            // draw over the others.
            let bar = ProgressBar::with_draw_target(node.total, ProgressDrawTarget::hidden())
                .with_style(style(template).progress_chars("=> "))
                .with_prefix(display::shorten(&node.id, NAME_CHARS_MAX));
            self.nodes.push(self.bars.insert_before(&self.footer, bar));
        }
    }

    fn update(&self, progress: &ProgressTracker) {
        let nodes = progress.nodes();
        for (bar, node) in self.nodes.iter().zip(&nodes) {
            bar.set_length(node.total.unwrap_or(0));
            bar.set_position(node.ended());
            bar.set_message(bar_message(node));
        }
        let mut foot = vec![match progress.rows() {
            Some(_) => display::cost(&progress.spent()),
            None => format!(
                "{} running, {}",
                progress.running(),
                display::cost(&progress.spent())
            ),
        }];
        let calls = progress.calls();
        for (count, state) in [
            (calls.waiting, "waiting for approval"),
            (calls.in_doubt, "in doubt"),
        ] {
            foot.extend((count > 0).then(|| format!("{} {state}", display::count(count))));
        }
        let saved = progress.saved();
        if !saved.is_zero() && progress.rows().is_none() {
            foot.push(format!("reuse saved {}", display::cost(&saved)));
        }
        if nodes.len() > BARS_MAX {
            let more = (nodes.len() - BARS_MAX) as u64;
            foot.push(format!("{} more", display::count_with_noun(more, "node")));
        }
        self.footer.set_message(foot.join("; "));
    }

    /// Ticks the footer while a response streams, and prints a line for each retry.
    pub(super) fn show_delta(&self, progress: &ProgressTracker, task_id: TaskId, delta: &ModelDelta) {
        match delta {
            ModelDelta::Text(_) | ModelDelta::Relayed(_) => self.footer.tick(),
            ModelDelta::Retry { attempt, wait } => {
                let wait = display::duration(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
                let task = progress.name_of(task_id);
                self.println(&format!(
                    "{task}: model call attempt {attempt} failed, retrying in {wait}"
                ));
            }
        }
    }

    /// Prints a line above the bars.
    pub(super) fn println(&self, text: &str) {
        // A closed standard error must not affect the job.
        let _ = self.bars.println(display::sanitize_text(text));
    }

    /// Removes the bars, so that only the summary remains.
    pub(super) fn close(self) {
        // Stop the header's ticker first, or it would redraw the header after the clear.
        self.header.disable_steady_tick();
        let _ = self.bars.clear();
    }
}

/// Returns the text next to a node's bar, with the counts and details that the bar cannot show.
fn bar_message(node: &NodeProgress) -> String {
    let mut parts = Vec::new();
    for (number, word) in [
        (node.running, "running"),
        (node.reused, "reused"),
        (node.failed, "failed"),
    ] {
        if number > 0 {
            parts.push(format!("{} {word}", display::count(number)));
        }
    }
    parts.extend_from_slice(&node.details);
    parts.join(", ")
}

/// Whether a note needs its own line in addition to the bars.
fn is_noteworthy(note: &ProgressNote) -> bool {
    match note {
        ProgressNote::TaskEnded(end) => end.status != TaskStatus::Succeeded,
        ProgressNote::Call { state, .. } => !matches!(state, CallState::Done | CallState::Drafted),
        ProgressNote::Compensating
        | ProgressNote::Table(_)
        | ProgressNote::PlanRefused { .. }
        | ProgressNote::Replanned { .. }
        | ProgressNote::Invalidated { .. }
        | ProgressNote::Rejected { .. }
        | ProgressNote::Escalated { .. }
        | ProgressNote::Retried { .. }
        | ProgressNote::Asked { .. }
        | ProgressNote::Answered { .. }
        | ProgressNote::Exhausted(_) => true,
        ProgressNote::Submitted(_)
        | ProgressNote::Rows(..)
        | ProgressNote::Resumed { .. }
        | ProgressNote::Planned { .. }
        | ProgressNote::Expanded { .. }
        | ProgressNote::Skipped { .. } => false,
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates are constants of this file")
}

#[cfg(test)]
mod tests;
