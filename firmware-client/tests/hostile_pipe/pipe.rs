//! One direction of a hostile line, and its dice.

use std::collections::VecDeque;

/// Small random generator: the same seed gives the same run.
pub struct Dice(u64);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x1234_5678_9abc_def1)
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end.max(1)
    }

    /// True once in `of` times.
    pub fn once_in(&mut self, of: u64) -> bool {
        self.below(of) == 0
    }
}

/// Bytes on their way, in the order in which they arrive.
pub struct Pipe {
    delay_ms: u64,
    chunks: VecDeque<(u64, Vec<u8>)>,
    may_replay: bool,
    /// Some older chunks, to be replayed.
    old: VecDeque<Vec<u8>>,
}

impl Pipe {
    pub fn new(delay_ms: u64, may_replay: bool) -> Self {
        Self {
            delay_ms,
            may_replay,
            chunks: VecDeque::new(),
            old: VecDeque::new(),
        }
    }

    pub fn send(&mut self, now_ms: u64, bytes: &[u8], mut hostile: Option<&mut Dice>) {
        if bytes.is_empty() {
            return;
        }
        let mut bytes = bytes.to_vec();
        if let Some(dice) = &mut hostile {
            self.old.push_back(bytes.clone());
            if self.old.len() > 6 {
                self.old.pop_front();
            }
            damage(&mut bytes, dice);
            if dice.once_in(40) && self.may_replay {
                let at = dice.below(self.old.len() as u64) as usize;
                bytes.extend_from_slice(&self.old[at]);
            }
        }
        let jitter = hostile.map_or(0, |dice| dice.below(self.delay_ms + 1));
        let last = self.chunks.back().map_or(0, |(at, _)| *at);
        self.chunks
            .push_back((last.max(now_ms + self.delay_ms + jitter), bytes));
    }

    pub fn arrived(&mut self, now_ms: u64) -> Option<Vec<u8>> {
        let is_here = self.chunks.front().is_some_and(|(at, _)| *at <= now_ms);
        if is_here {
            self.chunks.pop_front().map(|(_, bytes)| bytes)
        } else {
            None
        }
    }

    pub fn next_at(&self) -> Option<u64> {
        self.chunks.front().map(|(at, _)| *at)
    }
}

/// Loses, doubles, changes or cuts something, now and then.
fn damage(bytes: &mut Vec<u8>, dice: &mut Dice) {
    let at = dice.below(bytes.len() as u64) as usize;
    let end = (at + 1 + dice.below(12) as usize).min(bytes.len());
    match dice.below(40) {
        0 => drop(bytes.drain(at..end)),
        1 => {
            let doubled = bytes[at..end].to_vec();
            bytes.splice(at..at, doubled);
        }
        2 => bytes[at] ^= 1 << dice.below(8),
        3 => bytes.truncate(at),
        4 => bytes.clear(),
        _ => {}
    }
}
