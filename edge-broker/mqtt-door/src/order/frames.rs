//! Maps this gateway's recent appends to their frames, because other gateways know only frames.

use std::collections::VecDeque;

/// The number of frames remembered. Older ones have long been delivered to all subscribers.
const FRAMES_MAX: usize = 256;

/// Pairs of a frame's last append number and its index, in ascending order.
#[derive(Default)]
pub(crate) struct AppendFrames(VecDeque<(u64, u64)>);

impl AppendFrames {
    /// Records that all appends up to `last_append` are in this frame or earlier ones. 0 means that
    /// the frame has no append of this gateway.
    pub(crate) fn note(&mut self, frame: u64, last_append: u64) {
        if last_append > self.0.back().map_or(0, |(last, _)| *last) {
            self.0.push_back((last_append, frame));
            if self.0.len() > FRAMES_MAX {
                self.0.pop_front();
            }
        }
    }

    /// The frame of an append, or a later one. 0 means that it has none yet, or there is no such
    /// append.
    pub(crate) fn frame_of(&self, append: u64) -> u64 {
        let at = self.0.partition_point(|(last, _)| *last < append);
        let found = self.0.get(at).filter(|_| append > 0);
        found.map_or(0, |(_, frame)| *frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_maps_to_the_first_frame_that_covers_it() {
        let mut frames = AppendFrames::default();
        for (frame, last_append) in [(10, 3), (11, 0), (14, 7)] {
            frames.note(frame, last_append);
        }
        let found = [0, 1, 3, 4, 7, 8].map(|append| frames.frame_of(append));
        assert_eq!(found, [0, 10, 10, 14, 14, 0]);
    }
}
