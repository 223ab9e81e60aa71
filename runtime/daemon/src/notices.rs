//! Notices for the operator: log lines that no filter hides.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::config::LogFormat;
use crate::words;

/// Whether the log is one of JSON objects. What notices say stands between its lines.
static HAS_JSON_LOG: AtomicBool = AtomicBool::new(false);

/// From now on notices have the form of this log.
pub fn follow_log(format: LogFormat) {
    HAS_JSON_LOG.store(format == LogFormat::Json, Ordering::Relaxed);
}

/// Reports a problem in the log, or as a notice if the log hides warnings, as it does by default outside a daemon.
pub fn warning(text: &str) {
    if tracing::enabled!(tracing::Level::WARN) {
        tracing::warn!("{}", words::name(text));
    } else {
        notice(&format!("warning: {text}"));
    }
}

/// Says something about what the program does on a line of the standard error stream, where no result is.
pub fn notice(text: &str) {
    let line = if HAS_JSON_LOG.load(Ordering::Relaxed) {
        json!({ "level": "INFO", "message": text }).to_string()
    } else {
        words::name(text).into_owned()
    };
    // Where the error stream is closed there is no reader left to tell.
    let _ = writeln!(io::stderr().lock(), "{line}");
}
