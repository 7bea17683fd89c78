//! A table of figures: what, how much, and beside what.

use std::{fmt, io};

use serde::Serialize;

/// The figures of one scenario.
#[derive(Debug, Clone, Serialize)]
pub struct Table {
    /// Name of the scenario.
    pub scenario: &'static str,
    /// The number of runs whose medians it has.
    pub runs: u16,
    /// One line each.
    pub rows: Vec<Row>,
    /// Facts that a reader should know.
    pub notes: Vec<String>,
}

/// One figure.
#[derive(Debug, Clone, Serialize)]
pub struct Row {
    /// The name of the figure.
    pub what: String,
    /// The figure.
    pub value: f64,
    /// The figure of each run, in rising order.
    pub values: Vec<f64>,
    /// Its unit.
    pub unit: &'static str,
    /// Figures beside it, e.g. latencies.
    pub more: String,
}

impl Table {
    /// An empty table.
    pub fn new(scenario: &'static str) -> Table {
        Table {
            scenario,
            runs: 1,
            rows: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// Takes each row from the run in which its figure was the median. A scenario that is slow to
    /// set up calls this itself, and is then not repeated.
    pub fn medians(runs: u16, mut run: impl FnMut() -> io::Result<Table>) -> io::Result<Table> {
        let mut table = run()?;
        if table.runs == runs {
            return Ok(table);
        }
        let others: Vec<Table> = (1..runs).map(|_| run()).collect::<io::Result<_>>()?;
        if others.iter().any(|it| it.rows.len() != table.rows.len()) {
            return Err(io::Error::other(
                "the runs differ in their rows; use --runs 1",
            ));
        }
        for (at, row) in table.rows.iter_mut().enumerate() {
            let mut all: Vec<&Row> = others
                .iter()
                .map(|it| &it.rows[at])
                .chain([&*row])
                .collect();
            all.sort_by(|a, b| a.value.total_cmp(&b.value));
            *row = Row {
                values: all.iter().map(|it| it.value).collect(),
                ..all[all.len() / 2].clone()
            };
        }
        table.runs = runs;
        table.note(format!(
            "medians of {runs} runs, with the lowest and highest in brackets"
        ));
        Ok(table)
    }

    /// Adds a figure.
    pub fn row(&mut self, what: impl Into<String>, value: f64, unit: &'static str, more: String) {
        let what = what.into();
        eprintln!("   {what}: {} {unit}  {more}", number(value));
        self.rows.push(Row {
            what,
            value,
            values: vec![value],
            unit,
            more,
        });
    }

    /// Adds a figure with nothing beside it.
    pub fn figure(&mut self, what: impl Into<String>, value: f64, unit: &'static str) {
        self.row(what, value, unit, String::new());
    }

    /// Adds a note.
    pub fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }
}

fn number(value: f64) -> String {
    if value.abs() >= 1_000.0 {
        let whole = format!("{value:.0}");
        let mut out = String::new();
        for (at, digit) in whole.chars().enumerate() {
            if at > 0 && (whole.len() - at).is_multiple_of(3) {
                out.push(' ');
            }
            out.push(digit);
        }
        out
    } else {
        format!("{value:.2}")
    }
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "\n{}", self.scenario)?;
        let width = self
            .rows
            .iter()
            .map(|row| row.what.chars().count())
            .max()
            .unwrap_or(0);
        for row in &self.rows {
            let (what, value, unit) = (&row.what, number(row.value), row.unit);
            write!(out, "  {what:<width$}  {value:>11} {unit:<10}")?;
            if let [lowest, .., highest] = row.values[..] {
                write!(out, "[{} to {}]  ", number(lowest), number(highest))?;
            }
            writeln!(out, "{}", row.more)?;
        }
        for note in &self.notes {
            writeln!(out, "  {note}")?;
        }
        Ok(())
    }
}
