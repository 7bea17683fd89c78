//! What a full log passes over.

use super::*;
use crate::model::Priority;
use crate::model::state::ClientChange;

/// The topics that a full log of 8000 bytes takes from, if topics 1 and 2 have these sizes in each
/// of four slices. Central has nothing of topic 2.
fn taken(bytes: [u64; 2], prepare: impl FnOnce(&mut State)) -> Vec<u128> {
    let (mut state, mut usage) = world(&[4, 3, 2, 1]);
    (
        usage.append_bytes_left,
        usage.own_bytes_left,
        usage.bytes_used,
    ) = (0, 0, 8000);
    for slice in &mut usage.slices {
        (slice.partitions[0].bytes, slice.partitions[1].bytes) = bytes.into();
    }
    config(&mut state, 1).forward = false;
    prepare(&mut state);
    moves(&state, &usage).iter().map(|it| it.0).collect()
}

#[test]
fn a_topic_is_spared_if_it_has_a_claim_and_fits_into_a_tenth() {
    let claims: [fn(&mut State); 4] = [
        |state| config(state, 1).retention_ms = -1,
        |state| config(state, 1).priority = Priority::High,
        |state| config(state, 1).forward = true,
        |state| state.clients.change("hmi", vec![ClientChange::Kept(60)], 1),
    ];
    assert_eq!(taken([200, 1000], |_| ()), [1, 2]);
    for claim in claims {
        assert_eq!(taken([200, 1000], claim), [2]);
        assert_eq!(taken([201, 1000], claim), [1, 2]);
    }
}

#[test]
fn the_smaller_of_two_claims_is_granted() {
    let for_ever = |state: &mut State| config(state, 1).retention_ms = -1;
    assert_eq!(taken([110, 100], for_ever), [1]);
    assert_eq!(taken([100, 110], for_ever), [2]);
}

#[test]
fn the_unsent_end_of_a_large_topic_is_spared() {
    let (mut state, mut usage) = world(&[4, 3, 2, 1]);
    (
        usage.append_bytes_left,
        usage.own_bytes_left,
        usage.bytes_used,
    ) = (0, 0, 10_000);
    usage.slices[0].partitions[0].bytes = 1;
    usage
        .slices
        .iter_mut()
        .for_each(|it| it.partitions[1].bytes = 0);
    marks(&mut state, 1).forwarded = 300;
    assert_eq!(moves(&state, &usage), [(1, 300, None)]);
}
