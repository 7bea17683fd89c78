//! The Zstandard codec. It uses the one-shot API, so the window size that a frame claims is never
//! allocated.

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::{
    CParameter, ResetDirective, Strategy, compress_bound, get_frame_content_size,
};

use super::Refused;

/// zstd's own default: batches of telemetry shrink well and a core does some 200 MB/s.
const LEVEL: i32 = 3;

/// The smallest batch that is used to estimate how well the records compress.
const SAMPLE_BYTES_MIN: usize = 4 << 10;

/// From this size on, the two hash tables of `LEVEL` outgrow the CPU cache. Records that hardly
/// compress, such as images or ciphertext, then cause a cache miss at every byte. One smaller table
/// finds the same few matches in them, two to five times as fast.
const LARGE_BYTES: usize = 128 << 10;
const ONE_TABLE: [CParameter; 2] = [
    CParameter::Strategy(Strategy::ZSTD_fast),
    CParameter::HashLog(16),
];

/// The compression context, a few MB at worst.
#[derive(Default)]
pub(super) struct Context {
    compressor: Compressor<'static>,
    /// Whether the last sample compressed to more than half of its size.
    compresses_poorly: bool,
}

impl Context {
    pub(super) fn compress(&mut self, from: &[u8], to: &mut Vec<u8>) {
        to.reserve(compress_bound(from.len()));
        self.choose_parameters(from.len());
        if self.compressor.compress_to_buffer(from, to).is_err() {
            to.clear();
        }
        if from.len() >= SAMPLE_BYTES_MIN {
            self.compresses_poorly = to.len() > from.len() / 2;
        }
    }

    /// Sets the parameters for an input of this size. If zstd rejects one, its default applies,
    /// which only costs time.
    fn choose_parameters(&mut self, bytes: usize) {
        let context = self.compressor.context_mut();
        let _ = context.reset(ResetDirective::SessionAndParameters);
        let _ = context.set_parameter(CParameter::CompressionLevel(LEVEL));
        if self.compresses_poorly && bytes >= LARGE_BYTES {
            for parameter in ONE_TABLE {
                let _ = context.set_parameter(parameter);
            }
        }
    }
}

/// The decompression context, some 160 KB.
#[derive(Default)]
pub(super) struct Decoder(Decompressor<'static>);

impl Decoder {
    /// Decompresses `from` into `to`. A frame's stated size may be false or missing, so the buffer
    /// is sized from the input's length. It grows, up to `bytes_max`, only when zstd has filled it.
    pub(super) fn decompress(
        &mut self,
        from: &[u8],
        to: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<(), Refused> {
        let stated = get_frame_content_size(from).ok().flatten();
        if stated.is_some_and(|stated| stated > bytes_max as u64) {
            return Err(Refused::TooLarge);
        }
        let mut buffer_bytes = from
            .len()
            .saturating_mul(RATIO_EXPECTED)
            .max(BUFFER_BYTES_MIN);
        // The size is only that of the first frame, and a buffer of zero bytes could never grow.
        if let Some(stated @ 1..) = stated {
            buffer_bytes = buffer_bytes.min(stated as usize);
        }
        loop {
            buffer_bytes = buffer_bytes.min(bytes_max);
            // zstd writes from the start of a vector, up to its capacity.
            to.clear();
            if to.capacity() < buffer_bytes {
                *to = Vec::new(); // growing would hold the old buffer and the new one at once
            }
            to.reserve_exact(buffer_bytes);
            match self.0.decompress_to_buffer(from, to) {
                Ok(_) if to.len() > bytes_max => return Err(Refused::TooLarge),
                Ok(_) => return Ok(()),
                Err(error) if !error.to_string().contains("too small") => {
                    return Err(Refused::damaged(error));
                }
                Err(_) if buffer_bytes == bytes_max => return Err(Refused::TooLarge),
                Err(_) => buffer_bytes = buffer_bytes.saturating_mul(4),
            }
        }
    }
}

/// The compression ratio assumed for the initial buffer. Most batches stay below it, so one attempt
/// is enough.
const RATIO_EXPECTED: usize = 32;
const BUFFER_BYTES_MIN: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_after_a_frame_without_content_is_read_up_to_the_limit() {
        let data = vec![7; 100_000];
        let empty = zstd::bulk::compress(&[], LEVEL).unwrap();
        let skippable = vec![0x50, 0x2a, 0x4d, 0x18, 0, 0, 0, 0];
        for mut from in [empty, skippable] {
            from.extend(zstd::bulk::compress(&data, LEVEL).unwrap());
            let (mut decoder, mut to) = (Decoder::default(), Vec::new());
            let refused = decoder.decompress(&from, &mut Vec::new(), data.len() - 1);
            assert!(matches!(refused, Err(Refused::TooLarge)));
            assert!(decoder.decompress(&from, &mut to, data.len()).is_ok());
            assert_eq!(to, data);
        }
    }

    #[test]
    fn noise_is_compressed_quickly_without_a_cost_in_size_for_it_or_for_later_text() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut noise, mut text) = (Vec::new(), Vec::new());
        for number in 0..5000 {
            noise.extend(b"plant/line-1/camera");
            noise.extend((0..200).map(|_| rng.u8(..)));
            text.extend(format!("{{\"sequence\":{number},\"speed_rpm\":{}}}", rng.u8(..)).bytes());
        }
        let mut context = Context::default();
        let mut twice = |from: &[u8]| {
            let mut to = Vec::new();
            context.compress(from, &mut Vec::new());
            context.compress(from, &mut to);
            assert_eq!(zstd::bulk::decompress(&to, from.len()).unwrap(), from);
            (to, zstd::bulk::compress(from, LEVEL).unwrap())
        };
        let (quick, usual) = twice(&noise);
        assert!(quick != usual && quick.len() < usual.len() * 101 / 100);
        let (later, usual) = twice(&text);
        assert_eq!(later, usual);
    }
}
