//! The fields that an expression did not find, or found with a type that it cannot use.
//!
//! Each field of a rule has one bit, so that noting a fault takes no allocation.

use std::cell::Cell;
use std::ops::BitOrAssign;

use super::{Column, Expr, Path, Row};

/// The bit of a value that is no field, and of the fields of a rule beyond the 63rd.
const UNNAMED: u64 = 1 << 63;

/// Two sets of a rule's fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Faults {
    pub missing: u64,
    pub mistyped: u64,
}

impl BitOrAssign for Faults {
    fn bitor_assign(&mut self, more: Faults) {
        self.missing |= more.missing;
        self.mistyped |= more.mistyped;
    }
}

/// The fields of a rule, in the order of their bits.
#[derive(Debug, Default)]
pub struct Fields {
    paths: Vec<Path>,
    /// Whether any expression names `silent`.
    pub has_silent: bool,
}

impl Fields {
    /// Gives each field of an expression its bit.
    pub fn add(&mut self, expr: &mut Expr) {
        match expr {
            Expr::Field(path, bit) => {
                let known = self.paths.iter().position(|it| it == path);
                *bit = 1 << known.unwrap_or(self.paths.len()).min(63);
                if known.is_none() {
                    self.paths.push(path.clone());
                }
            }
            Expr::Call(_, arguments) => arguments.iter_mut().for_each(|it| self.add(it)),
            Expr::Column(Column::Silent) => self.has_silent = true,
            _ => {}
        }
    }

    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    pub fn any_is_of_item(&self) -> bool {
        self.paths.iter().any(|it| it.is_of_item)
    }

    /// The names of a set, with commas between them.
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
    /// Returns this row, for an evaluation whose faults do not count.
    pub fn without_faults(&self) -> Self {
        Row {
            faults: None,
            ..*self
        }
    }

    pub(super) fn noted(&self) -> Faults {
        self.faults.map(Cell::get).unwrap_or_default()
    }

    pub(super) fn note(&self, change: impl FnOnce(&mut Faults)) {
        if let Some(cell) = self.faults {
            let mut faults = cell.get();
            change(&mut faults);
            cell.set(faults);
        }
    }

    /// Notes that the values of these expressions do not suit their use.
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
