//! Encodes and decodes archive objects, which are gzipped JSON lines. This module does no I/O.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use routes::View;

use super::name::{Day, FileName};
use crate::line::{self, Coordinates, Line};
use crate::source::{Encoder, Pushed};

/// Higher levels take much more time, and save little.
const GZIP_LEVEL: u32 = 3;
const BUFFER_BYTES: usize = 64 << 10;
/// The fixed part of the upper bound for a line's size. The rest is twice the size of the record,
/// its topic and its MQTT topic, plus `HEADER_BYTES_FIXED` per header.
const LINE_BYTES_FIXED: usize = 256;
const HEADER_BYTES_FIXED: usize = 10;
/// Upper bounds for an object that a gateway writes, compressed and uncompressed. A single record
/// from a batch that a client compressed can be up to 64 MiB.
pub(crate) const STORED_BYTES_MAX: usize = 40 << 20;
const PLAIN_BYTES_MAX: u64 = 136 << 20;

/// An object that is being built. Only its compressed form is in memory.
pub(crate) struct Builder {
    out: BufWriter<Counted>,
    /// The limit on the uncompressed size, or `None` if a committed plan already fixes the object's
    /// offsets.
    bytes_max: Option<usize>,
    /// The latest timestamp so far.
    latest_ms: Option<i64>,
}

/// The compressor, and the number of bytes written to it.
struct Counted(GzEncoder<Vec<u8>>, usize);

impl Write for Counted {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|count| self.1 += count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Builder {
    pub fn new(bytes_max: Option<usize>) -> Builder {
        let gzip = GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL));
        Builder {
            out: BufWriter::with_capacity(BUFFER_BYTES, Counted(gzip, 0)),
            bytes_max,
            latest_ms: None,
        }
    }

    /// The bytes before compression.
    fn bytes(&self) -> usize {
        self.out.get_ref().1 + self.out.buffer().len()
    }

    /// Returns the object's latest timestamp, and its content.
    pub fn finish(self) -> (i64, Bytes) {
        let body = self.out.into_inner().ok().and_then(|it| it.0.finish().ok());
        let mut body = body.expect("memory takes every write");
        body.shrink_to_fit();
        (self.latest_ms.unwrap_or_default(), body.into())
    }
}

impl Encoder for Builder {
    fn push(&mut self, coordinates: Coordinates<'_>, view: &View<'_>) -> Pushed {
        let parts = || view.outgoing_parts();
        let (day, before) = (Day::of(coordinates.timestamp_ms), self.bytes());
        if let Some((first_day, bytes_max)) = self.latest_ms.map(Day::of).zip(self.bytes_max) {
            let names = coordinates.topic.len() + coordinates.mqtt_topic.map_or(0, <[u8]>::len);
            let headers = parts().headers.count() * HEADER_BYTES_FIXED;
            let line_bytes_max = LINE_BYTES_FIXED + headers + 2 * (parts().bytes() + names);
            if day > first_day || before + line_bytes_max > bytes_max {
                return Pushed::Full;
            }
        }
        self.latest_ms = self.latest_ms.max(Some(coordinates.timestamp_ms));
        let written = line::write(&mut self.out, coordinates, parts);
        let written = written.and_then(|()| self.out.write_all(b"\n"));
        written.expect("memory takes every write");
        Pushed::Taken(self.bytes() - before)
    }
}

/// Calls `show` for each line of an object. The checksum comes last, so the lines are valid only if
/// the result is `Ok`.
pub(crate) fn read(file: &FileName, body: &[u8], show: &mut dyn FnMut(Line)) -> Result<(), String> {
    let damaged = |error: io::Error| format!("it is cut or damaged ({error})");
    let plain = MultiGzDecoder::new(body).take(PLAIN_BYTES_MAX);
    let mut plain = BufReader::with_capacity(BUFFER_BYTES, plain);
    let (mut text, mut next) = (Vec::new(), file.from);
    while plain.read_until(b'\n', &mut text).map_err(damaged)? > 0 {
        let line = line::read(&text).map_err(|why| format!("a line is not valid ({why})"))?;
        if line.partition != file.tp.partition || !(next..file.next).contains(&line.offset) {
            return Err(format!("offset {} does not fit its name", line.offset));
        }
        next = line.offset + 1;
        show(line);
        text.clear();
    }
    match plain.get_ref().limit() {
        0 => Err("it is larger than any that a gateway writes".into()),
        _ if next == file.from => Err("it is empty".into()),
        _ => Ok(()),
    }
}
