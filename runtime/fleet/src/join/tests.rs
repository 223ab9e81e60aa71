//! Tests of joining a fleet over TLS on localhost. Both a rejected node and the node with the certificate authority get
//! the reason.

use std::path::PathBuf;

use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_contracts::ports::fleet::{FROM_NOW_ON, Signatures as _};
use tokio::io::duplex;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::authority::TENANTS_MAX;
use crate::membership::CertificateStore as _;
use crate::testing::{ManualClock, NOW, fleet, folder};
use crate::tokens::JoinRights;

mod fuzz;

/// When tokens end.
const END: Timestamp = Timestamp(NOW.0 + 60 * 60 * 1000);

/// A node that wants to join.
struct Joiner {
    folder: PathBuf,
    node: u64,
    name: String,
    clock: Arc<ManualClock>,
}

impl Joiner {
    fn new(node: u64) -> Self {
        Self {
            folder: folder(),
            node,
            name: format!("node-{node}"),
            clock: ManualClock::at(NOW),
        }
    }

    /// Has it join at a keeper, and answers what has come of it on both sides.
    async fn join(
        &self,
        keeper: &Credentials,
        token: &str,
    ) -> (Result<Credentials, String>, Result<CertificateInfo, String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it has one").to_string();
        let serving = async {
            let (stream, _) = listener.accept().await.expect("it is dialled");
            let accepted = TlsAcceptor::from(keeper.server_config()).accept(stream).await;
            let mut stream = accepted.map_err(|error| describe_connection_error(&error))?;
            handle_request(keeper.clone(), &mut stream, ManualClock::at(NOW)).await
        };
        let clock = Arc::clone(&self.clock);
        let joining = join(&self.folder, &address, token, self.node, &self.name, clock);
        let (joined, served) = tokio::join!(joining, serving);
        (joined.map_err(|problem| problem.message), served)
    }

    /// Demands that it is refused, with these words on its side and on the keeper's.
    async fn check_refused(&self, keeper: &Credentials, token: &str, expected: [&str; 2]) {
        let (joined, served) = self.join(keeper, token).await;
        let told = [joined.map(drop), served.map(drop)];
        for (told, expected) in told.into_iter().zip(expected) {
            let told = told.expect_err(expected);
            assert!(told.contains(expected), "`{told}` instead of `{expected}`");
        }
    }
}

fn token(keeper: &Credentials) -> String {
    keeper
        .create_token(END, None, JoinRights::default())
        .expect("it keeps the authority")
}

#[tokio::test]
async fn token_admits_one_node_which_rejoins_with_its_key() {
    let keeper = &fleet(1)[0];
    let first = Joiner::new(2);
    let second = Joiner::new(3);
    let used = token(keeper);
    let (joined, served) = first.join(keeper, &used).await;
    let joined = joined.expect("the token is new");
    assert_eq!((joined.node(), joined.name().as_str()), (2, "node-2"));
    assert_eq!(served.expect("it was taken in").node, 2);
    let keeper_is_known = joined.members().iter().any(|member| member.card.node == 1);
    assert!(keeper_is_known && joined.authority().is_none());

    let reason = "the token has already been used";
    second.check_refused(keeper, &used, [reason, reason]).await;
    // The connection may have broken before the first one had its certificate.
    assert!(first.join(keeper, &used).await.0.is_ok());

    // A node whose certificate has ended joins again, and is still the same.
    let (again, _) = first.join(keeper, &token(keeper)).await;
    let again = again.expect("it has its key");
    assert!(joined.is_signed((2, NOW), b"a fact", &again.sign(b"a fact")));

    // Another one cannot take its place, unless the keeper's operator says so.
    let other = Joiner::new(2);
    let reason = "is already in the fleet with a different key";
    other
        .check_refused(keeper, &token(keeper), [reason, reason])
        .await;
    let returning = keeper
        .create_token(END, Some(2), JoinRights::default())
        .expect("it keeps the authority");
    let returned = other.join(keeper, &returning).await.0;
    let returned = returned.expect("the operator has said so");
    // No time has passed, and still the old key counts no more.
    assert!(keeper.reissue(&again.certificate()).is_err());
    assert!(keeper.reissue(&returned.certificate()).is_ok());

    keeper.revoke_node(2).expect("it keeps the authority");
    let reason = "the node 0000000000000002 was permanently revoked";
    first
        .check_refused(keeper, &token(keeper), [reason, reason])
        .await;
}

