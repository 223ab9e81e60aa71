//! Tests of node authentication and the errors on both sides, of persistence across restarts, and of a daemon reloading
//! changes made by commands.

use std::fs;

use anthill_contracts::ports::fleet::PeerCard;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::testing::{ManualClock, NOW, enrol, fleet, folder};
use crate::tls::{describe_connection_error, server_name};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Has a node dial another one over TLS, and answers why there is no link: as the first says it, and as the other does.
async fn meet(dialling: &Credentials, listening: &Credentials) -> [String; 2] {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it has one");
    let accept = async {
        let (stream, _) = listener.accept().await.expect("it is dialled");
        let accepting = TlsAcceptor::from(listening.server_config()).accept(stream);
        let mut stream = match accepting.await {
            Ok(stream) => stream,
            Err(error) => return describe_connection_error(&error),
        };
        let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let identity = listening.identify(shown).expect("the handshake knows it");
        assert_eq!(identity.node, dialling.node());
        stream.write_all(b"!").await.expect("the other end reads");
        stream.flush().await.expect("the other end reads");
        String::new()
    };
    let dial = async {
        let stream = TcpStream::connect(address).await.expect("it listens");
        let connector = TlsConnector::from(dialling.client_config(LinkClass::Control));
        // The other end looks at the certificate of this one when the handshake is over for this one.
        let heard = match connector.connect(server_name(), stream).await {
            Ok(mut stream) => stream.read_u8().await.map(|_| ()),
            Err(error) => Err(error),
        };
        heard.map_or_else(|error| describe_connection_error(&error), |()| String::new())
    };
    let (dialled, accepted) = tokio::join!(dial, accept);
    [dialled, accepted]
}

async fn check(dialling: &Credentials, listening: &Credentials, expected: [&str; 2]) {
    let told = meet(dialling, listening).await;
    for (told, expected) in told.iter().zip(expected) {
        assert!(
            told.starts_with(expected) && told.is_empty() == expected.is_empty(),
            "`{told}` instead of `{expected}`"
        );
    }
}

#[tokio::test]
async fn only_unrevoked_nodes_of_one_fleet_connect() {
    let nodes = fleet(3);
    check(&nodes[1], &nodes[0], ["", ""]).await;
    check(&nodes[1], &nodes[2], ["", ""]).await;

    let foreign = "the other node belongs to another fleet";
    check(&nodes[1], &fleet(1)[0], [foreign, foreign]).await;

    nodes[0].revoke_node(2).expect("it keeps the authority");
    let told = [
        "the other node says that this one was revoked",
        "the other node was revoked",
    ];
    check(&nodes[1], &nodes[0], told).await;
    check(&nodes[0], &nodes[1], [told[1], told[0]]).await;
}

#[tokio::test]
async fn expiry_and_clock_skew_are_reported_on_both_sides() {
    let clock = ManualClock::at(NOW);
    let created = Credentials::create(&folder(), 1, "one", Arc::clone(&clock) as _);
    let keeper = created.expect("the folder is new");
    let node = enrol(&keeper, 2, Arc::clone(&clock) as _);
    let alert = "the other node reports that this node's certificate has expired";
    let behind = enrol(&keeper, 3, ManualClock::at(Timestamp(NOW.0 - DAY_MS)));
    check(
        &behind,
        &keeper,
        ["the other node's certificate is not valid until", alert],
    )
    .await;

    clock.advance(21 * DAY_MS);
    assert!(keeper.is_renewal_due() && node.is_renewal_due());
    let renewed = keeper
        .reissue(&keeper.certificate())
        .expect("it keeps the authority");
    keeper.install_renewed(&renewed).expect("it is its own");
    assert!(!keeper.is_renewal_due());
    assert!(node.install_renewed(&renewed).is_err(), "it is of another node");
    let reissue = |node: &Credentials| keeper.reissue(&node.certificate()).expect("it is a member");
    // One that was made by a clock that is ahead is refused, and replaced where it is in use.
    clock.advance(100 * DAY_MS);
    let early = [&keeper, &node].map(reissue);
    keeper.install_renewed(&early[0]).expect("it holds now");
    clock.rewind(100 * DAY_MS);
    assert!(node.install_renewed(&early[1]).is_err());
    assert!(keeper.is_renewal_due());
    keeper.install_renewed(&reissue(&keeper)).expect("it holds now");
    assert!(!keeper.is_renewal_due());
    clock.advance(10 * DAY_MS);
    check(&node, &keeper, [alert, "the other node's certificate expired at"]).await;
}

