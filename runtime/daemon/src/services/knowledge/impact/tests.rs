//! Tests of a revocation's impact on other nodes, some of which do not reply.

use futures::future::BoxFuture;

use super::*;

/// A fleet that answers always the same, and refuses a question that is too large.
struct Fleet;

impl FleetQuestions for Fleet {
    fn ask(&self, _: u64, _: PeerQuestion) -> BoxFuture<'_, Option<Result<PeerAnswer, String>>> {
        Box::pin(async { None })
    }

    fn ask_all(&self, question: PeerQuestion) -> BoxFuture<'_, Vec<(String, Result<PeerAnswer, String>)>> {
        let PeerQuestion::Exposed { signals } = question else {
            panic!("no test asks {question:?}")
        };
        assert!(signals.len() <= PeerQuestion::SIGNALS_MAX);
        let exposed = |runs, jobs| Ok(PeerAnswer::Exposed { runs, jobs });
        Box::pin(async move {
            vec![
                ("one".to_owned(), exposed(5, 2)),
                ("two".to_owned(), Err("no link".to_owned())),
                ("three".to_owned(), exposed(u64::MAX, 1)),
            ]
        })
    }
}

#[tokio::test]
async fn unresponsive_nodes_are_named() {
    let signal = SignalId::of_parts(&[b"bad"]);
    let reached = remote_impact(&vec![signal; PeerQuestion::SIGNALS_MAX + 1], &Fleet).await;
    let expected = RemoteRevocationImpact {
        nodes: 2,
        runs: u64::MAX,
        // It was asked in two parts.
        jobs: 6,
        unanswered: vec!["two".to_owned()],
    };
    assert_eq!(reached, Some(expected));
}
