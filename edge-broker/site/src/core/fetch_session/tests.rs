//! Sessions begin, change and end.

use super::*;

fn wanted(all: &[(u8, i64)]) -> Vec<Wanted<u8>> {
    let one = |&(key, offset): &(u8, i64)| Wanted {
        key,
        offset,
        bytes_max: 1,
        told: None,
    };
    all.iter().map(one).collect()
}

fn begun() -> FetchSession<u8> {
    let mut session = FetchSession::default();
    let all = wanted(&[(1, 10), (2, 20), (3, 30)]);
    session.handle_fetch((0, 0), 77, all, &[]).unwrap();
    session
}

fn places(session: &FetchSession<u8>) -> Vec<(u8, i64)> {
    let all = session.wanted.iter();
    all.map(|one| (one.key, one.offset)).collect()
}

#[test]
fn later_requests_name_only_what_changed() {
    let mut session = begun();
    let changed = wanted(&[(2, 25), (4, 40)]);
    session.handle_fetch((77, 1), 78, changed, &[1]).unwrap();
    assert_eq!(places(&session), [(2, 25), (3, 30), (4, 40)]);
    assert_eq!(session.id(), 77);
}

#[test]
fn marks_are_told_once() {
    let mut session = begun();
    assert!(session.tells(0, [0, 5, 5]));
    session.handle_fetch((77, 1), 78, vec![], &[]).unwrap();
    assert!(!session.tells(0, [0, 5, 5]));
    assert!(session.tells(0, [2, 5, 5]));
}

#[test]
fn a_request_out_of_turn_is_refused() {
    let fetch = |at| begun().handle_fetch(at, 78, vec![], &[]);
    assert_eq!(fetch((77, 2)), Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH));
    assert_eq!(fetch((76, 1)), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
}

#[test]
fn a_partition_that_was_served_goes_to_the_end() {
    let mut session = begun();
    session.served_up_to(Some(0));
    assert_eq!(places(&session), [(2, 20), (3, 30), (1, 10)]);
}

#[test]
fn the_last_epoch_ends_the_session() {
    let mut session = begun();
    let last = wanted(&[(1, 11)]);
    session.handle_fetch((77, -1), 78, last, &[]).unwrap();
    assert_eq!((session.id(), places(&session)), (0, vec![(1, 11)]));
}
