//! Turns a payload into its fields. Rules, history, charts and the InfluxDB uplink all read through
//! this package, so a reading means the same to each of them. It does no I/O.
//!
//! A payload is JSON, line protocol, plain text or binary, in this order. Its JSON may be what
//! `printf` makes:
//!
//! - `09.5`, `+3.5`, `.5` and `5.` are numbers.
//! - A bare `nan` or `inf` is a failed reading, and costs no other field.
//! - A byte order mark and closing zero bytes are ignored.
//!
//! | To get | Call |
//! |---|---|
//! | A document for expressions | [`Tree::read`] |
//! | One number | [`Pointer::number_in`] |
//! | Every field, one after the other | [`walk()`] |

mod form;
mod json;
mod lines;
mod pointer;
mod scalar;
mod tree;
mod walk;

pub use self::form::{Form, text};
pub use self::json::Unreadable;
pub use self::lines::{Lines, Point};
pub use self::pointer::Pointer;
pub use self::scalar::Scalar;
pub use self::tree::Tree;
pub use self::walk::{Container, Step, Visitor, walk};

#[cfg(test)]
mod tests;
