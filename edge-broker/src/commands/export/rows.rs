//! Reads the messages of a file one by one, whether it is JSON lines or CSV.
//!
//! It takes files as editors and spreadsheets save them: with any line ends, byte order marks,
//! empty rows, another separator, or a title above the heading. Memory is one row.

use std::collections::BTreeSet;
use std::io::{self, BufRead};

use csv_core::{ReadFieldResult, ReaderBuilder};
use edge_site::Record;
use host::failure::Failure;

use super::csv::Columns;
use super::json;

/// The longest row: a message of 8 MiB can take six times as much in JSON.
const ROW_BYTES_MAX: usize = 64 << 20;

/// The heading of CSV is looked for in so many lines.
const TITLE_LINES_MAX: u64 = 20;

/// So many names that mean nothing here are reported.
const UNKNOWN_MAX: usize = 10;

/// The part of a wrong value that an error shows, in characters.
const SHOWN_MAX: usize = 60;

/// A message as a file has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub topic: Option<String>,
    pub partition: Option<u32>,
    pub record: Record,
}

/// A mistake in a row: the field, and what it should be.
#[derive(Debug)]
pub struct Mistake(String);

impl Mistake {
    pub fn new(field: &str, text: &str) -> Mistake {
        Mistake(format!("{field}: {text}"))
    }

    /// The same with the value that was found.
    pub fn of(field: &str, text: &str, value: &str) -> Mistake {
        match value.char_indices().nth(SHOWN_MAX) {
            _ if value.is_empty() => Mistake(format!("{field}: {text}, and is empty")),
            Some((end, _)) => Mistake(format!("{field}: {text}: {}…", &value[..end])),
            None => Mistake(format!("{field}: {text}: {value}")),
        }
    }

    /// The failure of a command that met it in this line.
    pub fn at(self, line: u64) -> Failure {
        Failure::refused(format!("line {line}, {}", self.0))
    }
}

