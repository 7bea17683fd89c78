//! A copier with invented answers.

use super::*;
use crate::model::Level;

const ID: u64 = 7;

/// The site's state at an index, which knows this store or not.
fn state(index: u64, voters: &[u64]) -> Checkpoint {
    let state = State {
        applied_index: index,
        applied_term: 2,
        voters: voters.to_vec(),
        level: Level::NEWEST,
        ..State::default()
    };
    Checkpoint {
        index,
        term: 2,
        data: state.encode(),
    }
}

fn answer(checkpoint: &Checkpoint) -> CopyAnswer {
    super::super::piece_of(checkpoint, 0)
}

fn frames(indexes: &[u64], next: u64, bytes_left: u64) -> CopyAnswer {
    let frame = |index: &u64| (*index, 1, Bytes::from_static(b"frame"));
    CopyAnswer::Frames {
        frames: indexes.iter().map(frame).collect(),
        next,
        bytes_left,
    }
}

/// Everything to do until the next request, frames by their indexes.
fn poll(copier: &mut Copier) -> (Vec<u64>, Option<u64>, Option<CopyRequest>) {
    let (mut stored, mut saved) = (Vec::new(), None);
    loop {
        match copier.poll() {
            Todo::Ask(request) => return (stored, saved, Some(request)),
            Todo::Free(_) | Todo::Close => {}
            Todo::Store(entries) => stored.extend(entries.iter().map(|entry| entry.index)),
            Todo::Save(checkpoint) => {
                saved = Some(checkpoint.index);
                return (stored, saved, None);
            }
        }
    }
}

fn asks(from: u64, to: u64) -> Option<CopyRequest> {
    Some(CopyRequest::Frames { from, to })
}

const NEWEST: CopyRequest = CopyRequest::Checkpoint {
    index: 0,
    from_byte: 0,
};

#[test]
fn what_came_meanwhile_is_copied_in_another_round() {
    let mut copier = Copier::new(ID, 0, 1, 1000);
    assert_eq!(poll(&mut copier), (vec![], None, Some(NEWEST)));
    assert!(copier.handle_answer(answer(&state(90, &[1, ID]))).unwrap());
    assert_eq!(poll(&mut copier), (vec![], None, asks(1, 90)));
    assert!(copier.handle_answer(frames(&[5, 40], 41, 9000)).unwrap());
    // The first and the last index are always there.
    assert_eq!(poll(&mut copier), (vec![1, 5, 40], None, asks(41, 90)));
    assert!(copier.handle_answer(frames(&[60], 91, 5000)).unwrap());
    assert_eq!(poll(&mut copier), (vec![60, 90], None, Some(NEWEST)));
    assert!(copier.handle_answer(answer(&state(99, &[1, ID]))).unwrap());
    assert_eq!(poll(&mut copier), (vec![], None, asks(91, 99)));
    assert!(copier.handle_answer(frames(&[], 100, 400)).unwrap());
    assert_eq!(poll(&mut copier), (vec![99], Some(99), None));
    assert_eq!(
        copier.copied(),
        Copied {
            index: 99,
            bytes: 15
        }
    );
}

#[test]
fn a_state_that_does_not_help_is_asked_for_again() {
    let mut copier = Copier::new(ID, 50, 41, 1000);
    let older = answer(&state(49, &[ID]));
    assert!(!copier.handle_answer(older).unwrap());
    assert!(!copier.handle_answer(CopyAnswer::NotNow).unwrap());
    assert!(!copier.handle_answer(frames(&[41], 42, 0)).unwrap());
    assert_eq!(poll(&mut copier), (vec![], None, Some(NEWEST)));
    let stranger = || answer(&state(60, &[1]));
    let refused = (0..NON_MEMBER_MAX).map(|_| copier.handle_answer(stranger()));
    let refused: Vec<_> = refused.collect();
    assert!(matches!(refused.last(), Some(Err(CopyError::NoMember))));
    assert!(matches!(refused[0], Ok(false)));
}

#[test]
fn frames_that_were_not_asked_for_are_not_taken() {
    let mut copier = Copier::new(ID, 0, 1, 1000);
    copier.handle_answer(answer(&state(9, &[ID]))).unwrap();
    for wrong in [
        frames(&[], 1, 0),
        frames(&[3], 11, 0),
        frames(&[4, 3], 5, 0),
        CopyAnswer::NotNow,
    ] {
        assert!(!copier.handle_answer(wrong).unwrap());
        assert_eq!(poll(&mut copier), (vec![], None, asks(1, 9)));
    }
}
