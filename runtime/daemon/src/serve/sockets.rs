//! Where callers come in: the socket in the data directory, and the port for callers with a key.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use tokio::net::{TcpListener, UnixListener};

use crate::boot;

/// Longest path of a socket, in bytes: systems have room for 104 to 108, with a zero at the end.
const SOCKET_BYTES_MAX: usize = 100;

/// The file of a socket. It goes when the daemon lets go of it, unless another daemon has put its own there: one that gives
/// the data directory back for a moment may lose it.
pub(super) struct SocketFile {
    /// Where it lies.
    pub(super) path: PathBuf,
    inode: u64,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let is_own = fs::metadata(&self.path).is_ok_and(|about| about.ino() == self.inode);
        if is_own {
            // A person may remove it at the same time.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Opens the socket in the data directory, which only the daemon's own user can reach. The directory is held, so a
/// socket that lies there is left over from a daemon that was killed.
pub(super) fn listen_for_owner(data_dir: &Path) -> Result<(UnixListener, SocketFile), UserError> {
    let refused = |why: &dyn std::fmt::Display| {
        let message = format!(
            "cannot create a socket in the data directory `{}`: {why}",
            data_dir.display()
        );
        UserError::new(&codes::DATA_NOT_WRITABLE, message)
    };
    let path = boot::socket_of(data_dir).map_err(|error| refused(&error))?;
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

/// Opens a port, and answers which one it got.
pub(super) async fn listen_at(address: SocketAddr) -> Result<(TcpListener, SocketAddr), UserError> {
    let refused = |error: io::Error| {
        let message =
            format!("cannot listen on {address}: {error}: expected a free local address in `serve.listen`");
        UserError::new(&codes::SPEC_VALUE, message)
    };
    let listener = TcpListener::bind(address).await.map_err(refused)?;
    let address = listener.local_addr().map_err(refused)?;
    Ok((listener, address))
}

#[cfg(test)]
mod tests;
