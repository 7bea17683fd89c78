//! Opens the input of an import as a UTF-8 file that can be read twice.
//!
//! Piped input, gzip and UTF-16 are first copied to an unnamed temporary file. Windows PowerShell
//! writes UTF-16 when output is redirected with `>`.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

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

/// Converts two bytes into a UTF-16 code unit.
type Utf16Decoder = fn([u8; 2]) -> u16;

/// Opens a file, or standard input for `-`. If a temporary copy is needed, it is created in
/// `$TMPDIR`, or in the data folder if that is not set.
pub fn open(path: &Path, data: &Path) -> Result<File, Failure> {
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
    let is_stdin = path == Path::new("-");
    let file = match is_stdin {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(path),
    };
    let file = file.map_err(unreadable)?;
    let is_regular = !is_stdin && file.metadata().is_ok_and(|found| found.is_file());
    let mut reader = BufReader::new(file);
    let is_gzip = reader
        .fill_buf()
        .map_err(unreadable)?
        .starts_with(b"\x1f\x8b");
    let bad_gzip = |error| unreadable(error).fix("its gzip is cut or damaged; copy the file again");
    if is_gzip {
        let mut reader = BufReader::new(MultiGzDecoder::new(reader));
        let unit = detect_utf16(reader.fill_buf().map_err(bad_gzip)?, path)?;
        return temporary_copy(reader, unit, data, &bad_gzip);
    }
    match detect_utf16(reader.buffer(), path)? {
        None if is_regular => Ok(reader.into_inner()),
        unit => temporary_copy(reader, unit, data, &|it| {
            unreadable(it).fix("save it as UTF-8")
        }),
    }
}

/// Detects UTF-16 from the first bytes of a file and returns the decoder for its byte order. Fails
/// for the formats in `UNSUPPORTED_FORMATS`.
fn detect_utf16(first: &[u8], path: &Path) -> Result<Option<Utf16Decoder>, Failure> {
    if let Some((_, fix)) = UNSUPPORTED_FORMATS
        .iter()
        .find(|(magic, _)| first.starts_with(magic))
    {
        let text = format!("this file is packed, and no text: {}", path.display());
        return Err(Failure::refused(text).fix(*fix));
    }
    Ok(match first {
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => Some(u16::from_be_bytes),
        _ => None,
    })
}

/// Copies the input to a temporary file as UTF-8. `undecodable` builds the failure for input that
/// cannot be decoded.
fn temporary_copy(
    from: impl BufRead,
    unit: Option<Utf16Decoder>,
    data: &Path,
    undecodable: &dyn Fn(io::Error) -> Failure,
) -> Result<File, Failure> {
    let folder = std::env::var_os("TMPDIR").map_or_else(|| data.to_owned(), PathBuf::from);
    copy(from, unit, &folder).map_err(|error| match error.kind() {
        ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof => {
            undecodable(error)
        }
        _ => {
            let text = format!("cannot copy the input to {}: {error}", folder.display());
            Failure::io(text).fix(
                "name a file in UTF-8, or set TMPDIR to a folder with free \
                                   space",
            )
        }
    })
}

fn copy(mut from: impl BufRead, unit: Option<Utf16Decoder>, folder: &Path) -> io::Result<File> {
    let path = folder.join(format!("edge-broker-import-{}", std::process::id()));
    let mut options = File::options();
    let file = (options.read(true).write(true).create_new(true).mode(0o600)).open(&path)?;
    fs::remove_file(&path)?;
    let mut to = BufWriter::new(&file);
    match unit {
        Some(unit) => copy_utf16(from, unit, &mut to)?,
        None => drop(io::copy(&mut from, &mut to)?),
    }
    to.flush()?;
    drop(to);
    Ok(file)
}

fn copy_utf16(mut from: impl BufRead, unit: Utf16Decoder, to: &mut impl Write) -> io::Result<()> {
    let invalid = || io::Error::new(ErrorKind::InvalidData, "it is cut or wrong UTF-16");
    let mut read_result = Ok(());
    let units = std::iter::from_fn(|| {
        let mut pair = [0; 2];
        read_result = match from.fill_buf() {
            Ok([]) => return None,
            Ok(_) => from.read_exact(&mut pair).map_err(|_| invalid()),
            Err(error) => Err(error),
        };
        read_result.is_ok().then(|| unit(pair))
    });
    for letter in char::decode_utf16(units) {
        let letter = letter.map_err(|_| invalid())?;
        to.write_all(letter.encode_utf8(&mut [0; 4]).as_bytes())?;
    }
    read_result
}
