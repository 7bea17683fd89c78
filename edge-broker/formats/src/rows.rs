//! Reads the messages of a file one by one, whether it is JSON lines or CSV.
//!
//! It accepts files as editors and spreadsheets save them: with any line endings, byte order marks,
//! empty rows, another separator, or a title above the header row. Only one row is held in memory
//! at a time.

use std::collections::{BTreeSet, HashMap};
use std::hash::BuildHasher;
use std::io::{self, BufRead};

use csv_core::{ReadFieldResult, ReaderBuilder};
use host::failure::Failure;

use crate::csv::{BOM, Columns};
use crate::json;
use crate::row::{Mistake, Row, UNKNOWN_MAX, utf8};
use crate::time::TimeUnit;

/// The maximum number of cells in a row, which matches Excel's limit.
const CELLS_MAX: usize = 16_384;

/// The maximum length of the header row.
const HEADING_BYTES_MAX: usize = 1 << 20;

/// The longest row: a message of 8 MiB can take six times as much in JSON.
const ROW_BYTES_MAX: usize = 64 << 20;

/// The number of non-blank lines that are searched for the CSV header row.
const TITLE_LINES_MAX: u64 = 20;

/// The first cells of the rows that InfluxDB puts above the heading of each table.
const ANNOTATIONS: [&str; 3] = ["#group", "#datatype", "#default"];

/// The most topics of an InfluxDB file whose fields are compared.
const SERIES_MAX: usize = 10_000;

const JOINED_REMEDY: &str = "if a quote is data, double it and put quotes around its whole cell";
const SPANNING_REMEDY: &str = "if these lines are one message, import it as JSON lines";

enum Format {
    Json,
    Csv(Box<Parser>, Columns),
}

/// Splits rows into cells.
struct Parser {
    reader: csv_core::Reader,
    separator: u8,
    /// The heading has a space after its first separator.
    is_spaced: bool,
    /// In this row, the spaces after a separator are not part of the cell.
    skips_spaces: bool,
    quotes: Quotes,
    /// The number of the row's first cell that has text behind its closing quote.
    broken_cell: Option<usize>,
}

/// The position in a cell, relative to its quotes. csv-core accepts text behind a closing quote, so
/// one stray quote would silently join all rows up to the next one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quotes {
    Start,
    Unquoted,
    Open,
    /// Behind a quote, which closes the cell unless another one follows at once.
    Closing,
    Closed,
    Broken,
}

impl Quotes {
    fn after(self, byte: u8, separator: u8) -> Quotes {
        match (self, byte) {
            (Quotes::Start | Quotes::Closing, b'"') => Quotes::Open,
            (Quotes::Start | Quotes::Unquoted, _) => Quotes::Unquoted,
            (Quotes::Open, b'"') => Quotes::Closing,
            (Quotes::Open, _) => Quotes::Open,
            (Quotes::Broken, _) => Quotes::Broken,
            _ if byte == separator || byte.is_ascii_whitespace() => Quotes::Closed,
            _ => Quotes::Broken,
        }
    }
}

impl Parser {
    /// Follows the quotes in the bytes that were read for the cell with this number.
    fn follow_quotes(&mut self, bytes: &[u8], cell: usize) {
        let mut quotes = self.quotes;
        for byte in bytes {
            match quotes {
                Quotes::Unquoted => break,
                Quotes::Open if *byte != b'"' => {}
                _ => quotes = quotes.after(*byte, self.separator),
            }
        }
        self.quotes = quotes;
        if self.quotes == Quotes::Broken {
            self.broken_cell.get_or_insert(cell);
        }
    }
}

/// The rows of a file.
pub struct Rows<R> {
    lines: Lines<R>,
    unit: Option<TimeUnit>,
    /// `None` until the format has been detected.
    format: Option<Format>,
    /// The names of the unrecognised columns and fields, which were ignored.
    pub unknown: BTreeSet<String>,
    /// The number of lines that were ignored above the header row.
    pub title_lines: u64,
    /// The first of those that begins a JSON list, which is the mistake if no header row follows.
    list_line: Option<u64>,
    /// The first notes that were ignored, with the numbers of their lines.
    pub notes: Vec<(u64, String)>,
    /// For a hash of each topic and key in an InfluxDB file, a hash of its field.
    fields: HashMap<u64, u64>,
}

