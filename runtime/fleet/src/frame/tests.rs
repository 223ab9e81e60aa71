//! Tests that link frames round-trip, and that malformed input is harmless.

use anthill_contracts::id::SignalId;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{
    PeerAnswer, PeerCard, PeerQuestion, ProviderRateLimit, ProviderReport,
};
use serde::Serialize;

use super::{
    CONTROL_BYTES_MAX, FACTS_BYTES_MAX, HEADER_BYTES, HELLO, Hello, LinkFrame, PROBLEM_CHARS_MAX, RELAY,
    RESPONSE, append, fits, read,
};
use crate::{FleetMember, LinkClass, Revocation};

fn hello() -> Hello {
    let card = PeerCard {
        node: 7,
        tenants: [0, u128::MAX].into(),
        groups: [3].into(),
    };
    let member = FleetMember {
        card,
        name: "a".to_owned(),
        address: "a:1".to_owned(),
        version: "1.0".to_owned(),
        certificate: vec![0, 200],
        started: u64::MAX,
        signature: vec![0, 200],
        former: Vec::new(),
    };
    let revocation = Revocation {
        node: 8,
        at: Timestamp(9),
        signature: [200; 64],
    };
    Hello {
        members: vec![member],
        revocations: vec![revocation],
    }
}

fn provider_news() -> ProviderReport {
    ProviderReport {
        about: u64::MAX,
        wanted: 1,
        pace: Some(ProviderRateLimit {
            requests: Some(60),
            tokens: None,
            ago: Millis(2),
        }),
        closed_for: None,
    }
}

/// The head of a frame with a body of this length.
fn head(length: usize, kind: u8) -> Vec<u8> {
    let length = u32::try_from(length).expect("it is short");
    [&length.to_be_bytes()[..], &[kind], &5_u64.to_be_bytes()].concat()
}

#[tokio::test]
async fn frames_round_trip() {
    let question = PeerQuestion::Exposed {
        signals: vec![SignalId::from_bytes([255; 16])],
    };
    let frames = [
        LinkFrame::Hello(hello()),
        LinkFrame::Ping(1),
        LinkFrame::Pong(u64::MAX),
        LinkFrame::Request {
            number: 2,
            timeout_ms: 2_000,
            question,
        },
        LinkFrame::Response {
            number: 3,
            answer: PeerAnswer::Exposed { runs: 4, jobs: 5 },
        },
        LinkFrame::Nack {
            number: 6,
            problem: "no".to_owned(),
        },
        LinkFrame::Facts(vec![1; 100_000]),
        LinkFrame::Renewal {
            number: 7,
            certificate: vec![2],
        },
        LinkFrame::Certificate {
            number: 8,
            certificate: vec![3],
        },
        LinkFrame::Close("over".to_owned()),
        LinkFrame::Providers(vec![provider_news()]),
    ];
    let bytes: Vec<u8> = frames.iter().flat_map(LinkFrame::encode).collect();
    let mut link = bytes.as_slice();
    for frame in frames {
        let received = read(&mut link, LinkClass::Facts).await.expect("it is whole");
        assert_eq!(received.frame, Ok(frame));
    }
    assert!(link.is_empty());
}

/// The first field that is added must not keep older nodes from reading what newer ones say.
#[test]
fn fields_of_a_newer_version_are_ignored() {
    #[derive(Serialize)]
    struct NewerHello {
        members: Vec<FleetMember>,
        revocations: Vec<Revocation>,
        more: u64,
    }
    #[derive(Serialize)]
    enum NewerAnswer {
        Exposed { runs: u64, jobs: u64, more: u64 },
    }
    let Hello { members, revocations } = hello();
    let newer = NewerHello {
        members,
        revocations,
        more: 1,
    };
    let mut body = Vec::new();
    append(&mut body, HELLO, &newer);
    assert_eq!(LinkFrame::decode(HELLO, 0, body), Ok(LinkFrame::Hello(hello())));
    let newer = NewerAnswer::Exposed {
        runs: 4,
        jobs: 5,
        more: 6,
    };
    let mut body = Vec::new();
    append(&mut body, RESPONSE, &newer);
    let answer = PeerAnswer::Exposed { runs: 4, jobs: 5 };
    assert_eq!(
        LinkFrame::decode(RESPONSE, 3, body),
        Ok(LinkFrame::Response { number: 3, answer })
    );
}

