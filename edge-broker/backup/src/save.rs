//! Copies a gateway's backup stream to an output, and checks that it is complete.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use host::failure::{Exit, Failure, Refusal};
use serde::de::DeserializeOwned;

use crate::Progress;
use crate::capture::stopping;
use crate::format::{Fault, Kind, PartReader, PartWriter};
use crate::manifest::{Manifest, Summary};
use crate::output::Output;

/// Writes the stream whose chunks `next` returns. The end mark is written only if the backup
/// succeeded.
pub fn save(
    next: impl FnMut() -> Option<Bytes>,
    output: &mut Output,
    progress: Progress<'_>,
) -> Result<Summary, Failure> {
    let rest = Bytes::new();
    let mut input = PartReader::begin(Chunks { next, rest }).map_err(stream_failure)?;
    let (mut kind, mut content) = read(&mut input)?;
    let manifest: Manifest = parse(&content)?;
    let name = output.name();
    let write_failure = |error: io::Error| Output::failure(&name, &error);
    let mut parts = PartWriter::begin(output as &mut dyn Write).map_err(write_failure)?;
    loop {
        progress(input.bytes, manifest.estimated_bytes);
        parts.write(kind, &content).map_err(write_failure)?;
        if kind == Kind::End {
            return Ok(Summary {
                about: manifest.about,
                count: parse(&content)?,
                bytes: input.bytes,
            });
        }
        (kind, content) = read(&mut input)?;
    }
}

/// The next part, or the failure that the gateway sends in its place.
fn read(input: &mut PartReader<impl Read>) -> Result<(Kind, Bytes), Failure> {
    let (kind, content) = input.next().map_err(stream_failure)?;
    if kind != Kind::Failure {
        return Ok((kind, content));
    }
    let (code, refusal): (u8, Refusal) = parse(&content)?;
    Err(Failure {
        fixes: refusal.fix,
        ..Failure::new(code, refusal.error)
    })
}

fn parse<T: DeserializeOwned>(content: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(content).map_err(|_| unknown_format())
}

fn stream_failure(fault: Fault) -> Failure {
    match fault {
        Fault::Truncated(_) => stopping(),
        Fault::Unreadable(error) => Failure::io(error),
        _ => unknown_format(),
    }
}

fn unknown_format() -> Failure {
    Failure::new(Exit::SOFTWARE, "the gateway's backup is not understood")
        .fix("command and gateway should be of one version: edge-broker --version")
}

/// Reads chunks as one stream.
struct Chunks<F> {
    next: F,
    rest: Bytes,
}

impl<F: FnMut() -> Option<Bytes>> Read for Chunks<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match (self.next)() {
                Some(chunk) => self.rest = chunk,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