impl<R: BufRead> Rows<R> {
    pub fn new(reader: R, unit: Option<TimeUnit>) -> Rows<R> {
        Rows {
            lines: Lines {
                reader,
                text: Vec::new(),
                number: 0,
            },
            unit,
            format: None,
            unknown: BTreeSet::new(),
            title_lines: 0,
            list_line: None,
            notes: Vec::new(),
            fields: HashMap::new(),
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
            true => Err(self.no_heading()),
            false => Ok(None),
        }
    }

    /// The message that begins in the current line, if there is one.
    fn read(&mut self) -> Result<Option<Row>, Failure> {
        let number = self.lines.number;
        if self.format.is_none() && self.lines.text.trim_ascii().starts_with(b"{") {
            if self.list_line.is_some() {
                return Err(self.no_heading());
            }
            self.format = Some(Format::Json);
        }
        let row = match &mut self.format {
            None => return self.detect_heading().map(|()| None),
            Some(Format::Json) => match json::read(&self.lines.text, self.unit) {
                Ok((row, unknown)) => {
                    self.note_unknown(unknown);
                    Ok(Some(row))
                }
                Err(mistake) => self.skip_note(json::note_in(&self.lines.text), mistake),
            },
            Some(Format::Csv(parser, columns)) => {
                parser.skips_spaces = parser.is_spaced
                    || !columns.second_is_data() && self.lines.is_spaced(parser.separator);
                let separator = parser.separator;
                let is_row = |line: &[u8]| looks_like_row(line, separator, columns, self.unit);
                let cells = self.lines.cells(parser, is_row)?;
                self.read_cells(&cells)
            }
        };
        row.map_err(|mistake| mistake.at(number))
    }

    /// The message in a row of CSV, unless the row is empty, a heading or a note.
    fn read_cells(&mut self, cells: &[String]) -> Result<Option<Row>, Mistake> {
        let Some(Format::Csv(_, columns)) = &mut self.format else {
            return Ok(None);
        };
        let mistake = match columns.read(cells, self.unit) {
            Ok(row) => {
                let (unknown, field) = (columns.unknown_in(cells), columns.field_in(cells));
                field.map_or(Ok(()), |field| self.check_field(&row, field))?;
                self.note_unknown(Vec::from_iter(unknown));
                return Ok(Some(row));
            }
            Err(mistake) => mistake,
        };
        if cells.iter().all(|it| it.trim().is_empty()) || ANNOTATIONS.contains(&&*cells[0]) {
            return Ok(None);
        }
        let Some(further) = Columns::of_further_table(cells) else {
            let note = columns.note_in(cells);
            return self.skip_note(note, mistake);
        };
        let unknown = further.unknown()?;
        *columns = further;
        self.note_unknown(unknown);
        Ok(None)
    }

    /// Refuses a second field of a topic, whose bare values would mix with those of the first.
    fn check_field(&mut self, row: &Row, field: &str) -> Result<(), Mistake> {
        let hasher = self.fields.hasher();
        let series = hasher.hash_one((&row.topic, &row.record.key));
        let hash = hasher.hash_one(field);
        if self.fields.get(&series).is_some_and(|first| *first != hash) {
            let text = "its topic has had another field; filter the query to one for each topic";
            return Err(Mistake::of("_field", text, field));
        } else if self.fields.len() < SERIES_MAX {
            self.fields.insert(series, hash);
        }
        Ok(())
    }

    /// Passes over a line that is no message if it is a note, and otherwise returns its mistake.
    fn skip_note(
        &mut self,
        note: Option<String>,
        mistake: Mistake,
    ) -> Result<Option<Row>, Mistake> {
        let note = note.ok_or(mistake)?;
        if self.notes.len() < UNKNOWN_MAX {
            self.notes.push((self.lines.number, format!("{note:.100}")));
        }
        Ok(None)
    }

    fn no_heading(&self) -> Failure {
        if let Some(line) = self.list_line {
            return json::no_object().at(line);
        }
        Failure::refused("line 1 begins neither JSON lines nor CSV with the columns time and value")
            .fix("a heading such as this is enough: timestamp, topic, payload")
            .fix("to see both formats: edge-broker export TOPIC --format jsonl, or --format csv")
    }

