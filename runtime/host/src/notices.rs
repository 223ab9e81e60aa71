//! Notices for the operator: log lines that no filter hides.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::config::LogFormat;
use crate::display;

/// Whether the log format is JSON. Notices are interleaved with log lines, so they must use the same format.
static HAS_JSON_LOG: AtomicBool = AtomicBool::new(false);

/// Makes subsequent notices use this log format.
pub fn set_log_format(format: LogFormat) {
    HAS_JSON_LOG.store(format == LogFormat::Json, Ordering::Relaxed);
}

/// Reports a problem in the log, or as a notice if the log hides warnings, as it does by default outside a daemon.
pub fn warning(text: &str) {
    if tracing::enabled!(tracing::Level::WARN) {
        tracing::warn!("{}", display::sanitize_line(text));
    } else {
        notice(&format!("warning: {text}"));
    }
}

/// Prints a status line to standard error, so that it stays out of the command's results.
pub fn notice(text: &str) {
    let line = if HAS_JSON_LOG.load(Ordering::Relaxed) {
        json!({ "level": "INFO", "message": text }).to_string()
    } else {
        display::sanitize_line(text).into_owned()
    };
    // If standard error is closed, there is nowhere to report the failure.
    let _ = writeln!(io::stderr().lock(), "{line}");
}
