//! Logging to standard error. Progress bars are suspended for each write, so that a line never lands inside one.

use std::io::{self, Write};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_daemon::telemetry::{LogFilterHandle, log_filter};
use anthill_host::config::{LogFormat, TelemetryConfig};
use anthill_host::notices;
use indicatif::MultiProgress;
use tracing_subscriber::fmt::format::FmtSpan;

/// The default log filter for all commands but `serve`. It logs only warnings that appear nowhere else, because these
/// commands print their own errors.
const DEFAULT_LOG_FILTER: &str = "off,anthill_notice=warn";

/// Initializes logging. `bars` holds the terminal's progress bars.
pub(crate) fn start(config: &TelemetryConfig, bars: &MultiProgress) -> Result<LogFilterHandle, UserError> {
    let filter = log_filter(config, DEFAULT_LOG_FILTER)?;
    let bars = bars.clone();
    let coloured = anstream::AutoStream::choice(&io::stderr()) != anstream::ColorChoice::Never;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(coloured && config.log_format == LogFormat::Text)
        .with_span_events(FmtSpan::NONE)
        // The subscriber would report a failed write on the same broken stream, which panics. A daemon would
        // then exit whenever the reader of its log does.
        .log_internal_errors(false)
        .with_writer(move || LogWriter(bars.clone()));
    let (log, started) = match config.log_format {
        LogFormat::Text => {
            let builder = builder.with_filter_reloading();
            (
                LogFilterHandle::from_reload_handle(builder.reload_handle()),
                builder.try_init(),
            )
        }
        LogFormat::Json => {
            let builder = builder.json().flatten_event(true).with_filter_reloading();
            (
                LogFilterHandle::from_reload_handle(builder.reload_handle()),
                builder.try_init(),
            )
        }
    };
    started.map_err(|error| UserError::new(&codes::DEFECT, error))?;
    notices::set_log_format(config.log_format);
    Ok(log)
}

/// A writer to standard error that suspends the progress bars.
struct LogWriter(MultiProgress);

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.suspend(|| io::stderr().lock().write(bytes))
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.suspend(|| io::stderr().lock().write_all(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
