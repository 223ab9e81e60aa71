//! The terminal while `anthill top` has it.
//!
//! What changes on the screen is written, and nothing else. The terminal is given back as it was by a value that goes out of
//! scope, so also where the command fails or panics.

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

use super::keys::{Key, pressed};

/// Reads of the keyboard that may wait to be taken in.
const READS: usize = 16;

/// The screen and the keyboard.
pub(super) struct Screen {
    backend: CrosstermBackend<Stdout>,
    /// What stands on the screen.
    shown: Buffer,
    is_coloured: bool,
    keyboard: Keyboard,
    _taken: Taken,
}

impl Screen {
    /// Takes the terminal, to which both standard streams lead.
    pub(super) fn open() -> io::Result<Self> {
        let taken = Taken::take()?;
        Ok(Self {
            backend: CrosstermBackend::new(io::stdout()),
            shown: Buffer::empty(Rect::ZERO),
            is_coloured: anstream::AutoStream::choice(&io::stdout()) != anstream::ColorChoice::Never,
            keyboard: Keyboard::open()?,
            _taken: taken,
        })
    }

    /// Its size now.
    pub(super) fn area(&self) -> io::Result<Rect> {
        Ok(self.backend.size()?.into())
    }

    /// Shows a page of this size.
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

    /// Waits for keys; nothing comes where the terminal is gone.
    pub(super) async fn keys(&mut self) -> Option<Vec<Key>> {
        self.keyboard.keys.recv().await
    }
}

/// A thread that reads the keyboard, and ends when this goes out of scope.
struct Keyboard {
    keys: mpsc::Receiver<Vec<Key>>,
    /// The thread ends where this one is gone.
    stay: Option<PipeWriter>,
    thread: Option<JoinHandle<()>>,
}

impl Keyboard {
    fn open() -> io::Result<Self> {
        let (sender, keys) = mpsc::channel(READS);
        let (stopped, stay) = io::pipe()?;
        let thread = Builder::new().name("anthill-keyboard".to_owned());
        Ok(Self {
            keys,
            stay: Some(stay),
            thread: Some(thread.spawn(move || read(&stopped, &sender))?),
        })
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        self.keys.close();
        drop(self.stay.take());
        if let Some(thread) = self.thread.take() {
            // Where it has panicked, the terminal has to be given back all the same.
            let _ = thread.join();
        }
    }
}

/// Reads keys until it is stopped, or the terminal is gone.
fn read(stopped: &PipeReader, keys: &mpsc::Sender<Vec<Key>>) {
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
        if keys.blocking_send(pressed(&bytes[..length])).is_err() {
            return;
        }
    }
}

/// A terminal that was taken. It is given back when this goes out of scope.
struct Taken;

impl Taken {
    fn take() -> io::Result<Self> {
        enable_raw_mode()?;
        let taken = Self;
        execute!(io::stdout(), EnterAlternateScreen, Hide)?;
        Ok(taken)
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        // Where the terminal is gone, there is nothing to give back.
        let _ = execute!(io::stdout(), Show, LeaveAlternateScreen);
        let _ = disable_raw_mode();
    }
}
