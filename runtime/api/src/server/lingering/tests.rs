//! Tests of lingering close: a client that is still sending is drained for a while, so that it can read the response.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;

/// Room of a connection in each direction.
const ROOM_BYTES: usize = 64;

fn connected() -> (LingeringClose<DuplexStream>, DuplexStream) {
    let (server, client) = tokio::io::duplex(ROOM_BYTES);
    (LingeringClose::new(server), client)
}

#[tokio::test(start_paused = true)]
async fn shutdown_drains_a_sending_client() {
    let (mut server, mut client) = connected();
    client.write_all(&[7; ROOM_BYTES]).await.expect("there is room");
    let sending = async {
        let rest = vec![7; 100 * ROOM_BYTES];
        client.write_all(&rest).await.expect("the server reads on");
        let mut told = Vec::new();
        client.read_to_end(&mut told).await.expect("nothing breaks");
        client.shutdown().await.expect("nothing breaks");
        told
    };
    let ending = async {
        server.write_all(b"no").await.expect("there is room");
        server.shutdown().await.expect("nothing breaks");
    };
    let (told, ()) = tokio::join!(sending, ending);
    assert_eq!(told, b"no");
}

#[tokio::test(start_paused = true)]
async fn draining_times_out() {
    let (mut server, mut client) = connected();
    client.write_all(b"and").await.expect("there is room");
    let second = Duration::from_secs(1);
    let early = time::timeout(LINGER_TIME_MAX.saturating_sub(second), server.shutdown()).await;
    assert!(early.is_err(), "it may go on");
    let late = time::timeout(2 * second, server.shutdown()).await;
    assert!(late.is_ok(), "its time is over");
}

#[tokio::test(start_paused = true)]
async fn writing_to_a_stalled_client_times_out() {
    let (mut server, mut client) = connected();
    let second = Duration::from_secs(1);
    server.write_all(&[7; ROOM_BYTES]).await.expect("there is room");
    // What it takes gives it new time.
    for _ in 0..2 {
        let early = time::timeout(WRITE_TIMEOUT.saturating_sub(second), server.write_u8(7)).await;
        assert!(early.is_err(), "it may go on");
        client.read_u8().await.expect("there is an answer");
        server.write_u8(7).await.expect("there is room again");
    }
    let late = time::timeout(WRITE_TIMEOUT + second, server.write_u8(7)).await;
    let broken = late.expect("its time is over").expect_err("nothing was taken");
    assert_eq!(broken.kind(), io::ErrorKind::TimedOut);
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_is_closed_immediately() {
    let (mut server, _client) = connected();
    let ended = time::timeout(Duration::from_millis(1), server.shutdown()).await;
    assert!(ended.is_ok());
}
