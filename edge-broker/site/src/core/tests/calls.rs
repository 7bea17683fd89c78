//! Calls of other gateways for the coordinator, over a link that repeats and delays.

use super::*;
use crate::core::coordinator::Call;

const OTHER: u64 = 8;

/// Whether the leader carries out the other gateway's call of this number, made in this term.
fn carries_out(driver: &mut Driver, id: u64, term: u64) -> bool {
    let call = Some(Call::CatchUp);
    let message = PeerMessage::Call { id, term, call };
    driver.core.handle_message(driver.now, OTHER, message);
    driver.core.handle_tick(driver.now);
    let mut outputs = std::iter::from_fn(|| driver.core.poll_output());
    let outcome = outputs.find_map(|output| match output {
        Output::Send(OTHER, PeerMessage::Replied { outcome, .. }) => Some(outcome),
        _ => None,
    });
    outcome.unwrap().is_ok()
}

/// The end of a transaction that came late would end the next one.
#[test]
fn no_call_is_carried_out_twice_or_after_a_later_one() {
    let mut driver = Driver::new(config());
    let term = driver.core.term();
    assert!(carries_out(&mut driver, 1, term));
    assert!(!carries_out(&mut driver, 1, term), "twice");
    assert!(carries_out(&mut driver, 3, term));
    assert!(!carries_out(&mut driver, 2, term), "after a later one");
    assert!(!carries_out(&mut driver, 4, term - 1), "for another leader");
}
