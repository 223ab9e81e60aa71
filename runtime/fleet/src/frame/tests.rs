//! Tests that link frames round-trip, and that malformed input is harmless.

use anthill_contracts::id::SignalId;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{PeerAnswer, PeerCard, PeerQuestion, ProviderNews, ProviderPace};
use serde::Serialize;

use super::{
    ANSWER, CONTROL_BYTES_MAX, FACTS_BYTES_MAX, Frame, HEAD_BYTES, HELLO, Hello, PROBLEM_CHARS_MAX, RELAY,
    append, fits, read,
};
use crate::{Class, Member, Revocation};

fn hello() -> Hello {
    let card = PeerCard {
        node: 7,
        tenants: [0, u128::MAX].into(),
        groups: [3].into(),
    };
    let member = Member {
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

fn provider_news() -> ProviderNews {
    ProviderNews {
        about: u64::MAX,
        wanted: 1,
        pace: Some(ProviderPace {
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
async fn frames_come_as_they_went() {
    let question = PeerQuestion::Exposed {
        signals: vec![SignalId::from_bytes([255; 16])],
    };
    let frames = [
        Frame::Hello(hello()),
        Frame::Ping(1),
        Frame::Pong(u64::MAX),
        Frame::Question {
            number: 2,
            within_ms: 2_000,
            question,
        },
        Frame::Answer {
            number: 3,
            answer: PeerAnswer::Exposed { runs: 4, jobs: 5 },
        },
        Frame::Nack {
            number: 6,
            problem: "no".to_owned(),
        },
        Frame::Facts(vec![1; 100_000]),
        Frame::Renewal {
            number: 7,
            certificate: vec![2],
        },
        Frame::Certificate {
            number: 8,
            certificate: vec![3],
        },
        Frame::End("over".to_owned()),
        Frame::Providers(vec![provider_news()]),
    ];
    let bytes: Vec<u8> = frames.iter().flat_map(Frame::encode).collect();
    let mut link = bytes.as_slice();
    for frame in frames {
        let received = read(&mut link, Class::Facts).await.expect("it is whole");
        assert_eq!(received.frame, Ok(frame));
    }
    assert!(link.is_empty());
}

/// The first field that is added must not keep older nodes from reading what newer ones say.
#[test]
fn a_field_of_a_newer_program_is_passed_over() {
    #[derive(Serialize)]
    struct NewerHello {
        members: Vec<Member>,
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
    assert_eq!(Frame::decode(HELLO, 0, body), Ok(Frame::Hello(hello())));
    let newer = NewerAnswer::Exposed {
        runs: 4,
        jobs: 5,
        more: 6,
    };
    let mut body = Vec::new();
    append(&mut body, ANSWER, &newer);
    let answer = PeerAnswer::Exposed { runs: 4, jobs: 5 };
    assert_eq!(
        Frame::decode(ANSWER, 3, body),
        Ok(Frame::Answer { number: 3, answer })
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
    assert_eq!(Frame::decode(HELLO, 0, body), Ok(Frame::Hello(hello())));
    let answer = PeerAnswer::Exposed { runs: 4, jobs: 5 };
    let body = b"\x81\xa7Exposed\x92\x04\x05".to_vec();
    assert_eq!(
        Frame::decode(ANSWER, 3, body),
        Ok(Frame::Answer { number: 3, answer })
    );
}

#[tokio::test]
async fn a_length_is_checked_before_the_body_comes() {
    for (class, most) in [
        (Class::Control, CONTROL_BYTES_MAX),
        (Class::Facts, FACTS_BYTES_MAX),
    ] {
        assert!(fits(class, HEAD_BYTES + most));
        assert!(!fits(class, HEAD_BYTES + most + 1));
        let whole = [head(most, 7), vec![0; most]].concat();
        let received = read(&mut whole.as_slice(), class).await.expect("it fits");
        assert_eq!(received.bytes, whole.len());
        let error = read(&mut head(most + 1, 7).as_slice(), class).await;
        let told = error.expect_err("it is too long").to_string();
        assert!(told.contains(&most.to_string()), "{told}");
    }
}

#[tokio::test]
async fn what_cannot_be_read_keeps_its_number_and_harms_nothing() {
    let mut chance = fastrand::Rng::with_seed(1);
    for round in 0..20_000 {
        let kind = chance.u8(..);
        let body: Vec<u8> = (0..chance.usize(..40)).map(|_| chance.u8(..)).collect();
        let frame = [head(body.len(), kind), body].concat();
        let received = read(&mut frame.as_slice(), Class::Control).await;
        let received = received.expect("its length is right");
        assert_eq!(received.number, 5, "round {round}");
        assert!(kind <= RELAY || received.frame.is_err(), "kind {kind}");
    }
}

#[tokio::test]
async fn no_more_is_heard_of_providers_than_a_node_may_say() {
    let most = ProviderNews::MODELS_MAX;
    let bytes = Frame::Providers(vec![provider_news(); most + 1]).encode();
    let received = read(&mut bytes.as_slice(), Class::Control).await;
    let frame = received.expect("it fits").frame;
    assert_eq!(frame, Ok(Frame::Providers(vec![provider_news(); most])));
}

#[tokio::test]
async fn what_others_say_is_short_and_in_one_line() {
    let problem = format!("\u{1b}[2J\n{}", "x".repeat(PROBLEM_CHARS_MAX));
    let bytes = Frame::End(problem).encode();
    let received = read(&mut bytes.as_slice(), Class::Control)
        .await
        .expect("it fits");
    let shown = format!("[2J{}", "x".repeat(PROBLEM_CHARS_MAX - 3));
    assert_eq!(received.frame, Ok(Frame::End(shown)));
}
