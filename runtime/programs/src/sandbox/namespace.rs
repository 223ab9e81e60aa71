//! The network namespace of a program with a host list. It has only a loopback interface, on which the proxy listens.
//!
//! A socket stays in the namespace in which it was created, so the proxy accepts connections inside and opens its own
//! outside. Landlock cannot replace this: it restricts TCP by port only, so the program could reach every host on the
//! proxy's port.

use std::io;
use std::net::TcpListener;

use anthill_contracts::fault::is_out_of_descriptors;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use rustix::thread::UnshareFlags;

use crate::proxy::ADDRESS;

/// The size of a netlink header.
const HEADER_BYTES: usize = 16;

/// The index of the loopback interface in every namespace.
const LOOPBACK: u32 = 1;

/// Moves this thread into a new network namespace, and returns the listener for its proxy. Requires `CAP_SYS_ADMIN`.
pub(super) fn enter() -> io::Result<TcpListener> {
    unshare(UnshareFlags::NEWNET)?;
    raise_loopback()?;
    TcpListener::bind(ADDRESS)
}

/// Gains the privilege for [`enter`] in a new user namespace. The process must have only one thread.
///
/// No ID is mapped, so the next `exec` drops the privilege. The program appears as `nobody` to itself and keeps its file access.
pub(super) fn gain_privilege() -> io::Result<()> {
    unshare(UnshareFlags::NEWUSER)
}

/// Wraps `cause` in the error for a machine that cannot isolate a program. Running out of descriptors is temporary, so
/// that error is returned unchanged.
pub(super) fn isolation_error(cause: io::Error) -> io::Error {
    if is_out_of_descriptors(&cause) {
        return cause;
    }
    io::Error::other(format!(
        "a host list in `may.network` cannot be enforced here: failed to isolate a network namespace: {cause}; allow user and \
         network namespaces for anthill, use an HTTP tool, or set `may.network` to `true` to allow every host"
    ))
}

#[expect(deprecated, reason = "it is unsound only with `FILES`, which is never passed")]
pub(super) fn unshare(flags: UnshareFlags) -> io::Result<()> {
    Ok(rustix::thread::unshare(flags)?)
}

/// The equivalent of `ip link set lo up`.
pub(super) fn raise_loopback() -> io::Result<()> {
    let flags = u16::try_from(libc::NLM_F_REQUEST | libc::NLM_F_ACK).map_err(io::Error::other)?;
    let request: [&[u8]; 8] = [
        // `nlmsghdr`: total length, type, flags, sequence number and sender.
        &32_u32.to_ne_bytes(),
        &libc::RTM_NEWLINK.to_ne_bytes(),
        &flags.to_ne_bytes(),
        &[0; 8],
        // `ifinfomsg`: family and device type, index, flags, and the mask of flags to change.
        &[0; 4],
        &LOOPBACK.to_ne_bytes(),
        &libc::IFF_UP.to_ne_bytes(),
        &libc::IFF_UP.to_ne_bytes(),
    ];
    let socket = socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        None,
    )?;
    rustix::io::write(&socket, &request.concat())?;
    // The reply is a header and a negated error number; the rest is discarded.
    let mut reply = [0; HEADER_BYTES + 4];
    rustix::io::read(&socket, &mut reply)?;
    let [.., a, b, c, d] = reply;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(-error)),
    }
}
