//! The demo's output. In a terminal, the live supervision tree is drawn below the narration. Otherwise only plain lines
//! are printed.

use std::io::IsTerminal as _;
use std::time::Duration;

use anthill_contracts::ports::actor_tree::NodeTree;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::sync::mpsc::Receiver;

use crate::console::{CommandFailure, Console};
use crate::view::actor_tree::{self, terminal_size};
use crate::{blocking, display};

/// The time after which an unanswered question counts as approved.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum width of a line of narration.
const WIDTH: usize = 80;
const LABEL_WIDTH: usize = 10;

pub(super) struct DemoScreen<'a> {
    console: &'a mut Console,
    live: Option<ProgressBar>,
    /// The user's input lines. Reading starts at the first prompt.
    input: Option<Receiver<String>>,
}

impl<'a> DemoScreen<'a> {
    pub(super) fn new(console: &'a mut Console) -> Self {
        let live = ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout());
        live.set_style(ProgressStyle::with_template("{msg}").expect("the template is valid"));
        Self {
            live: Some(live).filter(|live| !live.is_hidden() && !console.is_json()),
            console,
            input: None,
        }
    }

    /// Prints a labelled, wrapped paragraph.
    pub(super) fn print_paragraph(&mut self, label: &str, text: &str) -> Result<(), CommandFailure> {
        let width = terminal_size().map_or(WIDTH, |(width, _)| width.min(WIDTH));
        let mut lines = vec![format!("{label:LABEL_WIDTH$}")];
        for word in display::sanitize_line(text).split_whitespace() {
            match lines
                .last_mut()
                .filter(|line| line.chars().count() + word.chars().count() < width)
            {
                Some(line) => *line = format!("{line} {word}"),
                None => lines.push(format!("{:LABEL_WIDTH$} {word}", "")),
            }
        }
        self.print(&lines)
    }

    fn print(&mut self, lines: &[String]) -> Result<(), CommandFailure> {
        if self.console.is_json() {
            return Ok(());
        }
        let mut print = || lines.iter().try_for_each(|line| self.console.line(line));
        match &self.live {
            Some(live) => live.suspend(print),
            None => print(),
        }
    }

    /// Redraws the live tree.
    pub(super) fn draw(&self, nodes: &[NodeTree]) {
        if let Some(live) = &self.live {
            let (width, height) = terminal_size().unwrap_or((WIDTH, usize::MAX));
            let mut lines = actor_tree::render_lines(nodes, false, width.saturating_sub(1));
            lines.truncate(height.saturating_sub(3));
            live.set_message(format!(" \n{}", lines.join("\n")));
        }
    }

    /// Prints the tree once, unless it is drawn live.
    pub(super) fn print_snapshot(&mut self, nodes: &[NodeTree]) -> Result<(), CommandFailure> {
        if self.live.is_some() {
            return Ok(());
        }
        let lines = [
            vec![String::new()],
            actor_tree::render_lines(nodes, false, WIDTH),
            vec![String::new()],
        ];
        self.print(&lines.concat())
    }

    /// Prompts for the approval of a call. Returns `None` on a timeout, or if there is no terminal.
    pub(super) async fn prompt_approval(&mut self, call: &str) -> Result<Option<bool>, CommandFailure> {
        let Some(live) = self.live.as_ref().filter(|_| std::io::stdin().is_terminal()) else {
            return Ok(None);
        };
        // Hide the tree, because the echo of the answer would move the cursor and corrupt the next redraw.
        live.set_message("");
        let seconds = ANSWER_TIMEOUT.as_secs();
        self.print_paragraph("", &format!("Approve {call}? Press Enter, or type n and Enter to deny. The demo approves it after {seconds} s."))?;
        let typed = self.input.get_or_insert_with(blocking::input_lines);
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, typed.recv())
            .await
            .ok()
            .flatten();
        // Discard any partly typed line, so that it does not reach the shell after the demo exits.
        let _ = rustix::termios::tcflush(std::io::stdin(), rustix::termios::QueueSelector::IFlush);
        Ok(answer.map(|answer| matches!(answer.trim().to_lowercase().as_str(), "" | "y" | "yes")))
    }
}

impl Drop for DemoScreen<'_> {
    fn drop(&mut self) {
        if let Some(live) = &self.live {
            live.finish_and_clear();
        }
    }
}
