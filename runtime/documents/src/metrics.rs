//! The metrics of this crate. Their names have the prefix `anthill_tools_` for compatibility.

use metrics::{Unit, counter, describe_counter};

/// Scanned input files, by `outcome` (`document` or `skipped`).
pub const FILES: &str = "anthill_tools_files_total";
/// Bytes of scanned input files.
pub const FILE_BYTES: &str = "anthill_tools_file_bytes_total";

/// Describes the metrics to the installed recorder, and initializes them so that their first increase is visible.
pub fn describe() {
    describe_counter!(
        FILES,
        "Input files scanned, by `outcome` (document or skipped). Moves when a job with inputs starts."
    );
    describe_counter!(
        FILE_BYTES,
        Unit::Bytes,
        "Bytes of input files scanned. Moves when a job with inputs starts."
    );
    counter!(FILE_BYTES).increment(0);
    for outcome in ["document", "skipped"] {
        counter!(FILES, "outcome" => outcome).increment(0);
    }
}
