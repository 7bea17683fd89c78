//! The order in which memory is given.
#![allow(clippy::unwrap_used)]

use std::pin::pin;

use smol::future::{block_on, poll_once};

use super::*;

const MIB: usize = 1 << 20;

fn now(room: &Budget, need: Need, bytes: usize) -> Option<Permit> {
    block_on(poll_once(room.take(need, bytes)))
}

#[test]
fn large_ones_leave_room_for_usual_ones_and_those_for_small_ones() {
    let room = Budget::new(12 * MIB);
    let mut held = vec![now(&room, Need::Usual, 8 * MIB).unwrap()];
    assert!(now(&room, Need::Usual, 3 * MIB).is_none());
    held.extend([0; 4].map(|_| now(&room, Need::Usual, MIB).unwrap()));
    assert!(now(&room, Need::Usual, 1).is_none());
    assert!(now(&room, Need::Small, 100).is_some());
    drop(held);
    assert_eq!((room.used(), room.is_wanted()), (0, false));
}

#[test]
fn the_smallest_that_waits_goes_first() {
    let room = Budget::new(4 * MIB);
    let mut full = now(&room, Need::Usual, 9 * MIB).unwrap();
    let mut larger = pin!(room.take(Need::Usual, 2 * MIB));
    let mut smaller = pin!(room.take(Need::Usual, MIB));
    assert!(block_on(poll_once(&mut larger)).is_none());
    assert!(block_on(poll_once(&mut smaller)).is_none());
    assert!(room.is_wanted());
    full.set(2 * MIB);
    assert!(block_on(poll_once(&mut larger)).is_none());
    assert!(block_on(poll_once(&mut smaller)).is_some());
    assert!(block_on(poll_once(&mut larger)).is_some());
}
