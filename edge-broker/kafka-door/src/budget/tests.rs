//! The order in which memory is given.

use std::pin::pin;

use smol::future::{block_on, poll_once};

use super::*;

const MIB: usize = 1 << 20;

fn now(budget: &Budget, need: Need, bytes: usize) -> Option<Permit> {
    block_on(poll_once(budget.take(need, bytes)))
}

#[test]
fn large_ones_leave_room_for_usual_ones_and_those_for_small_ones() {
    let budget = Budget::new(12 * MIB);
    let mut held = vec![now(&budget, Need::Usual, 8 * MIB).unwrap()];
    assert!(now(&budget, Need::Usual, 3 * MIB).is_none());
    held.extend([0; 4].map(|_| now(&budget, Need::Usual, MIB).unwrap()));
    assert!(now(&budget, Need::Usual, 1).is_none());
    assert!(now(&budget, Need::Small, 100).is_some());
    drop(held);
    assert_eq!((budget.used(), budget.has_waiters()), (0, false));
}

#[test]
fn the_smallest_that_waits_goes_first() {
    let budget = Budget::new(4 * MIB);
    let mut full = now(&budget, Need::Usual, 9 * MIB).unwrap();
    let mut larger = pin!(budget.take(Need::Usual, 2 * MIB));
    let mut smaller = pin!(budget.take(Need::Usual, MIB));
    assert!(block_on(poll_once(&mut larger)).is_none());
    assert!(block_on(poll_once(&mut smaller)).is_none());
    assert!(budget.has_waiters());
    full.set(2 * MIB);
    assert!(block_on(poll_once(&mut larger)).is_none());
    assert!(block_on(poll_once(&mut smaller)).is_some());
    assert!(block_on(poll_once(&mut larger)).is_some());
}
