//! The messages that a full log keeps for sessions.

use std::ops::Range;

use edge_log::KeptRun;

use super::*;
use crate::model::Level;
use crate::model::state::ClientChange;
use crate::model::waiting::{Findings, Holder, WaitingRun};

/// A search of these frames, which have ten offsets of each topic. Batches of topic 1 wait for the
/// clients that are named, separated by spaces, and are given by their offset and their size.
pub(super) fn findings<'a>(
    frames: Range<u64>,
    batches: impl IntoIterator<Item = (&'a str, i64, u32)>,
) -> Findings {
    let offsets = 10 * frames.start as i64..10 * frames.end as i64;
    let mut found = Findings {
        frames,
        offsets: [(tp(1), offsets.clone()), (tp(2), offsets)].into(),
        ..Findings::default()
    };
    for (clients, base_offset, bytes) in batches {
        let holders = clients.split(' ').map(|id| Holder::Client(id.into()));
        let group = found.runs.entry(holders.collect()).or_default();
        group.push(WaitingRun {
            frame: base_offset as u64 / 10,
            partition: tp(1),
            run: KeptRun {
                base_offset,
                offsets: 1,
                bytes,
            },
        });
    }
    found
}

fn place(state: &mut State, client: &str, frame: u64) {
    state
        .clients
        .change(client, vec![ClientChange::Kept(60)], 1);
    state
        .clients
        .looked(0, 40, vec![(client.into(), Some(frame))]);
}

/// A full log of four slices, in which all these clients are at the second.
fn full_log(clients: &[&str]) -> (State, Usage) {
    let (mut state, mut usage) = world(&[4, 3, 2, 1]);
    state.level = Level::NEWEST;
    (usage.append_bytes_left, usage.own_bytes_left) = (0, 0);
    usage.bytes_used = 8000;
    clients.iter().for_each(|id| place(&mut state, id, 10));
    (state, usage)
}

fn situation<'a>(state: &'a State, usage: &'a Usage) -> Situation<'a> {
    Situation {
        state,
        usage,
        now: at(NOW),
        when_full: WhenFull::DropOldest,
        forwarding: false,
        wanted_bytes: 5000,
        waited: false,
    }
}

fn searched<'a>(end: u64, batches: impl IntoIterator<Item = (&'a str, i64, u32)>) -> Waiting {
    let mut waiting = Waiting::new(10, false);
    waiting.handle_findings(findings(10..end, batches));
    waiting
}

fn kept_offsets(waiting: &Waiting) -> Vec<i64> {
    let batches = waiting.batches[&tp(1)].runs.iter();
    batches.map(|it| it.base_offset).collect()
}

fn start_in(moves: &Moves) -> i64 {
    moves.get(&tp(1)).map_or(0, |it| it.0)
}

#[test]
fn a_full_log_deletes_around_a_message_once_its_slice_is_searched() {
    let (state, usage) = full_log(&["hmi"]);
    for (searched_to, around, reached_frame) in [(10, 0, 19), (20, 200, 29), (40, 300, 29)] {
        let waiting = searched(searched_to, [("hmi", 150, 10)]);
        let plan = plan_for_slices(&situation(&state, &usage), 0, 0, None, &waiting);
        assert_eq!(
            (start_in(&plan.moves), start_in(&plan.around)),
            (100, around)
        );
        assert_eq!((plan.reached_frame, plan.refuse), (reached_frame, false));
    }
}

#[test]
fn appends_that_stand_still_for_the_search_get_one_slice_whole() {
    let (mut state, mut usage) = full_log(&["hmi"]);
    usage.slices.remove(0);
    (marks(&mut state, 1).start, marks(&mut state, 2).start) = (100, 100);
    for (waited, start) in [(false, 0), (true, 200)] {
        let situation = Situation {
            waited,
            ..situation(&state, &usage)
        };
        let plan = plan_for_slices(&situation, 0, 0, None, &Waiting::default());
        assert_eq!(start_in(&plan.moves), start);
    }
}

#[test]
fn a_site_with_an_older_program_deletes_whole_slices() {
    let (mut state, usage) = full_log(&["hmi"]);
    state.level = Level::DELIVERIES;
    let plan = plan(&situation(&state, &usage));
    assert_eq!((start_in(&plan.moves), start_in(&plan.around)), (300, 0));
}

#[test]
fn the_smallest_sessions_are_spared_and_a_shared_batch_counts_once() {
    let (state, _) = full_log(&["valve", "pump", "viewer"]);
    let batches = [
        ("viewer", 110, 500),
        ("valve pump viewer", 120, 60),
        ("pump", 130, 40),
        ("viewer", 140, 500),
    ];
    for (bytes_max, kept, missed_below) in [
        (1100, &[110, 120, 130, 140][..], 100),
        (100, &[120, 130], 141),
        (99, &[120], 141),
    ] {
        let mut waiting = searched(40, batches);
        waiting.limit_to(bytes_max, &state);
        assert_eq!(kept_offsets(&waiting), kept);
        assert_eq!(waiting.batches[&tp(1)].missed_below, missed_below);
    }
}

#[test]
fn a_session_that_did_not_fit_stays_out_until_it_has_caught_up() {
    let (mut state, _) = full_log(&["viewer"]);
    let mut waiting = searched(20, [("viewer", 110, 500)]);
    waiting.limit_to(100, &state);
    waiting.handle_findings(findings(20..30, [("viewer", 210, 1)]));
    waiting.follow(&state);
    assert_eq!(kept_offsets(&waiting), [0; 0]);
    place(&mut state, "viewer", 30);
    waiting.follow(&state);
    waiting.handle_findings(findings(30..40, [("viewer", 310, 1)]));
    waiting.follow(&state);
    assert_eq!(kept_offsets(&waiting), [310]);
}

#[test]
fn a_batch_goes_when_its_last_reader_has_passed_it_and_nobody_misses_it() {
    let (mut state, _) = full_log(&["valve", "pump"]);
    let mut waiting = searched(40, [("valve pump", 110, 1), ("valve pump", 210, 1)]);
    for (client, kept) in [("valve", &[110, 210][..]), ("pump", &[210])] {
        place(&mut state, client, 12);
        waiting.follow(&state);
        assert_eq!(kept_offsets(&waiting), kept);
    }
    assert_eq!(waiting.batches[&tp(1)].missed_below, 100);
}

#[test]
fn a_slow_client_without_a_session_learns_of_its_loss() {
    let (state, _) = full_log(&[]);
    let mut waiting = searched(40, [("slow", 110, 1)]);
    waiting.follow(&state);
    assert_eq!(kept_offsets(&waiting), [0; 0]);
    assert_eq!(waiting.batches[&tp(1)].missed_below, 111);
}

#[test]
fn a_topic_that_takes_the_whole_tenth_leaves_a_hundredth_to_sessions() {
    let (mut state, mut usage) = full_log(&["hmi"]);
    config(&mut state, 2).retention_ms = -1;
    for (topic_bytes, waiting_bytes, bytes_max) in [(180, 500, 80), (100, 500, 400), (199, 4, 4)] {
        (usage.slices.iter_mut()).for_each(|slice| slice.partitions[1].bytes = topic_bytes);
        let waiting = searched(40, [("hmi", 150, waiting_bytes)]);
        let situation = situation(&state, &usage);
        assert_eq!(waiting_bytes_max(&situation, &waiting), bytes_max);
    }
}