/// A whole number, also as pandas writes it when its column has a gap: `3.0`.
pub fn whole<T: std::str::FromStr>(text: &str) -> Option<T> {
    let (number, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_whole = fraction.bytes().all(|digit| digit == b'0');
    number.parse().ok().filter(|_| is_whole)
}

enum Format {
    Json,
    Csv(Box<csv_core::Reader>, Columns),
}

/// The rows of a file.
pub struct Rows<R> {
    lines: Lines<R>,
    /// None before the first line.
    format: Option<Format>,
    /// The columns and fields that were left aside.
    pub unknown: BTreeSet<String>,
    /// The lines above the heading that were left aside.
    pub title_lines: u64,
}

impl<R: BufRead> Rows<R> {
    pub fn new(reader: R) -> Rows<R> {
        let (text, number) = (String::new(), 0);
        Rows {
            lines: Lines {
                reader,
                text,
                number,
            },
            format: None,
            unknown: BTreeSet::new(),
            title_lines: 0,
        }
    }

    /// The next message, with the number of the line in which it begins.
    pub fn next(&mut self) -> Result<Option<(u64, Row)>, Failure> {
        while self.lines.advance_to_text()? {
            let number = self.lines.number;
            if let Some(row) = self.read()? {
                return Ok(Some((number, row)));
            }
        }
        match self.format.is_none() && self.title_lines > 0 {
            true => Err(no_heading()),
            false => Ok(None),
        }
    }

    /// The message that begins in the current line, if there is one.
    fn read(&mut self) -> Result<Option<Row>, Failure> {
        let number = self.lines.number;
        if self.format.is_none() && self.lines.text.trim_start().starts_with(['{', '[']) {
            self.format = Some(Format::Json);
        }
        let row = match &mut self.format {
            None => return self.look_for_heading().map(|()| None),
            Some(Format::Json) => json::read(&self.lines.text).map(|(row, unknown)| {
                self.note_unknown(unknown);
                row
            }),
            Some(Format::Csv(parser, columns)) => {
                let cells = self.lines.cells(parser)?;
                if cells.iter().all(|it| it.trim().is_empty()) || columns.is_repeated_by(&cells) {
                    return Ok(None);
                }
                columns.read(&cells)
            }
        };
        row.map(Some).map_err(|mistake| mistake.at(number))
    }

    fn look_for_heading(&mut self) -> Result<(), Failure> {
        for separator in *b",;\t|" {
            let mut parser = Box::new(ReaderBuilder::new().delimiter(separator).build());
            let mut cells = vec![Vec::new()];
            split(&mut parser, self.lines.text.as_bytes(), &mut cells);
            let cells = texts(cells);
            let Some(columns) = Columns::of(&cells) else {
                continue;
            };
            let at = |mistake: Mistake| mistake.at(self.lines.number);
            if cells.iter().skip(1).all(|cell| cell.starts_with(' ')) {
                let text = "spaces behind the separators would become part of keys and values; \
                            save the file without them";
                return Err(at(Mistake::new("heading", text)));
            }
            let unknown = columns.unknown().map_err(at)?;
            self.note_unknown(unknown);
            self.format = Some(Format::Csv(parser, columns));
            return Ok(());
        }
        self.title_lines += 1;
        match self.title_lines < TITLE_LINES_MAX {
            true => Ok(()),
            false => Err(no_heading()),
        }
    }

    fn note_unknown(&mut self, names: Vec<String>) {
        let room = UNKNOWN_MAX.saturating_sub(self.unknown.len());
        let names = names.into_iter().filter(|name| !name.is_empty());
        self.unknown.extend(names.take(room));
    }
}

fn no_heading() -> Failure {
    Failure::refused("line 1 begins neither JSON lines nor CSV with the columns time and value")
        .fix("to see both formats: edge-broker export TOPIC --format jsonl, or --format csv")
}

/// The lines of a file, which end with LF, CR LF or CR.
struct Lines<R> {
    reader: R,
    /// The current line with its end.
    text: String,
    number: u64,
}

impl<R: BufRead> Lines<R> {
    /// Moves to the next line that is not blank. Files that were joined have a byte order mark at
    /// each beginning, and some editors end a file with Ctrl-Z.
    fn advance_to_text(&mut self) -> Result<bool, Failure> {
        while self.advance()? {
            if self.text.starts_with('\u{feff}') {
                self.text.remove(0);
            }
            if !matches!(self.text.trim(), "" | "\u{1a}") {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn advance(&mut self) -> Result<bool, Failure> {
        let mut line = std::mem::take(&mut self.text).into_bytes();
        line.clear();
        self.number += 1;
        let read = self.read_line(&mut line);
        read.map_err(|error| Failure::io(format!("line {}: {error}", self.number)))?;
        if line.len() > ROW_BYTES_MAX {
            return Err(Mistake::new("end", "a line has at most 64 MiB").at(self.number));
        }
        self.text = String::from_utf8(line).map_err(|error| {
            let place = format!("byte {}", error.utf8_error().valid_up_to() + 1);
            let text = "this is not UTF-8; save the file as UTF-8, in Excel as \"CSV UTF-8\"";
            Mistake::new(&place, text).at(self.number)
        })?;
        let is_there = !self.text.is_empty();
        if !self.text.ends_with(['\n', '\r']) {
            self.text.push('\n');
        }
        Ok(is_there)
    }

    fn read_line(&mut self, line: &mut Vec<u8>) -> io::Result<()> {
        while line.len() <= ROW_BYTES_MAX {
            let buffer = self.reader.fill_buf()?;
            let count = match line.last() {
                Some(b'\n') => 0,
                Some(b'\r') => usize::from(buffer.first() == Some(&b'\n')),
                _ => {
                    let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
                    end.map_or(buffer.len(), |at| at + 1)
                }
            };
            if count == 0 {
                break;
            }
            line.extend_from_slice(&buffer[..count]);
            self.reader.consume(count);
        }
        Ok(())
    }

    /// The cells of the row that begins in the current line. One in quotes may have more lines.
    fn cells(&mut self, parser: &mut csv_core::Reader) -> Result<Vec<String>, Failure> {
        let (first, mut cells, mut bytes) = (self.number, vec![Vec::new()], 0);
        while !split(parser, self.text.as_bytes(), &mut cells) {
            bytes += self.text.len();
            if bytes > ROW_BYTES_MAX || !self.advance()? {
                let text = "its quotes are never closed; is the file cut?";
                return Err(Mistake::new(&format!("cell {}", cells.len()), text).at(first));
            }
        }
        Ok(texts(cells))
    }
}

/// Adds a line to the cells, the last of which is still open. Returns whether the row is complete.
fn split(parser: &mut csv_core::Reader, mut line: &[u8], cells: &mut Vec<Vec<u8>>) -> bool {
    let mut buffer = [0; 1024];
    while !line.is_empty() {
        let (result, read, written) = parser.read_field(line, &mut buffer);
        line = &line[read..];
        if let Some(cell) = cells.last_mut() {
            cell.extend_from_slice(&buffer[..written]);
        }
        match result {
            ReadFieldResult::Field { record_end: true } => return true,
            ReadFieldResult::Field { record_end: false } => cells.push(Vec::new()),
            _ => {}
        }
    }
    false
}

/// The cells were cut from UTF-8 at ASCII characters, so they are UTF-8.
fn texts(cells: Vec<Vec<u8>>) -> Vec<String> {
    let text = |cell| String::from_utf8(cell).unwrap_or_default();
    cells.into_iter().map(text).collect()
}
