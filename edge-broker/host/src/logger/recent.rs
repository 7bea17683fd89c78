//! The newest lines of the log, kept in memory for the dashboard and for `doctor --bundle`.

use std::collections::VecDeque;
use std::sync::Mutex;

use base::lock;
use serde::{Deserialize, Serialize};

const LINES_MAX: usize = 500;

/// A longer line is cut, and ends with an ellipsis.
const LINE_BYTES_MAX: usize = 600;

static RECENT: Mutex<VecDeque<LogLine>> = Mutex::new(VecDeque::new());

/// One line of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// The line's sequence number since the start of the process.
    pub number: u64,
    /// The wall-clock time at which the line was written.
    pub time_ms: i64,
    /// `error`, `warn`, `info`, `debug` or `trace`.
    pub level: String,
    /// The module and the message, with control characters escaped.
    pub text: String,
}

/// The newest 500 lines, oldest first.
pub fn recent() -> Vec<LogLine> {
    lock(&RECENT).iter().cloned().collect()
}

/// Numbers a line and adds it to the buffer.
pub(super) fn keep(line: LogLine) {
    push(&mut lock(&RECENT), line);
}

fn push(lines: &mut VecDeque<LogLine>, mut line: LogLine) {
    if line.text.len() > LINE_BYTES_MAX {
        let end = line.text.floor_char_boundary(LINE_BYTES_MAX);
        line.text = format!("{}…", &line.text[..end]);
    }
    line.number = lines.back().map_or(0, |last| last.number + 1);
    if lines.len() == LINES_MAX {
        lines.pop_front();
    }
    lines.push_back(line);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_are_kept_and_long_ones_are_cut_between_letters() {
        let mut lines = VecDeque::new();
        let line = LogLine {
            number: 0,
            time_ms: 0,
            level: "info".into(),
            text: format!("a{}", "ä".repeat(1000)),
        };
        (0..600).for_each(|_| push(&mut lines, line.clone()));
        assert_eq!((lines.len(), lines[0].number), (500, 100));
        assert_eq!(lines[499].text, format!("a{}…", "ä".repeat(299)));
    }
}