/// Names of this many tenants.
fn tenants(count: usize) -> BTreeSet<TenantId> {
    let names = (0..count).map(|number| format!("team-{number}").parse::<TenantId>());
    names.collect::<Result<_, _>>().expect("they are names")
}

#[tokio::test]
async fn certificate_carries_the_tokens_tenant_rights() {
    let keeper = &fleet(1)[0];
    let joiner = Joiner::new(2);
    let may_serve = |told: &Credentials, node: (u64, Timestamp), name: &str| {
        let number = FactOrigin::tenant_number(&name.parse().expect("a name"));
        let allowed = told.tenants_of(node);
        allowed.is_none_or(|allowed| allowed.contains(&number))
    };
    let all = joiner.join(keeper, &token(keeper)).await.0;
    let all = all.expect("the token is new");
    assert!(may_serve(keeper, (2, FROM_NOW_ON), "web"));
    let first = all.certificate();
    let late = keeper.reissue(&first).expect("it is a member");

    let rights = |count| JoinRights {
        tenants: tenants(count),
        groups: BTreeSet::from([7]),
    };
    let named = keeper.create_token(END, None, rights(TENANTS_MAX - 1));
    let named = named.expect("there are no more than the bound");
    let own = joiner.join(keeper, &named).await.0.expect("it has its key");
    // Its daemon had asked for a renewal before, which would be refused by now.
    all.install_renewed(&late).expect("it holds now");
    assert_eq!(all.certificate(), own.certificate());
    // A token without tenants leaves it those that it has, and their groups.
    let again = joiner.join(keeper, &token(keeper)).await.0;
    let again = again.expect("it has its key");
    let renewed = keeper.reissue(&again.certificate()).expect("it is a member");
    let renewed = keeper.learn_certificate(&renewed).expect("it is of this fleet");
    assert_eq!(renewed.tenants, Some(tenants(TENANTS_MAX - 1)));
    for node in [keeper, &again] {
        assert!(may_serve(node, (2, FROM_NOW_ON), "team-0"));
        assert!(!may_serve(node, (2, FROM_NOW_ON), "web"));
        assert!(may_serve(node, (1, FROM_NOW_ON), "web"));
        assert_eq!(node.groups_of(2), BTreeSet::from([7]));
    }
    // What it has written for others before still counts, and its first certificate opens no link any more.
    assert!(may_serve(keeper, (2, NOW), "web"));
    assert!(keeper.reissue(&first).is_err());

    let more = keeper.create_token(END, None, rights(TENANTS_MAX));
    assert!(more.is_err());
}

#[tokio::test]
async fn a_node_name_is_unique_until_revoked() {
    let keeper = &fleet(2)[0];
    let named = |name: &str| Joiner {
        name: name.to_owned(),
        ..Joiner::new(3)
    };
    for taken in ["node-1", "node-2"] {
        let reason = format!("the name `{taken}` is taken");
        named(taken)
            .check_refused(keeper, &token(keeper), [&reason, &reason])
            .await;
    }
    keeper.revoke_node(2).expect("it keeps the authority");
    assert!(named("node-2").join(keeper, &token(keeper)).await.0.is_ok());
    let returning = keeper.create_token(END, Some(2), JoinRights::default());
    let told = returning.expect_err("it does not come back").message;
    assert!(told.contains("as a new node"), "{told}");
}

/// A new token was to help where the address was wrong.
#[tokio::test]
async fn a_wrong_address_is_not_a_token_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it has one").to_string();
    let answering = async {
        let (mut stream, _) = listener.accept().await.expect("it is dialled");
        let answered = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        answered.expect("the other end reads");
    };
    let folder = folder();
    let token = token(&fleet(1)[0]);
    let joining = join(&folder, &address, &token, 2, "two", ManualClock::at(NOW));
    let (joined, ()) = tokio::join!(joining, answering);
    let problem = joined.expect_err("no node is there");
    assert_eq!(problem.code, &codes::FLEET_AWAY, "{problem}");
}