    fn detect_heading(&mut self) -> Result<(), Failure> {
        let text = self.lines.text.trim_ascii();
        let is_too_long = text.len() > HEADING_BYTES_MAX;
        // A list of objects has names that could pass for a heading, and any number of cells.
        let signs = text.iter().filter(|byte| !byte.is_ascii_whitespace());
        let has_objects = signs.take(2).eq(b"[{");
        if has_objects || json::begins_list(&text[..text.len().min(HEADING_BYTES_MAX)]) {
            self.list_line.get_or_insert(self.lines.number);
        }
        if is_too_long || has_objects {
            return Err(self.no_heading());
        }
        for separator in *b",;\t|" {
            let is_spaced = self.lines.is_spaced(separator);
            let mut parser = Box::new(Parser {
                reader: ReaderBuilder::new().delimiter(separator).build(),
                separator,
                is_spaced,
                skips_spaces: is_spaced,
                quotes: Quotes::Start,
                broken_cell: None,
            });
            let mut cells = vec![Vec::new()];
            self.lines.split(&mut parser, &mut cells)?;
            let cells = texts(cells);
            let Some(columns) = Columns::of(&cells) else {
                continue;
            };
            let at = |mistake: Mistake| mistake.at(self.lines.number);
            let unknown = columns.unknown().map_err(at)?;
            self.note_unknown(unknown);
            self.format = Some(Format::Csv(parser, columns));
            return Ok(());
        }
        self.title_lines += 1;
        match self.title_lines < TITLE_LINES_MAX {
            true => Ok(()),
            false => Err(self.no_heading()),
        }
    }

    fn note_unknown(&mut self, names: Vec<String>) {
        let free_slots = UNKNOWN_MAX.saturating_sub(self.unknown.len());
        let names = names.into_iter().filter(|name| !name.is_empty());
        self.unknown.extend(names.take(free_slots));
    }
}

/// Whether a line would be a message if its quotes meant nothing.
fn looks_like_row(line: &[u8], separator: u8, columns: &Columns, unit: Option<TimeUnit>) -> bool {
    if line.len() > HEADING_BYTES_MAX || columns.are_of_export() {
        return false;
    }
    let cells = line.split(|byte| *byte == separator);
    let text = |cell| String::from_utf8_lossy(cell).replace('"', "");
    let cells: Vec<String> = cells.take(CELLS_MAX).map(text).collect();
    columns.read(&cells, unit).is_ok()
}

/// The lines of a file, which end with LF, CR LF or CR.
struct Lines<R> {
    reader: R,
    /// The current line, including its line ending. JSON from other programs may be invalid UTF-8.
    text: Vec<u8>,
    number: u64,
}

