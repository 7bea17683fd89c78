//! Opens the input of an import as a file that can be read twice.
//!
//! Piped input and gzip are first copied to an unnamed temporary file.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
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
    let file = if is_stdin {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(path)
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
        refuse_packed(reader.fill_buf().map_err(bad_gzip)?, path)?;
        return temporary_copy(reader, data, &bad_gzip);
    }
    refuse_packed(reader.buffer(), path)?;
    if is_regular {
        return Ok(reader.into_inner());
    }
    temporary_copy(reader, data, &unreadable)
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

/// Copies the input to a temporary file. `damaged` builds the failure for input that is at fault.
fn temporary_copy(
    from: impl Read,
    data: &Path,
    damaged: &dyn Fn(io::Error) -> Failure,
) -> Result<File, Failure> {
    let folder = std::env::var_os("TMPDIR").map_or_else(|| data.to_owned(), PathBuf::from);
    copy(from, &folder).map_err(|error| match error.kind() {
        ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof => {
            damaged(error)
        }
        _ => {
            let text = format!("cannot copy the input to {}: {error}", folder.display());
            Failure::io(text).fix("name an unpacked file, or set TMPDIR to a folder with space")
        }
    })
}

fn copy(mut from: impl Read, folder: &Path) -> io::Result<File> {
    let path = folder.join(format!("edge-broker-import-{}", std::process::id()));
    let mut options = File::options();
    let mut file = (options.read(true).write(true).create_new(true).mode(0o600)).open(&path)?;
    fs::remove_file(&path)?;
    io::copy(&mut from, &mut file)?;
    Ok(file)
}