/// A key that was lost is in use elsewhere. Its certificate held on, and was renewed for ever.
#[tokio::test]
async fn rejoining_with_a_new_key_retires_the_old_one() {
    let nodes = fleet(2);
    let keeper = &nodes[0];
    let old = &nodes[1];
    check(old, keeper, ["", ""]).await;
    let new = enrol(keeper, 2, ManualClock::at(Timestamp(NOW.0 + 1000)));
    check(&new, keeper, ["", ""]).await;
    let told = [
        "the other node says that this one was revoked",
        "the other node was revoked",
    ];
    check(old, keeper, told).await;
    assert!(keeper.reissue(&old.certificate()).is_err());
    assert!(keeper.reissue(&new.certificate()).is_ok());

    // Relays still bring what the old key has signed, and may bring what it signs now.
    let is_signed =
        |by: &Credentials, at| keeper.is_signed((2, Timestamp(at)), b"a fact", &by.sign(b"a fact"));
    assert!(is_signed(old, NOW.0) && !is_signed(old, NOW.0 + 1000));
    assert!(is_signed(&new, NOW.0) && is_signed(&new, u64::MAX));
}

/// What a node says of itself.
fn described(node: &Credentials) -> FleetMember {
    let mut member = FleetMember {
        card: PeerCard {
            node: node.node(),
            ..PeerCard::default()
        },
        name: node.name(),
        address: "10.0.0.2:7800".to_owned(),
        version: "0.1.0".to_owned(),
        certificate: node.certificate(),
        started: NOW.0,
        signature: Vec::new(),
        former: Vec::new(),
    };
    member.sign(node);
    member
}

#[test]
fn signatures_are_checked_with_the_key_of_the_certificate() {
    let nodes = fleet(2);
    let signature = nodes[1].sign(b"a fact");
    assert!(nodes[0].is_signed((2, NOW), b"a fact", &signature));
    assert!(!nodes[0].is_signed((2, NOW), b"another", &signature));
    assert!(!nodes[0].is_signed((1, NOW), b"a fact", &signature));
    let mut member = described(&nodes[1]);
    assert!(member.is_signed(&nodes[0], NOW));
    member.started = u64::MAX;
    assert!(!member.is_signed(&nodes[0], NOW));
    // Not known yet: it has not met the first one.
    let signature = nodes[0].sign(b"a fact");
    assert!(!nodes[1].is_signed((1, NOW), b"a fact", &signature));
    nodes[1]
        .learn_certificate(&nodes[0].certificate())
        .expect("it is of this fleet");
    assert!(nodes[1].is_signed((1, NOW), b"a fact", &signature));
}

#[test]
fn daemon_reloads_and_persists_changes_from_commands() {
    let place = folder();
    let clock = ManualClock::at(NOW);
    let open = || Credentials::open(&place, Arc::clone(&clock) as _);
    assert!(
        open().expect("nothing is wrong").is_none(),
        "there is no fleet yet"
    );
    let daemon = Credentials::create(&place, 1, "one", Arc::clone(&clock) as _);
    let daemon = daemon.expect("the folder is new");
    let node = enrol(&daemon, 2, Arc::clone(&clock) as _);
    let command = open().expect("nothing is wrong").expect("there is a fleet");

    command.revoke_node(2).expect("it keeps the authority");
    // What the daemon writes in between takes nothing away.
    daemon.save_members(vec![described(&node)]);
    assert_eq!(daemon.refresh(), Ok(true));
    assert_eq!((daemon.is_revoked(2), daemon.refresh()), (true, Ok(false)));

    // The other nodes take it from any node, but only as the authority has signed it.
    let revocation = daemon.revocations().remove(0);
    let forged = Revocation {
        node: 1,
        ..revocation.clone()
    };
    assert!(node.revoke(&forged).is_err());
    let busy = node.0.folder.lock().expect("the folder is there");
    // All links wait while a revocation is noted, so that must not wait for the disk.
    assert_eq!(node.revoke(&revocation), Ok(()));
    assert_eq!(node.revoke(&revocation), Ok(()));
    assert_eq!(node.revocations(), [revocation]);
    drop(busy);
    let is_kept = || FleetRecords::read(&node.0.folder).is_ok_and(|records| records.is_revoked(2));
    assert!(!is_kept());
    node.save_members(Vec::new());
    assert!(is_kept());
    let again = open().expect("nothing is wrong").expect("there is a fleet");
    assert!(again.is_revoked(2) && !again.is_revoked(1));
    assert_eq!((again.members(), again.nodes().len()), (daemon.members(), 2));
}

#[test]
fn damaged_files_are_named_and_keys_are_not_shown() {
    let place = folder();
    let clock = ManualClock::at(NOW);
    let created = Credentials::create(&place, 1, "one", Arc::clone(&clock) as _);
    assert_eq!(format!("{created:?}"), "Ok(Credentials(0000000000000001))");
    for name in [NODE_KEY, AUTHORITY_KEY] {
        let key = fs::read(place.join(name)).expect("it is there");
        fs::write(place.join(name), "no key").expect("it is written");
        let problem = Credentials::open(&place, Arc::clone(&clock) as _).expect_err("it is damaged");
        assert_eq!(problem.code, &codes::FLEET_INVALID);
        assert!(problem.message.contains(name), "{problem}");
        fs::write(place.join(name), key).expect("it is written");
    }
    let again = Credentials::create(&place, 1, "one", clock);
    assert!(again.is_err(), "there is a fleet already");
}
