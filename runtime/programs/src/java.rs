//! Points Java, which ignores `TMPDIR` and `HOME`, at a program's scratch directory, however Java is started.

use std::path::Path;

/// The variable from which every JVM takes options.
pub(crate) const OPTIONS: &str = "JAVA_TOOL_OPTIONS";

/// Returns the value for [`OPTIONS`]. Any options in the `given` variables come last, so they take precedence.
pub(crate) fn options(scratch: &Path, given: &[(String, String)]) -> String {
    // Java has quotes like a shell's, but no escapes.
    let scratch = scratch.to_string_lossy().replace('"', r#""'"'""#);
    let own = given.iter().find(|(name, _)| name == OPTIONS);
    let own = own.map_or("", |(_, value)| value);
    format!("-Djava.io.tmpdir=\"{scratch}\" -Duser.home=\"{scratch}\" {own}")
}

/// Removes the JVM's `Picked up JAVA_TOOL_OPTIONS` line from error output.
pub(crate) fn without_notice(errors: &str) -> String {
    let notice = format!("Picked up {OPTIONS}:");
    let lines = errors.split_inclusive('\n');
    lines.filter(|line| !line.starts_with(&notice)).collect()
}

#[cfg(test)]
mod tests;
