//! Describes why a configuration file was rejected, at a level of detail that suits each audience.
//! This module does no I/O.
//!
//! The HTTP port shows only the key and line of an error. `status`, `doctor` and the log add the
//! cause and the value, unless the value is a secret. `check-config`, `reload` and `serve` show
//! everything.

use base::escape;
use host::failure::Failure;

use super::{Problem, Refused, holds};

/// The reason why a configuration file was rejected.
#[derive(Debug)]
pub struct Rejection {
    /// The full error, for commands run by a user who may read the file.
    pub failure: Failure,
    pub cause: Cause,
}

/// The kind of a rejection.
#[derive(Debug)]
pub enum Cause {
    /// Keys are wrong, and the failure may quote their values.
    Mistakes(Vec<Problem>),
    /// The file was on trial, and was not confirmed with `reload --keep`.
    NotKept,
    /// The file is missing or empty, although the gateway had settings.
    Absent,
    /// The file as a whole cannot be used, and the failure quotes none of its values.
    File,
}

impl Rejection {
    /// Creates a rejection caused by a single key.
    pub fn of_key(location: &str, key: &str, mut failure: Failure) -> Rejection {
        let problem = Problem::at(location, 0, key, failure.message.clone());
        failure.message = format!("{}: {}", escape(location), failure.message);
        let cause = Cause::Mistakes(vec![problem]);
        Rejection { failure, cause }
    }

    /// The mistakes in the order of their lines.
    pub fn mistakes(&self) -> &[Problem] {
        match &self.cause {
            Cause::Mistakes(problems) => problems,
            Cause::NotKept | Cause::Absent | Cause::File => &[],
        }
    }

    /// Names only the key and line of the first mistake, for unauthenticated readers.
    pub fn outline(&self) -> String {
        self.sentence(false)
    }

    /// Describes the first mistake in full, or like `outline` if its key may hold a secret.
    pub fn summary(&self) -> String {
        let first = self.mistakes().first();
        self.sentence(first.is_some_and(|it| !holds(&it.key).may_be_secret()))
    }

    fn sentence(&self, may_quote: bool) -> String {
        let [first, others @ ..] = self.mistakes() else {
            return self.failure.message.clone();
        };
        let mut text = match first.key.as_str() {
            _ if may_quote => format!("{}: {}", first.place, first.message),
            "" => format!("{} has a mistake", first.place),
            key => format!("{}: {key} cannot be used", first.place),
        };
        if !others.is_empty() {
            text += &format!(" (and {} more)", others.len());
        }
        escape(&text).into_owned()
    }
}

impl From<Refused> for Rejection {
    fn from(refused: Refused) -> Rejection {
        Rejection {
            cause: Cause::Mistakes(refused.problems.clone()),
            failure: refused.into(),
        }
    }
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Rejection {
        let cause = Cause::File;
        Rejection { failure, cause }
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Failure {
        rejection.failure
    }
}
