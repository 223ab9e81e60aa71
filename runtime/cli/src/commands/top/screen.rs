//! Terminal input and output for `anthill top`.
//!
//! Only changed cells are redrawn. A drop guard restores the terminal, even if the command fails or panics.

use std::io::{self, PipeReader, PipeWriter, Stdout};
use std::thread::{Builder, JoinHandle};

use ratatui::backend::{Backend as _, CrosstermBackend};
use ratatui::buffer::Buffer;
use ratatui::crossterm::cursor::{Hide, Show};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{
    EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use ratatui::layout::Rect;
use ratatui::style::Color;
use ratatui::text::Text;
use ratatui::widgets::Widget as _;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use tokio::sync::mpsc;

use super::keys::{Key, parse_keys};

/// The number of keyboard reads that can be queued.
const KEY_QUEUE_CAPACITY: usize = 16;

/// The terminal's screen and keyboard.
pub(super) struct TopTerminal {
    backend: CrosstermBackend<Stdout>,
    /// The current contents of the screen.
    shown: Buffer,
    is_coloured: bool,
    keyboard: Keyboard,
    _guard: TerminalGuard,
}

impl TopTerminal {
    /// Takes over the terminal, which must be connected to both standard input and standard output.
    pub(super) fn open() -> io::Result<Self> {
        let taken = TerminalGuard::acquire()?;
        Ok(Self {
            backend: CrosstermBackend::new(io::stdout()),
            shown: Buffer::empty(Rect::ZERO),
            is_coloured: anstream::AutoStream::choice(&io::stdout()) != anstream::ColorChoice::Never,
            keyboard: Keyboard::open()?,
            _guard: taken,
        })
    }

    pub(super) fn area(&self) -> io::Result<Rect> {
        Ok(self.backend.size()?.into())
    }

    /// Draws a page of size `area`.
    pub(super) fn show(&mut self, page: &Text<'_>, area: Rect) -> io::Result<()> {
        if area != self.shown.area {
            self.backend.clear()?;
            self.shown = Buffer::empty(area);
        }
        let mut next = Buffer::empty(area);
        page.render(area, &mut next);
        if !self.is_coloured {
            for cell in &mut next.content {
                cell.fg = Color::Reset;
                cell.bg = Color::Reset;
            }
        }
        self.backend.draw(self.shown.diff(&next).into_iter())?;
        self.backend.flush()?;
        self.shown = next;
        Ok(())
    }

    /// Waits for keys. Returns `None` if the terminal was closed.
    pub(super) async fn next_keys(&mut self) -> Option<Vec<Key>> {
        self.keyboard.keys.recv().await
    }
}

/// A thread that reads the keyboard until this value is dropped.
struct Keyboard {
    keys: mpsc::Receiver<Vec<Key>>,
    /// Closing this pipe stops the thread.
    stop_pipe: Option<PipeWriter>,
    thread: Option<JoinHandle<()>>,
}

impl Keyboard {
    fn open() -> io::Result<Self> {
        let (sender, keys) = mpsc::channel(KEY_QUEUE_CAPACITY);
        let (stopped, stay) = io::pipe()?;
        let thread = Builder::new().name("anthill-keyboard".to_owned());
        Ok(Self {
            keys,
            stop_pipe: Some(stay),
            thread: Some(thread.spawn(move || read_keys(&stopped, &sender))?),
        })
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        self.keys.close();
        drop(self.stop_pipe.take());
        if let Some(thread) = self.thread.take() {
            // Ignore a panic in the thread, because the terminal must still be restored.
            let _ = thread.join();
        }
    }
}

/// Reads keys until the pipe `stopped` or the terminal is closed.
fn read_keys(stopped: &PipeReader, keys: &mpsc::Sender<Vec<Key>>) {
    let keyboard = io::stdin();
    loop {
        let mut asked = [
            PollFd::new(&keyboard, PollFlags::IN),
            PollFd::new(stopped, PollFlags::IN),
        ];
        let has_come = retry_on_intr(|| poll(&mut asked, None));
        if has_come.is_err() || !asked[1].revents().is_empty() {
            return;
        }
        let mut bytes = [0_u8; 256];
        let Ok(length @ 1..) = rustix::io::read(&keyboard, &mut bytes) else {
            return;
        };
        if keys.blocking_send(parse_keys(&bytes[..length])).is_err() {
            return;
        }
    }
}

/// Keeps the terminal in raw mode on the alternate screen, and restores it on drop.
struct TerminalGuard;

impl TerminalGuard {
    fn acquire() -> io::Result<Self> {
        enable_raw_mode()?;
        let taken = Self;
        execute!(io::stdout(), EnterAlternateScreen, Hide)?;
        Ok(taken)
    }
}

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        // Ignore errors: a closed terminal needs no restoring.
        let _ = execute!(io::stdout(), Show, LeaveAlternateScreen);
        let _ = disable_raw_mode();
    }
}
