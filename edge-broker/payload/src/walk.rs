//! Goes through all fields of a payload without building a document.

use crate::form::{Form, content};
use crate::json::{Cursor, DEPTH_MAX, Result, Token, Unreadable};
use crate::scalar::Scalar;

/// A value that has other values in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Container {
    /// Its values have names.
    Object,
    /// Its values have positions.
    List,
}

/// The way from a container to one of its values.
#[derive(Clone, Copy, Debug)]
pub enum Step<'s> {
    /// A member of an object.
    Name {
        /// Its name, in which what is not UTF-8 is replaced.
        name: &'s str,
        /// Where the name's opening quote is in the payload.
        offset: usize,
    },
    /// A position in a list, from 0.
    Index(usize),
}

/// Takes the parts of a JSON payload in the order in which they are written.
pub trait Visitor {
    /// The present value is a container.
    fn open(&mut self, _: Container) {}

    /// Goes to a value within the present container.
    fn enter(&mut self, step: Step<'_>);

    /// The present value is a scalar, and is `written` in this way.
    fn scalar(&mut self, _: &Scalar<'_>, _written: &[u8]) {}

    /// Goes back to the container.
    fn leave(&mut self) {}
}

/// Passes the parts of a JSON payload to `visitor`. For any other form, the visitor has had only
/// the beginning that looked like JSON.
pub fn walk<'p>(payload: &'p [u8], visitor: &mut impl Visitor) -> Form<'p> {
    let mut walk = Walk {
        payload,
        cursor: Cursor::new(content(payload)),
        visitor,
    };
    match walk.value(0).and_then(|()| walk.cursor.end()) {
        Ok(()) => Form::Json,
        Err(_) => Form::of_other(payload),
    }
}

struct Walk<'p, 'v> {
    payload: &'p [u8],
    cursor: Cursor<'p>,
    visitor: &'v mut dyn Visitor,
}

impl Walk<'_, '_> {
    fn value(&mut self, depth: usize) -> Result<()> {
        self.cursor.peek();
        let start = self.cursor.rest;
        match self.cursor.token()? {
            Token::Object | Token::List if depth == DEPTH_MAX => return Err(Unreadable::TooDeep),
            Token::Object => {
                self.visitor.open(Container::Object);
                let mut is_first = true;
                while let Some(quoted) = self.cursor.member(is_first)? {
                    is_first = false;
                    let offset = quoted.raw.as_ptr().addr() - self.payload.as_ptr().addr() - 1;
                    let name = &quoted.lossy();
                    self.within(Step::Name { name, offset }, depth)?;
                }
            }
            Token::List => {
                self.visitor.open(Container::List);
                let mut index = 0;
                while self.cursor.element(index == 0)? {
                    self.within(Step::Index(index), depth)?;
                    index += 1;
                }
            }
            token => {
                let written = &start[..start.len() - self.cursor.rest.len()];
                let scalar = token.scalar().ok_or(Unreadable::NotJson)?;
                self.visitor.scalar(&scalar, written);
            }
        }
        Ok(())
    }

    fn within(&mut self, step: Step<'_>, depth: usize) -> Result<()> {
        self.visitor.enter(step);
        self.value(depth + 1)?;
        self.visitor.leave();
        Ok(())
    }
}
