//! Tracks the fields that an expression found missing or of the wrong type.
//!
//! Each field of a rule is assigned one bit, so that recording a fault needs no allocation.

use std::cell::Cell;
use std::ops::BitOrAssign;

use super::{Expr, Part, Path, Row};

/// The bit shared by all values that are not fields, and by a rule's fields after the 63rd.
const UNNAMED: u64 = 1 << 63;

/// The fields that were missing or had the wrong type, as bit sets over a rule's `Fields`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Faults {
    pub missing: u64,
    pub mistyped: u64,
    /// Whether `hour` or `weekday` got a time before the year 2000.
    pub has_early_time: bool,
}

impl BitOrAssign for Faults {
    fn bitor_assign(&mut self, more: Faults) {
        self.missing |= more.missing;
        self.mistyped |= more.mistyped;
        self.has_early_time |= more.has_early_time;
    }
}

/// The fields of a rule, in the order of their bits.
#[derive(Debug, Default)]
pub struct Fields {
    paths: Vec<Path>,
}

impl Fields {
    /// Adds a field unless it is known, and returns its bit.
    pub(super) fn add(&mut self, path: &Path) -> u64 {
        let known = self.paths.iter().position(|it| it == path);
        let position = known.unwrap_or(self.paths.len());
        if known.is_none() {
            self.paths.push(path.clone());
        }
        1 << position.min(63)
    }

    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    pub fn paths(&self) -> &[Path] {
        &self.paths
    }

    pub fn uses_item(&self) -> bool {
        self.paths.iter().any(|it| it.starts_at_item)
    }

    /// The members of the payload in which all fields lie, or `None` if one is not in a member.
    pub fn members(&self) -> Option<Vec<String>> {
        let member = |path: &Path| match path.parts.first()? {
            Part::Name(name) => Some(name.clone()),
            Part::Index(_) => None,
        };
        let of_payload = self.paths.iter().filter(|it| !it.starts_at_item);
        of_payload.map(member).collect()
    }

    /// Returns the comma-separated names of the fields in a bit set.
    pub fn names(&self, set: u64) -> String {
        let named = (0..63)
            .zip(&self.paths)
            .filter(|(at, _)| set & (1 << at) != 0);
        let mut names: Vec<_> = named.map(|(_, path)| path.name()).collect();
        if set & UNNAMED != 0 {
            names.push("a part of an expression".into());
        }
        names.join(", ")
    }
}

impl Row<'_> {
    /// Returns a copy of this row that does not record faults.
    pub fn without_faults(&self) -> Self {
        Row {
            faults: None,
            ..*self
        }
    }

    /// Returns the faults recorded so far.
    pub(super) fn noted(&self) -> Faults {
        self.faults.map(Cell::get).unwrap_or_default()
    }

    /// Updates the recorded faults, if this row records any.
    pub(super) fn note(&self, change: impl FnOnce(&mut Faults)) {
        if let Some(cell) = self.faults {
            let mut faults = cell.get();
            change(&mut faults);
            cell.set(faults);
        }
    }

    /// Records a type fault for all fields that occur in these expressions.
    pub fn note_mistyped(&self, exprs: &[&Expr]) {
        let set = exprs.iter().fold(0, |set, it| set | fields_of(it));
        self.note(|it| it.mistyped |= if set == 0 { UNNAMED } else { set });
    }
}

fn fields_of(expr: &Expr) -> u64 {
    match expr {
        Expr::Field(_, bit) => *bit,
        Expr::Call(_, arguments) => arguments.iter().fold(0, |set, it| set | fields_of(it)),
        _ => 0,
    }
}
