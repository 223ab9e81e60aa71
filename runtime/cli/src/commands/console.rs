//! `anthill console`: opens the web console with a one-time link, and runs a daemon if there is none.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use serde_json::json;

use super::serve::serve_with;
use crate::commands::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::{blocking, connect, display};

/// Prints a sign-in link, and opens it in a browser if `is_opened` is set.
pub(super) fn open(
    common: &GlobalOptions,
    is_opened: bool,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let show = async |console: &mut Console| {
        let Some(link) = connect::console_link(&setting).await? else {
            return Ok::<_, CommandFailure>(false);
        };
        if console.is_json() {
            console.object(&json!({ "url": link }))?;
        } else {
            console.line("Open this link within five minutes. It signs you in once:")?;
            console.line(format!("  {}", display::sanitize_line(&link)))?;
        }
        if is_opened && let Err(error) = open_in_browser(&link) {
            anthill_host::notices::warning(&format!(
                "cannot open a browser: {error}; open the link yourself"
            ));
        }
        Ok(true)
    };
    if blocking::block_on(show(console))? {
        return Ok(0);
    }
    serve_with(&setting, console, async |console| show(console).await.map(drop))
}

/// Opens a link in a browser. The link is passed through a private file, because every user of the machine
/// can read command lines.
#[expect(clippy::disallowed_methods, reason = "the user's choice of browser")]
pub(super) fn open_in_browser(link: &str) -> io::Result<()> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_desktop = variable("DISPLAY")
        .or_else(|| variable("WAYLAND_DISPLAY"))
        .is_some();
    let desktop = if cfg!(target_os = "macos") {
        Some("open")
    } else {
        has_desktop.then_some("xdg-open")
    };
    let is_plain = link.starts_with("http")
        && link
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"\"<>".contains(&byte));
    let Some(browser) = variable("BROWSER")
        .or(desktop.map(OsString::from))
        .filter(|_| is_plain)
    else {
        return Ok(());
    };
    let (mut file, path) = tempfile::Builder::new()
        .prefix("anthill-console-")
        .suffix(".html")
        .tempfile()?
        .keep()?;
    let link = link.replace('&', "&amp;");
    writeln!(
        file,
        "<!doctype html><meta http-equiv=\"refresh\" content=\"0;url={link}\"><title>anthill</title>"
    )?;
    let mut command = Command::new(browser);
    // Use a separate process group, so that Ctrl-C stops the daemon but not the browser.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    command
        .arg(path)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .map(drop)
}
