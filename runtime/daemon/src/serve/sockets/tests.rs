//! Tests of the daemon's Unix socket: its permissions, the limit on its path, and the replacement of a stale socket.

use super::*;

/// A folder whose socket has a path of this length.
fn folder(place: &Path, socket_bytes: usize) -> PathBuf {
    let rest = place.canonicalize().expect("a folder").join("anthill.sock");
    let name = "d".repeat(socket_bytes - rest.as_os_str().len() - 1);
    let folder = place.join(name);
    fs::create_dir(&folder).expect("a folder");
    folder
}

#[tokio::test]
async fn socket_path_length_is_limited() {
    // Some systems have a long path to their folder for temporary files.
    let place = tempfile::tempdir_in("/tmp").expect("a folder");
    let fitting = folder(place.path(), SOCKET_BYTES_MAX);
    let (_listener, file) = listen_for_owner(&fitting).expect("its path fits");
    assert_eq!(file.path.as_os_str().len(), SOCKET_BYTES_MAX);
    let long = folder(place.path(), SOCKET_BYTES_MAX + 1);
    let problem = listen_for_owner(&long).err().expect("its path is too long");
    assert_eq!(problem.code, &codes::DATA_NOT_WRITABLE);
    assert!(problem.message.contains("--data-dir"), "{problem}");
}

#[tokio::test]
async fn stale_socket_is_replaced_and_shutdown_removes_it() {
    let place = tempfile::tempdir().expect("a folder");
    let (first, left) = listen_for_owner(place.path()).expect("a free folder");
    let (_listener, file) = listen_for_owner(place.path()).expect("the old one is replaced");
    let about = fs::metadata(&file.path).expect("there is a socket");
    assert_eq!(
        about.permissions().mode() & 0o777,
        0o600,
        "only its owner can reach it"
    );
    let path = left.path.clone();
    // The daemon that has lost its directory ends as well.
    drop(left);
    drop(first);
    assert!(path.exists(), "it is another one's now");
    drop(file);
    assert!(!path.exists());
}
