//! The two kinds of questions, and their names in rights and URLs.

/// What is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The messages of a period.
    History,
    /// The last message of each topic.
    Last,
}

impl Subject {
    /// The levels before a topic in the name of the right that is needed for it.
    pub fn prefix(self) -> &'static str {
        match self {
            Subject::History => "$history/+/",
            Subject::Last => "$last/",
        }
    }

    /// The beginning of the path in a URL.
    pub fn path(self) -> &'static str {
        match self {
            Subject::History => "/history/",
            Subject::Last => "/last/",
        }
    }
}
