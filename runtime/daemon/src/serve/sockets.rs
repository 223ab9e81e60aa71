//! The daemon's listeners: the Unix socket in the data directory, and the TCP port for callers with an API key.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use tokio::net::{TcpListener, UnixListener};

use crate::boot;

/// Maximum length of a socket path. Systems allow 104 to 108 bytes, including the terminating NUL.
const SOCKET_BYTES_MAX: usize = 100;

/// A socket file that is removed on drop, unless another daemon has replaced it. That can happen if this daemon briefly
/// releases the data directory.
pub(super) struct SocketFile {
    pub(super) path: PathBuf,
    inode: u64,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let is_own = fs::metadata(&self.path).is_ok_and(|about| about.ino() == self.inode);
        if is_own {
            // Someone else may have just removed it.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Binds the Unix socket in the data directory, accessible only to the daemon's user. The directory is locked, so an
/// existing socket was left by a killed daemon and is replaced.
pub(super) fn listen_for_owner(data_dir: &Path) -> Result<(UnixListener, SocketFile), UserError> {
    let refused = |why: &dyn std::fmt::Display| {
        let message = format!(
            "cannot create a socket in the data directory `{}`: {why}",
            data_dir.display()
        );
        UserError::new(&codes::DATA_NOT_WRITABLE, message)
    };
    let path = boot::socket_path(data_dir).map_err(|error| refused(&error))?;
    let bytes = path.as_os_str().len();
    if bytes > SOCKET_BYTES_MAX {
        return Err(refused(&format!(
            "the socket path would be {bytes} bytes long, but the limit is {SOCKET_BYTES_MAX}; use a \
             shorter path for `--data-dir`"
        )));
    }
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(refused(&error)),
        _ => {}
    }
    let listener = UnixListener::bind(&path).map_err(|error| refused(&error))?;
    let about = fs::metadata(&path).map_err(|error| refused(&error))?;
    let file = SocketFile {
        path,
        inode: about.ino(),
    };
    fs::set_permissions(&file.path, Permissions::from_mode(0o600)).map_err(|error| refused(&error))?;
    Ok((listener, file))
}

/// Binds a TCP listener and returns it with its actual address.
pub(super) async fn listen_at(address: SocketAddr) -> Result<(TcpListener, SocketAddr), UserError> {
    let rejected = |error: io::Error| {
        let message =
            format!("cannot listen on {address}: {error}: expected a free local address in `serve.listen`");
        UserError::new(&codes::SPEC_VALUE, message)
    };
    let listener = TcpListener::bind(address).await.map_err(rejected)?;
    let address = listener.local_addr().map_err(rejected)?;
    Ok((listener, address))
}

#[cfg(test)]
mod tests;
