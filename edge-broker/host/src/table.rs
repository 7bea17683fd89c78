//! Formats text for the terminal: tables with aligned columns, wrapped lines and plurals.

use std::fmt;

use door::escape;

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
        self.column(heading, &|item| cell(item).to_string(), pad_right)
    }

    /// Adds a column that is aligned to the right, as for numbers.
    pub fn right<C: fmt::Display>(self, heading: &str, cell: impl Fn(&'a T) -> C) -> Self {
        self.column(heading, &|item| cell(item).to_string(), pad_left)
    }

    /// Adds a left-aligned column, unless all of its cells are empty.
    pub fn left_if_any(self, heading: &str, cell: fn(&'a T) -> String) -> Self {
        match self.items.iter().any(|item| !cell(item).is_empty()) {
            true => self.left(heading, cell),
            false => self,
        }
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

/// Fills a text with spaces up to a width.
type Pad = fn(&str, usize) -> String;

fn pad_right(text: &str, width: usize) -> String {
    format!("{text:<width$}")
}

fn pad_left(text: &str, width: usize) -> String {
    format!("{text:>width$}")
}

/// This function and `write_rows` know no type of item, so that they are compiled once.
fn padded_cells(
    heading: &str,
    rows: usize,
    cell: &dyn Fn(usize) -> String,
    pad: Pad,
) -> Vec<String> {
    let mut texts = vec![heading.to_owned()];
    texts.extend((0..rows).map(|row| escape(&cell(row)).into_owned()));
    let width = texts.iter().map(|text| text.chars().count()).max();
    texts
        .iter()
        .map(|text| pad(text, width.unwrap_or(0)))
        .collect()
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
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace().map(escape) {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(&word);
            }
            _ => lines.push(word.into_owned()),
        }
    }
    lines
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
    fn an_empty_table_shows_only_its_headings() {
        let table = Table::<u8>::of(&[]).left("A", |a| a).left("B", |b| b);
        assert_eq!(table.to_string(), "A   B\n");
    }
}