#[tokio::test]
async fn bad_tokens_and_skewed_clocks_are_rejected() {
    let nodes = fleet(2);
    let keeper = &nodes[0];
    let joiner = Joiner::new(7);
    let ended = keeper
        .create_token(NOW, None, JoinRights::default())
        .expect("it keeps the authority");
    let reason = "the token expired at 2027-01-15T08:00:00.000Z";
    joiner.check_refused(keeper, &ended, [reason, reason]).await;

    let reason = "the other node belongs to another fleet";
    let foreign = token(&fleet(1)[0]);
    joiner.check_refused(keeper, &foreign, [reason, reason]).await;

    let told = ["the other node is not the fleet's authority", "BadCertificate"];
    joiner.check_refused(&nodes[1], &token(keeper), told).await;

    let late = Joiner {
        clock: ManualClock::at(Timestamp(NOW.0 + CLOCK_SKEW_MS_MAX + 1)),
        ..Joiner::new(8)
    };
    let reason = "the joining node's time is 2027-01-15T08:10:00.001Z";
    late.check_refused(keeper, &token(keeper), [reason, reason]).await;
    let in_time = Joiner {
        clock: ManualClock::at(Timestamp(NOW.0 + CLOCK_SKEW_MS_MAX)),
        ..Joiner::new(8)
    };
    assert!(in_time.join(keeper, &token(keeper)).await.0.is_ok());
}

/// Each request of a stranger had the keeper wait for the lock of its folder, on a thread, and read everything that lies there.
#[tokio::test]
async fn unknown_token_is_rejected_without_locking() {
    let keeper = &fleet(1)[0];
    let busy = keeper.tokens().0.lock().expect("the folder is there");
    let authority = fingerprint(&keeper.authority_certificate());
    let guessed = format!("anthill_join_{}_{}_{authority}", "0".repeat(16), "0".repeat(32));
    let reason = "unknown join token";
    Joiner::new(2)
        .check_refused(keeper, &guessed, [reason, reason])
        .await;
    drop(busy);
}

#[tokio::test]
async fn fleet_size_is_limited() {
    let keeper = &fleet(1)[0];
    let authority = keeper.authority().expect("it keeps the authority");
    for node in 2..MEMBERS_MAX as u64 {
        let subject = CertificateSubject {
            node,
            name: "other",
            public_key: [1; 32],
            is_authority: false,
            tenants: None,
            groups: &BTreeSet::new(),
        };
        let certificate = authority.issue(&subject, NOW);
        keeper
            .learn_certificate(&certificate)
            .expect("the authority has signed it");
    }
    let last = Joiner::new(100).join(keeper, &token(keeper)).await.0;
    assert!(last.is_ok());
    let reason = "its limit of 64 nodes";
    Joiner::new(101)
        .check_refused(keeper, &token(keeper), [reason, reason])
        .await;
}

#[tokio::test]
async fn message_size_is_limited() {
    for bytes_max in [REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX] {
        for (length, expected) in [
            (bytes_max, "invalid message:"),
            (bytes_max + 1, "invalid message length"),
        ] {
            let (mut near, mut far) = duplex(length + 4);
            let head = u32::try_from(length).expect("it is small").to_be_bytes();
            near.write_all(&head).await.expect("there is room");
            near.write_all(&vec![0xc1; length]).await.expect("there is room");
            let received = receive::<Nonce>(&mut far, bytes_max).await;
            let told = received.expect_err("no message begins so");
            assert!(told.starts_with(expected), "{told}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_joiner_times_out() {
    let (_silent, stream) = duplex(1024);
    let serving = serve_join(fleet(1).remove(0), stream, ManualClock::at(NOW));
    assert!(timeout(JOIN_TIMEOUT * 2, serving).await.is_ok());
}

/// A node of the first release sends arrays, and a newer one may say more than is known here.
#[test]
fn messages_of_older_and_newer_versions_are_read() {
    #[derive(Serialize)]
    struct NewerAdmission {
        #[serde(with = "serde_bytes")]
        certificate: Vec<u8>,
        members: Vec<FleetMember>,
        more: u64,
    }
    let newer = NewerAdmission {
        certificate: vec![7],
        members: Vec::new(),
        more: 1,
    };
    for message in [encode(&newer), vec![0x92, 0xc4, 1, 7, 0x90]] {
        let read: JoinResponse = rmp_serde::from_slice(&message).expect("it can be read");
        assert_eq!((read.certificate, read.members), (vec![7], Vec::new()));
    }
}
