//! Keeps the messages of a file from its check until they are stored, so that it is parsed once.
//!
//! They are cut into the parts that the gateway gets, and compressed. What does not fit into memory
//! goes to an unnamed temporary file.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use admin::messages::import::Incoming;
use host::failure::Failure;
use kafka_wire::record_bytes;

/// The maximum total size of the messages in one part. A larger message is a part of its own.
const PART_BYTES_MAX: usize = 512 << 10;
/// The most memory for compressed parts.
const MEMORY_BYTES_MAX: usize = 8 << 20;

/// The parts of one file, in their order.
pub struct Parts {
    /// The messages of the last part, with their number and their size as records.
    open: Vec<u8>,
    open_count: u64,
    open_bytes: usize,
    /// The number of messages in each earlier part, and the part.
    closed: Vec<(u64, Place)>,
    memory_bytes: usize,
    folder: PathBuf,
    file: Option<File>,
}

enum Place {
    Memory(Vec<u8>),
    /// The next so many bytes of the file.
    File(usize),
}

impl Parts {
    /// The temporary file is created in `$TMPDIR`, or in the data folder if that is not set.
    pub fn new(data: &Path) -> Parts {
        Parts {
            open: Vec::new(),
            open_count: 0,
            open_bytes: 0,
            closed: Vec::new(),
            memory_bytes: 0,
            folder: std::env::var_os("TMPDIR").map_or_else(|| data.to_owned(), PathBuf::from),
            file: None,
        }
    }

    pub(crate) fn push(&mut self, message: &Incoming<'_>) -> Result<(), Failure> {
        let bytes = record_bytes(message.parts.len()) + message.topic.len();
        if self.open_bytes + bytes > PART_BYTES_MAX && self.open_count > 0 {
            self.close().map_err(|error| self.failure(&error))?;
        }
        message.put(&mut self.open);
        self.open_count += 1;
        self.open_bytes += bytes;
        Ok(())
    }

    fn close(&mut self) -> io::Result<()> {
        let mut packed = lz4_flex::block::compress_prepend_size(&self.open);
        let place = if self.memory_bytes + packed.len() <= MEMORY_BYTES_MAX {
            self.memory_bytes += packed.len();
            packed.shrink_to_fit();
            Place::Memory(packed)
        } else {
            let file = match &mut self.file {
                Some(file) => file,
                None => self.file.insert(unnamed_file(&self.folder)?),
            };
            file.write_all(&packed)?;
            Place::File(packed.len())
        };
        self.closed.push((self.open_count, place));
        self.open.clear();
        (self.open_count, self.open_bytes) = (0, 0);
        Ok(())
    }

    /// Passes each part to a function, with the number of its messages.
    pub fn read(
        mut self,
        mut take: impl FnMut(u64, &[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let rewound = self.file.as_mut().map_or(Ok(()), File::rewind);
        rewound.map_err(|error| self.failure(&error))?;
        for (count, place) in std::mem::take(&mut self.closed) {
            take(
                count,
                &self.unpack(place).map_err(|error| self.failure(&error))?,
            )?;
        }
        take(self.open_count, &self.open)
    }

    fn unpack(&mut self, place: Place) -> io::Result<Vec<u8>> {
        let packed = match place {
            Place::Memory(packed) => packed,
            Place::File(bytes) => {
                let mut packed = vec![0; bytes];
                (self.file.as_mut()).map_or(Ok(()), |file| file.read_exact(&mut packed))?;
                packed
            }
        };
        lz4_flex::block::decompress_size_prepended(&packed).map_err(io::Error::other)
    }

    fn failure(&self, error: &io::Error) -> Failure {
        let folder = self.folder.display();
        Failure::io(format!(
            "cannot keep the checked messages in {folder}: {error}"
        ))
        .fix("set TMPDIR to a folder with space")
    }
}

fn unnamed_file(folder: &Path) -> io::Result<File> {
    let path = folder.join(format!("edge-broker-import-{}", std::process::id()));
    let mut options = File::options();
    let file = (options.read(true).write(true).create_new(true).mode(0o600)).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}
