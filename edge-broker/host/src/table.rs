//! Formats text for the terminal: tables with aligned columns, wrapped lines and plurals.

use std::fmt;

use base::escape;
use textwrap::core::display_width;
use textwrap::{Options, WordSplitter};

use crate::units::show_count;

/// The number of characters at which `cell` truncates a text.
const CELL_LETTERS_MAX: usize = 48;

/// The separator between two columns.
const GAP: &str = "   ";

/// A table with one row for each item. It is built column by column, and each cell is escaped.
pub struct Table<'a, T> {
    items: &'a [T],
    /// The heading and the cells of each column, padded to the same width.
    columns: Vec<Vec<String>>,
}

impl<'a, T> Table<'a, T> {
    /// A table of these items, without columns yet.
    pub fn of(items: &'a [T]) -> Self {
        let columns = Vec::new();
        Table { items, columns }
    }

    /// Adds a column that is aligned to the left, as for names.
    pub fn left<C: fmt::Display>(self, heading: &str, cell: impl Fn(&'a T) -> C) -> Self {
        self.column(heading, &|item| cell(item).to_string(), |text, fill| {
            [text, fill].concat()
        })
    }

    /// Adds a column that is aligned to the right, as for numbers.
    pub fn right<C: fmt::Display>(self, heading: &str, cell: impl Fn(&'a T) -> C) -> Self {
        self.column(heading, &|item| cell(item).to_string(), |text, fill| {
            [fill, text].concat()
        })
    }

    /// Adds a left-aligned column, unless all of its cells are empty.
    pub fn left_if_any(self, heading: &str, cell: fn(&'a T) -> String) -> Self {
        if self.items.iter().all(|item| cell(item).is_empty()) {
            return self;
        }
        self.left(heading, cell)
    }

    fn column(mut self, heading: &str, cell: &dyn Fn(&'a T) -> String, pad: Pad) -> Self {
        let items = self.items;
        let cells = padded_cells(heading, items.len(), &|row| cell(&items[row]), pad);
        self.columns.push(cells);
        self
    }
}

impl<T> fmt::Display for Table<'_, T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_rows(out, &self.columns, self.items.len())
    }
}

/// Puts the spaces that fill a cell before or behind its text.
type Pad = fn(&str, &str) -> String;

/// This function and `write_rows` know no type of item, so that they are compiled once.
fn padded_cells(
    heading: &str,
    rows: usize,
    cell: &dyn Fn(usize) -> String,
    pad: Pad,
) -> Vec<String> {
    let mut texts = vec![heading.to_owned()];
    texts.extend((0..rows).map(|row| escape(&cell(row)).into_owned()));
    let width = texts.iter().map(|it| display_width(it)).max().unwrap_or(0);
    let padded = |text: &String| pad(text, &" ".repeat(width - display_width(text)));
    texts.iter().map(padded).collect()
}

fn write_rows(out: &mut fmt::Formatter<'_>, columns: &[Vec<String>], rows: usize) -> fmt::Result {
    for row in 0..=rows {
        let cells: Vec<&str> = columns.iter().map(|column| &*column[row]).collect();
        writeln!(out, "{}", cells.join(GAP).trim_end())?;
    }
    Ok(())
}

/// A number with its noun: `1 message`, `1 200 messages`.
pub fn counted(count: u64, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", show_count(count))
}

/// Breaks a text between words so that no line is longer than `width`. Each word is escaped.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let words: Vec<_> = text.split_whitespace().map(escape).collect();
    let options = Options::new(width)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation);
    let wrapped = textwrap::fill(&words.join(" "), options);
    wrapped.lines().map(str::to_owned).collect()
}

/// Escapes and truncates untrusted text for use in a table cell.
pub fn cell(text: &str) -> String {
    let line = escape(text);
    match line.char_indices().nth(CELL_LETTERS_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line.into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Table, wrap};

    #[test]
    fn lines_break_between_words() {
        assert_eq!(wrap("one two three", 7), ["one two", "three"]);
        assert_eq!(wrap("incomprehensible", 7), ["incomprehensible"]);
        assert_eq!(wrap("", 7), Vec::<String>::new());
    }

    #[test]
    fn columns_align_with_non_ascii_text() {
        let table = Table::of(&[("größe", "7"), ("a", "12 345")])
            .left("NAME", |row| row.0)
            .right("IN/s", |row| row.1);
        assert_eq!(
            table.to_string(),
            "NAME      IN/s\ngröße        7\na       12 345\n"
        );
    }

    #[test]
    fn a_japanese_letter_takes_two_columns() {
        let rows = [("温度計", 1), ("pump", 2)];
        let table = Table::of(&rows).left("ID", |it| it.0).right("N", |it| it.1);
        assert_eq!(table.to_string(), "ID       N\n温度計   1\npump     2\n");
        assert_eq!(wrap("温度計 温度計", 8), ["温度計", "温度計"]);
    }

    #[test]
    fn an_empty_table_shows_only_its_headings() {
        let table = Table::<u8>::of(&[]).left("A", |a| a).left("B", |b| b);
        assert_eq!(table.to_string(), "A   B\n");
    }
}
