//! A loopback listener that runs on its own thread and runtime.
//!
//! It serves both synchronous and asynchronous tests, and keeps working while the clock of the test's runtime is
//! paused.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::thread::JoinHandle;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// A running listener. Dropping it ends the thread and every connection.
#[derive(Debug)]
pub(crate) struct Acceptor {
    address: SocketAddr,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Acceptor {
    /// Listens on a free port, and runs `serve` for each connection.
    pub(crate) fn start<F>(
        name: &str,
        mut serve: impl FnMut(TcpStream) -> F + Send + 'static,
    ) -> io::Result<Self>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (stop, mut stopped) = oneshot::channel();
        let accept = async move {
            let listener = TcpListener::from_std(listener).expect("the listener is not blocking");
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    _ = &mut stopped => return,
                    accepted = listener.accept() => {
                        if let Ok((client, _)) = accepted {
                            connections.spawn(serve(client));
                        }
                    }
                    Some(_) = connections.join_next() => {}
                }
            }
        };
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || runtime.block_on(accept))?;
        let running = Some((stop, thread));
        Ok(Self { address, running })
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            // An error means that the thread has ended already.
            let _ = stop.send(());
            let _ = thread.join();
        }
    }
}