#[test]
fn arrays_of_the_first_release_are_read() {
    let card = [
        &[0x93_u8, 7, 0x92, 0xc4, 16][..],
        &[0; 16],
        &[0xc4, 16],
        &[255; 16],
        &[0x91, 3],
    ]
    .concat();
    let texts = b"\xa1a\xa3a:1\xa31.0";
    let rest = [&[0xc4_u8, 2, 0, 200, 0xcf][..], &[255; 8], &[0xc4, 2, 0, 200]].concat();
    let member = [&[0x97_u8][..], &card, texts, &rest].concat();
    let revocation = [&[0x93_u8, 8, 9, 0xc4, 64][..], &[200; 64]].concat();
    let body = [&[0x92_u8, 0x91][..], &member, &[0x91], &revocation].concat();
    assert_eq!(LinkFrame::decode(HELLO, 0, body), Ok(LinkFrame::Hello(hello())));
    let answer = PeerAnswer::Exposed { runs: 4, jobs: 5 };
    let body = b"\x81\xa7Exposed\x92\x04\x05".to_vec();
    assert_eq!(
        LinkFrame::decode(RESPONSE, 3, body),
        Ok(LinkFrame::Response { number: 3, answer })
    );
}

#[tokio::test]
async fn length_is_checked_before_reading_the_body() {
    for (class, most) in [
        (LinkClass::Control, CONTROL_BYTES_MAX),
        (LinkClass::Facts, FACTS_BYTES_MAX),
    ] {
        assert!(fits(class, HEADER_BYTES + most));
        assert!(!fits(class, HEADER_BYTES + most + 1));
        let whole = [head(most, 7), vec![0; most]].concat();
        let received = read(&mut whole.as_slice(), class).await.expect("it fits");
        assert_eq!(received.bytes, whole.len());
        let error = read(&mut head(most + 1, 7).as_slice(), class).await;
        let told = error.expect_err("it is too long").to_string();
        assert!(told.contains(&most.to_string()), "{told}");
    }
}

#[tokio::test]
async fn undecodable_frames_keep_their_number() {
    let mut chance = fastrand::Rng::with_seed(1);
    for round in 0..20_000 {
        let kind = chance.u8(..);
        let body: Vec<u8> = (0..chance.usize(..40)).map(|_| chance.u8(..)).collect();
        let frame = [head(body.len(), kind), body].concat();
        let received = read(&mut frame.as_slice(), LinkClass::Control).await;
        let received = received.expect("its length is right");
        assert_eq!(received.number, 5, "round {round}");
        assert!(kind <= RELAY || received.frame.is_err(), "kind {kind}");
    }
}

#[tokio::test]
async fn provider_updates_are_truncated_to_the_limit() {
    let most = ProviderReport::MODELS_MAX;
    let bytes = LinkFrame::Providers(vec![provider_news(); most + 1]).encode();
    let received = read(&mut bytes.as_slice(), LinkClass::Control).await;
    let frame = received.expect("it fits").frame;
    assert_eq!(frame, Ok(LinkFrame::Providers(vec![provider_news(); most])));
}

#[tokio::test]
async fn peer_error_text_is_sanitized_and_truncated() {
    let problem = format!("\u{1b}[2J\n{}", "x".repeat(PROBLEM_CHARS_MAX));
    let bytes = LinkFrame::Close(problem).encode();
    let received = read(&mut bytes.as_slice(), LinkClass::Control)
        .await
        .expect("it fits");
    let shown = format!("[2J{}", "x".repeat(PROBLEM_CHARS_MAX - 3));
    assert_eq!(received.frame, Ok(LinkFrame::Close(shown)));
}
