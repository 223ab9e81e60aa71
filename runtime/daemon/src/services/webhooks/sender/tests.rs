//! Retries back off to an hour, and end after three days.

use super::*;

#[test]
fn retries_back_off_and_end() {
    let message = serde_json::json!({ "id": "a", "at": 0, "kind": "job.ended", "tenant": "web", "body": "" });
    let mut delivery = WebhookDelivery {
        message: serde_json::from_value(message).expect("valid test data"),
        attempts: 0,
        first_at: Timestamp(0),
    };
    assert_eq!(delivery.next_attempt(Timestamp(0), 30), Some(Timestamp(30_000)));
    let mut now = Timestamp(0);
    let mut waits = Vec::new();
    while let Some(due) = delivery.next_attempt(now, 0) {
        waits.push((due.0 - now.0) / 1000);
        now = due;
        delivery.attempts += 1;
    }
    assert_eq!(
        (&waits[..3], waits.last(), now.0 / 3_600_000),
        (&[2, 4, 8][..], Some(&3600), 72)
    );
}