impl<R: BufRead> Lines<R> {
    /// Moves to the next line that is not blank. Skips byte order marks, which can occur in the
    /// middle of concatenated files, and the Ctrl-Z with which some editors end a file.
    fn advance_to_text(&mut self) -> Result<bool, Failure> {
        while self.advance()? {
            if self.text.starts_with(BOM) {
                self.text.drain(..BOM.len());
            }
            if self.text.iter().any(u8::is_ascii_graphic)
                || !matches!(str::from_utf8(&self.text).map(str::trim), Ok("" | "\u{1a}"))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn advance(&mut self) -> Result<bool, Failure> {
        let mut line = std::mem::take(&mut self.text);
        line.clear();
        self.number += 1;
        let read = self.read_line(&mut line);
        read.map_err(|error| Failure::io(format!("line {}: {error}", self.number)))?;
        if line.len() > ROW_BYTES_MAX {
            return Err(Mistake::new("end", "a line has at most 64 MiB").at(self.number));
        }
        let has_line = !line.is_empty();
        if !matches!(line.last(), Some(b'\n' | b'\r')) {
            append(&mut line, b"\n");
        }
        self.text = line;
        Ok(has_line)
    }

    fn read_line(&mut self, line: &mut Vec<u8>) -> io::Result<()> {
        while line.len() <= ROW_BYTES_MAX {
            let buffer = self.reader.fill_buf()?;
            let count = match line.last() {
                Some(b'\n') => 0,
                Some(b'\r') => usize::from(buffer.first() == Some(&b'\n')),
                _ => {
                    let end = memchr::memchr2(b'\n', b'\r', buffer);
                    end.map_or(buffer.len(), |at| at + 1)
                }
            };
            if count == 0 {
                break;
            }
            append(line, &buffer[..count]);
            self.reader.consume(count);
        }
        Ok(())
    }

    /// Whether a space follows the first separator.
    fn is_spaced(&self, separator: u8) -> bool {
        let second = self.text.split(|byte| *byte == separator).nth(1);
        second.is_some_and(|cell| cell.starts_with(b" "))
    }

    /// Reads the cells of the row that begins in the current line. A quoted cell may span several
    /// lines, but none that `is_row`: two stray quotes would join all rows between them.
    fn cells(
        &mut self,
        parser: &mut Parser,
        is_row: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<String>, Failure> {
        let (first, mut cells, mut bytes) = (self.number, Vec::with_capacity(16), 0);
        cells.push(Vec::new());
        parser.broken_cell = None;
        let (mut begins_as_row, mut joined) = (false, None);
        while !self.split(parser, &mut cells)? && parser.broken_cell.is_none() {
            if self.number == first {
                begins_as_row = is_row(&self.text);
            } else if joined.is_none() && is_row(&self.text) {
                joined = Some(self.joined_row());
            }
            bytes += self.text.len();
            if !self.advance()? || bytes + self.text.len() > ROW_BYTES_MAX {
                let text = "its quotes are never closed; is the file cut?";
                return Err(Mistake::new(&format!("cell {}", cells.len()), text).at(first));
            }
        }
        if let Some(cell) = parser.broken_cell {
            let text = format!(
                "text follows its closing quote in line {}; if the quotes are data, double them \
                 and put quotes around the whole cell",
                self.number
            );
            return Err(Mistake::new(&format!("cell {cell}"), &text).at(first));
        }
        // The last line has the cells behind the quoted one, so it alone may well look like a row.
        if joined.is_none() && begins_as_row && is_row(&self.text) {
            joined = Some(self.joined_row());
        }
        match joined {
            Some(mistake) => Err(mistake.at(first).fix(JOINED_REMEDY).fix(SPANNING_REMEDY)),
            None => Ok(texts(cells)),
        }
    }

    /// The mistake that the current line is a row within a quoted cell.
    fn joined_row(&self) -> Mistake {
        let text = format!("they enclose line {}, which looks like a row", self.number);
        Mistake::of(
            "quotes",
            &text,
            String::from_utf8_lossy(&self.text).trim_end(),
        )
    }

    /// Adds the line to the cells, the last of which is still open. Returns whether the row ends.
    fn split(&self, parser: &mut Parser, cells: &mut Vec<Vec<u8>>) -> Result<bool, Failure> {
        let mut line = utf8(&self.text)
            .map_err(|it| it.at(self.number))?
            .as_bytes();
        let mut buffer = [0; 1024];
        while !line.is_empty() {
            let (result, read, written) = parser.reader.read_field(line, &mut buffer);
            parser.follow_quotes(&line[..read], cells.len());
            if matches!(result, ReadFieldResult::Field { .. }) {
                parser.quotes = Quotes::Start;
            }
            line = &line[read..];
            if let Some(cell) = cells.last_mut() {
                append(cell, &buffer[..written]);
            }
            match result {
                ReadFieldResult::Field { record_end: true } => return Ok(true),
                ReadFieldResult::Field { .. } if cells.len() == CELLS_MAX => {
                    return Err(Mistake::new("row", "it has over 16,384 cells").at(self.number));
                }
                ReadFieldResult::Field { .. } => {
                    cells.push(Vec::new());
                    while parser.skips_spaces
                        && let [b' ', rest @ ..] = line
                    {
                        line = rest;
                    }
                }
                _ => {}
            }
        }
        Ok(false)
    }
}

/// Appends to a buffer, growing it by an eighth at a time. Doubling it for the longest row would
/// use too much memory on a small machine.
fn append(buffer: &mut Vec<u8>, bytes: &[u8]) {
    if buffer.capacity() - buffer.len() < bytes.len() {
        buffer.reserve_exact(bytes.len().max(buffer.len() / 8));
    }
    buffer.extend_from_slice(bytes);
}

/// Converts cells to strings. They were split from UTF-8 at ASCII characters, so they are valid.
fn texts(cells: Vec<Vec<u8>>) -> Vec<String> {
    let text = |cell| String::from_utf8(cell).unwrap_or_default();
    cells.into_iter().map(text).collect()
}
