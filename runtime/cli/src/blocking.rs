//! Runs a command's future on a Tokio runtime.

use std::pin::{Pin, pin};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use rustix::process::Signal;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use crate::console::CommandFailure;
use crate::open_files;

/// Runs a read-only command on the current thread.
pub(crate) fn block_on<T>(
    future: impl Future<Output = Result<T, CommandFailure>>,
) -> Result<T, CommandFailure> {
    run(&mut Builder::new_current_thread(), future)
}

/// Runs a command on a multi-threaded runtime.
pub(crate) fn block_on_all_cores<T>(
    future: impl Future<Output = Result<T, CommandFailure>>,
) -> Result<T, CommandFailure> {
    run(Builder::new_multi_thread().thread_name("anthill-worker"), future)
}

fn run<T>(
    builder: &mut Builder,
    future: impl Future<Output = Result<T, CommandFailure>>,
) -> Result<T, CommandFailure> {
    let mut output = None;
    let future = Box::pin(future);
    drive(builder, pin!(async { output = Some(future.await) }))?;
    output.expect("the future has completed")
}

/// Runs `future` on a new runtime. Not generic, so that Tokio's schedulers are compiled once instead of per command.
fn drive(builder: &mut Builder, future: Pin<&mut dyn Future<Output = ()>>) -> Result<(), CommandFailure> {
    open_files::raise_limit()?;
    let runtime = builder.enable_all().build().map_err(|error| {
        UserError::new(&codes::DEFECT, format!("cannot start the async runtime: {error}"))
    })?;
    runtime.block_on(async {
        // A write beyond `ulimit -f` must fail with an error code. Without a listener, SIGXFSZ would kill the process.
        let _listener = signal(SignalKind::from_raw(Signal::XFSZ.as_raw()));
        future.await;
    });
    Ok(())
}

/// Returns the lines of standard input. A dedicated thread reads them, because a pending Tokio read would block the
/// runtime's shutdown.
pub(crate) fn input_lines() -> tokio::sync::mpsc::Receiver<String> {
    let (sender, lines) = tokio::sync::mpsc::channel(1);
    let _ = std::thread::Builder::new().spawn(move || {
        let mut lines = std::io::BufRead::split(std::io::stdin().lock(), b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.blocking_send(String::from_utf8_lossy(&line).trim_end().to_owned()))
    });
    lines
}
