//! Opens the input of an import, unpacks gzip, and decodes its text.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use host::failure::Failure;

/// The magic bytes of unsupported compressed formats, each with a hint on how to unpack it.
const UNSUPPORTED_FORMATS: [(&[u8], &str); 2] = [
    (
        b"\x28\xb5\x2f\xfd",
        "zstdcat FILE | edge-broker import messages -",
    ),
    (
        b"PK\x03\x04",
        "unzip it, or save the spreadsheet as CSV in UTF-8",
    ),
];

/// Opens a file, or standard input for `-`.
pub fn open(path: &Path) -> Result<Box<dyn Read>, Failure> {
    let unreadable = |error| Failure::io(format!("cannot read {}: {error}", path.display()));
    if path.is_dir() {
        let (folder, command) = (path.display(), "edge-broker import messages -");
        return Err(
            Failure::io(format!("cannot read {folder}: it is a folder")).fix(format!(
                "for the objects of an archive: find {folder} -name '*.jsonl.gz' | sort | \
             xargs cat | {command}"
            )),
        );
    }
    let mut reader: Box<dyn BufRead> = match path == Path::new("-") {
        true => Box::new(io::stdin().lock()),
        false => Box::new(BufReader::new(File::open(path).map_err(unreadable)?)),
    };
    let first = reader.fill_buf().map_err(unreadable)?;
    if first.starts_with(b"\x1f\x8b") {
        reader = Box::new(BufReader::new(Gzip(MultiGzDecoder::new(reader))));
    }
    refuse_packed(reader.fill_buf().map_err(unreadable)?, path)?;
    base::text_reader(reader).map_err(unreadable)
}

/// Unpacks gzip, and adds the remedy to its errors.
struct Gzip(MultiGzDecoder<Box<dyn BufRead>>);

impl Read for Gzip {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.0.read(to).map_err(|error| {
            let text = format!("{error}: its gzip is cut or damaged; copy the file again");
            io::Error::new(error.kind(), text)
        })
    }
}

/// Fails if a file's first bytes are those of one of the `UNSUPPORTED_FORMATS`.
fn refuse_packed(first: &[u8], path: &Path) -> Result<(), Failure> {
    for (magic, fix) in UNSUPPORTED_FORMATS {
        if first.starts_with(magic) {
            let text = format!("this file is packed, and no text: {}", path.display());
            return Err(Failure::refused(text).fix(fix));
        }
    }
    Ok(())
}
