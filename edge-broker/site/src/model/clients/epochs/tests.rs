//! Claims, fences and merges, one by one.

use super::*;
use crate::model::state::Subscribed;

const A: u64 = 1;
const B: u64 = 2;

fn claim(seen: u64, start: SessionStart) -> ClientChange {
    ClientChange::Claimed {
        seen,
        expiry_s: 60,
        start,
    }
}

fn say(clients: &mut Clients, index: u64, by: u64, change: ClientChange) -> Vec<u64> {
    let news = clients.change_in_epoch(by, "hmi", vec![change], index);
    news.iter().map(|one| one.gateway).collect()
}

/// The session began at B in frame 5, and moved to A in frame 9.
fn moved() -> Clients {
    let mut clients = Clients::default();
    say(&mut clients, 5, B, claim(4, SessionStart::New));
    assert_eq!(say(&mut clients, 9, A, claim(8, SessionStart::Resume)), [B]);
    clients
}

#[test]
fn a_claim_fails_if_its_gateway_did_not_know_of_the_last_one() {
    let mut clients = moved();
    let before = clients.clone();
    for start in [SessionStart::Resume, SessionStart::New, SessionStart::Clean] {
        assert_eq!(say(&mut clients, 12, B, claim(8, start)), []);
        assert_eq!(clients, before);
    }
    assert_eq!(
        say(&mut clients, 12, B, claim(9, SessionStart::Resume)),
        [A]
    );
    // Its own claims are in order, whatever it has applied.
    say(&mut clients, 13, B, claim(9, SessionStart::Resume));
    let epoch = clients.epoch_of("hmi");
    assert_eq!((epoch.claimed, epoch.since), (13, 12));
}

#[test]
fn a_claim_fails_if_the_client_would_be_told_wrongly_whether_its_session_is_present() {
    let mut clients = Clients::default();
    assert!(!clients.admits(A, "hmi", &claim(4, SessionStart::Resume)));
    say(&mut clients, 5, A, claim(4, SessionStart::New));
    assert!(!clients.admits(A, "hmi", &claim(5, SessionStart::New)));
}

#[test]
fn the_will_of_an_older_connection_is_left_out_even_after_the_session_has_ended() {
    let mut clients = moved();
    assert!(clients.passes_fence(A, "hmi", false));
    assert!(!clients.passes_fence(B, "hmi", true));
    say(&mut clients, 10, A, ClientChange::Ended);
    for clients in [clients.excerpt("hmi"), clients] {
        assert!(clients.passes_fence(A, "hmi", false));
        assert!(!clients.passes_fence(B, "hmi", false));
        assert!(clients.passes_fence(B, "hmi", true));
        assert!(!clients.admits(B, "hmi", &claim(8, SessionStart::Clean)));
    }
}

#[test]
fn a_subscription_from_a_gateway_that_was_cut_off_is_merged() {
    let mut clients = moved();
    let subscribed = ClientChange::Subscribed("a/#".into(), Subscribed::default());
    assert_eq!(say(&mut clients, 12, B, subscribed), [A]);
    let session = clients.get("hmi").unwrap();
    assert_eq!((session.gateway, session.subscriptions.len()), (A, 1));
    assert_eq!(clients.epoch_of("hmi").since, 12);
}

#[test]
fn sessions_that_ended_take_limited_memory() {
    let mut clients = Clients::default();
    for index in 0..3 * ENDED_MAX as u64 {
        let client = format!("press-{index}");
        let clean = || claim(index, SessionStart::Clean);
        clients.change_in_epoch(A, &client, vec![clean(), ClientChange::Ended], index);
        assert!(
            !clients.epochs.ended.contains_key(&client),
            "it never moved"
        );
        clients.change_in_epoch(A, &client, vec![clean()], index);
        clients.change_in_epoch(B, &client, vec![clean(), ClientChange::Ended], index);
    }
    let Epochs {
        by_id,
        ended,
        id_bytes,
    } = &clients.epochs;
    assert!(by_id.is_empty() && (ENDED_MAX / 2..=ENDED_MAX).contains(&ended.len()));
    assert_eq!(*id_bytes, 32 * ended.len() as u64);
    assert!(ended.contains_key(&format!("press-{}", 3 * ENDED_MAX - 1)));
}
