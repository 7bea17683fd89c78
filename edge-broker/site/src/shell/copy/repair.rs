//! Lets a damaged gateway merge its own frames into the log that it copies, because the source may
//! be damaged too.
//!
//! ```text
//! here         1 2 . . 5 6 7
//! the source   1 2 3 4 5 . 7 8
//! the copy     1 2 3 4 5 6 7 8
//! ```
//! The application passes each response through this module before the copier gets it.

use std::cmp::Reverse;

use super::{CopyAnswer, CopyRequest};
use crate::model::State;
use crate::shell::site::Site;

impl Site {
    /// Adds to another gateway's answer the frames up to `own_index` that only this gateway has.
    /// Unreadable local frames are skipped. This method is cancel-safe.
    pub async fn add_own_frames(
        &self,
        request: &CopyRequest,
        answer: CopyAnswer,
        own_index: u64,
    ) -> CopyAnswer {
        let (&CopyRequest::Frames { from, .. }, CopyAnswer::Frames { next, .. }) =
            (request, &answer)
        else {
            return answer;
        };
        let to = own_index.min(next.saturating_sub(1));
        if from > to {
            return answer;
        }
        let (Ok(starts), Some(reader)) = (self.ask(State::starts).await, self.shared().reader())
        else {
            return CopyAnswer::NotNow;
        };
        let own = smol::unblock(move || reader.copy(from, to, &starts)).await;
        merge_answers(answer, own)
    }
}

/// Merges the frames of two answers to one request, over the range that both cover.
fn merge_answers(mut answer: CopyAnswer, own: CopyAnswer) -> CopyAnswer {
    if let CopyAnswer::Frames { frames, next, .. } = &mut answer
        && let CopyAnswer::Frames {
            frames: own,
            next: own_next,
            ..
        } = own
    {
        *next = own_next.min(*next);
        frames.extend(own);
        frames.retain(|(index, ..)| index < next);
        // Gateways compact at different times. Prefer the longer frame, which still has the
        // tombstones.
        frames.sort_by_key(|(index, _, data)| (*index, Reverse(data.len())));
        frames.dedup_by_key(|(index, ..)| *index);
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(frames: &[(u64, &'static str)], next: u64) -> CopyAnswer {
        let frames = frames.iter().map(|&(index, data)| (index, 1, data.into()));
        CopyAnswer::Frames {
            frames: frames.collect(),
            next,
            bytes_left: 0,
        }
    }

    #[test]
    fn a_long_hole_of_the_source_is_filled_piece_by_piece() {
        let source = answer(&[(1, "a"), (2, "b"), (9, "i")], 10);
        let own = answer(&[(2, "b and a tombstone"), (3, "c")], 4);
        let both = answer(&[(1, "a"), (2, "b and a tombstone"), (3, "c")], 4);
        assert_eq!(merge_answers(source.clone(), own), both);
        assert_eq!(merge_answers(source.clone(), CopyAnswer::NotNow), source);
    }
}
