//! The file locations of a slice's values, as recorded in its index.
//!
//! They are found by one scan of the file when the slice is sealed, so that an old record can later
//! be read without a scan. They are only hints: a reader verifies the value at a location, and
//! scans the slice if it is wrong. All frames of a pack have the pack's location.

use super::FrameLocation;
use crate::secret::Secret;
use crate::value;
use crate::{ClosedSlice, DiskError};

/// Locations of the values of some frames, in the order of the frames and their parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Locations {
    /// For each frame, the position of its first value in `at`. A final element holds the total
    /// count.
    firsts: Vec<u32>,
    /// The file location of each value.
    at: Vec<u32>,
}

/// Marks an unknown location. No value begins at the very start of a file.
const NOWHERE: u32 = 0;

impl Locations {
    /// Scans a slice for the values of its frames.
    pub fn find(
        slice: &impl ClosedSlice,
        secret: Secret,
        frames: &[FrameLocation],
    ) -> Result<Locations, DiskError> {
        let mut locations = Locations::unknown(frames);
        slice.find_values(&mut |at, bytes| {
            let Some(head) = value::check_prefix(secret, bytes) else {
                return 0;
            };
            let part = if head.is_pack() { 0 } else { head.part };
            let first = frames.partition_point(|frame| frame.sequence < head.sequence);
            let sequences = frames[first..].iter().map(|frame| frame.sequence);
            for sequence in sequences.take_while(|it| *it <= head.last_sequence()) {
                locations.note(frames, (sequence, part), at);
            }
            head.value_bytes()
        })?;
        Ok(locations)
    }

    /// Builds the locations from the result of a scan.
    pub fn of(
        frames: &[FrameLocation],
        location_of: impl Fn(u64, u32) -> Option<u64>,
    ) -> Locations {
        let mut locations = Locations::unknown(frames);
        for frame in frames {
            for part in 0..value::parts(frame.data_bytes) {
                if let Some(at) = location_of(frame.sequence, part) {
                    locations.note(frames, (frame.sequence, part), at);
                }
            }
        }
        locations
    }

    fn unknown(frames: &[FrameLocation]) -> Locations {
        let (mut firsts, mut count) = (Vec::with_capacity(frames.len() + 1), 0);
        for frame in frames {
            firsts.push(count);
            count += value::parts(frame.data_bytes);
        }
        firsts.push(count);
        Locations {
            firsts,
            at: vec![NOWHERE; count as usize],
        }
    }

    fn note(&mut self, frames: &[FrameLocation], (sequence, part): (u64, u32), at: u64) {
        let found = self.position(frames, sequence, part);
        if let Some(((_, nth), at)) = found.zip(u32::try_from(at).ok()) {
            self.at[nth] = at;
        }
    }

    /// Returns the position of a value's frame in `frames`, and of the value in `at`.
    fn position(
        &self,
        frames: &[FrameLocation],
        sequence: u64,
        part: u32,
    ) -> Option<(usize, usize)> {
        let frame = frames.binary_search_by_key(&sequence, |frame| frame.sequence);
        let frame = frame.ok()?;
        let nth = self.firsts.get(frame)?.checked_add(part)?;
        (nth < *self.firsts.get(frame + 1)?).then_some((frame, nth as usize))
    }

    /// The expected file location of a value, and its length.
    pub fn get(&self, frames: &[FrameLocation], sequence: u64, part: u32) -> Option<(u64, usize)> {
        let (frame, nth) = self.position(frames, sequence, part)?;
        let bytes = value::value_bytes(frames[frame].data_bytes, part);
        let at = self.at[nth];
        (at != NOWHERE).then_some((u64::from(at), bytes))
    }

    /// The file location of the first value of the frame at this place in the index.
    pub fn of_frame(&self, ordinal: usize) -> Option<u32> {
        let at = *self.at.get(*self.firsts.get(ordinal)? as usize)?;
        (at != NOWHERE).then_some(at)
    }

    /// Encodes each location as its distance from the end of the previous value, which is usually
    /// small.
    pub(super) fn packed(&self, frames: &[FrameLocation]) -> Vec<i64> {
        let mut end = 0;
        let lens = frames.iter().flat_map(value_lens);
        let differences = self.at.iter().zip(lens).map(|(at, len)| {
            let difference = i64::from(*at) - end;
            end = i64::from(*at) + len;
            difference
        });
        differences.collect()
    }

    /// Decodes packed locations. No location is known unless there is one for each value.
    pub(super) fn unpacked(frames: &[FrameLocation], packed: &[i64]) -> Locations {
        let parts = frames.iter().map(|frame| value::parts(frame.data_bytes));
        if parts.map(u64::from).sum::<u64>() != packed.len() as u64 {
            return Locations::default();
        }
        let mut locations = Locations::unknown(frames);
        let mut end = 0_i64;
        let lens = frames.iter().flat_map(value_lens);
        for ((at, difference), len) in locations.at.iter_mut().zip(packed).zip(lens) {
            let found = end.wrapping_add(*difference);
            *at = u32::try_from(found).unwrap_or(NOWHERE);
            end = found.wrapping_add(len);
        }
        locations
    }
}

fn value_lens(frame: &FrameLocation) -> impl Iterator<Item = i64> + use<> {
    let bytes = frame.data_bytes;
    (0..value::parts(bytes)).map(move |part| value::value_bytes(bytes, part) as i64)
}

#[cfg(test)]
mod tests;
