//! `tail`: prints the messages of a topic, one per line, and follows new ones as they arrive.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use admin::api::path;
use admin::record::{Blob, Line, Streamed, hex};
use admin::tail::{Query, Start};
use base::{Syntax, escape, escape_as};
use formats::csv;
use host::failure::Failure;
use host::times;
use host::units::show_time;
use rustix::event::{PollFd, PollFlags, poll};

use super::format::Format;
use super::on_write_error;
use crate::cli::TailArgs;

/// The number of recent messages that are shown first if no start position is given.
const NEWEST: u64 = 10;

/// How a message is printed.
enum Style {
    /// The default, human-readable line.
    Line,
    /// A user-supplied format with raw bytes, for a pipe or a file.
    Format(Format),
    /// A user-supplied format with the record's text escaped, for a terminal.
    EscapedFormat(Format),
    /// One object per line.
    Json,
    /// The table that `export` writes.
    Csv,
}

/// Prints messages until the requested end or count is reached, or the user presses Ctrl-C.
pub fn run(args: &TailArgs) -> Result<ExitCode, Failure> {
    let style = style(args)?;
    let query = query(args)?;
    let gateway = args.common.gateway()?;
    exit_when_stdout_closes();
    smol::block_on(async {
        let mut lines = gateway.lines(path::TAIL, &query).await?;
        if matches!(style, Style::Csv)
            && let Err(error) = super::write_out(csv::HEADING)
        {
            return on_write_error(&error);
        }
        let mut out = std::io::BufWriter::with_capacity(64 << 10, std::io::stdout().lock());
        let mut complete = true;
        while let Some(line) = lines.next().await? {
            let printed = print_one(&line, &style, &mut out).map(|read| complete &= read);
            // Batch the writes while more lines are buffered, and flush as soon as there are none.
            let flushed = if lines.has_buffered_line() {
                Ok(())
            } else {
                out.flush()
            };
            if let Err(error) = printed.and(flushed) {
                return on_write_error(&error);
            }
        }
        match out.flush() {
            Err(error) => on_write_error(&error),
            Ok(()) if complete => Ok(ExitCode::SUCCESS),
            Ok(()) => Err(
                Failure::io("some messages could not be read: see the lines above")
                    .fix("to see which messages were lost: edge-broker status"),
            ),
        }
    })
}

/// Exits the process when stdout is closed. Otherwise `tail mqtt | head -1` would keep running
/// until the next message, which may be hours away.
fn exit_when_stdout_closes() {
    std::thread::spawn(|| {
        let out = std::io::stdout();
        // With no events requested, `poll` reports only errors, such as a closed pipe or terminal.
        let mut watched = [PollFd::new(&out, PollFlags::empty())];
        if poll(&mut watched, None).is_ok() {
            std::process::exit(0);
        }
    });
}

fn query(args: &TailArgs) -> Result<Query, Failure> {
    let [topic, mqtt] = super::topic_and_filter(args.topic.as_deref(), args.mqtt.as_deref())?;
    Ok(Query {
        topic,
        partition: args.partition,
        start: start(args)?,
        mqtt,
        key: args.key.clone(),
        count: args.count,
        follow: !args.exit_at_end,
    })
}

fn start(args: &TailArgs) -> Result<Start, Failure> {
    if args.from_beginning {
        return Ok(Start::Beginning);
    }
    if let Some(since) = &args.since {
        return times::flag("--since", since, base::wall_ms()).map(Start::Timestamp);
    }
    Ok(match (args.offset, args.count) {
        (Some(back), _) if back < 0 => Start::Back(back.saturating_neg()),
        (Some(offset), _) => Start::Offset(offset),
        (None, Some(count)) => Start::Newest(count),
        // With only `-e`, the user wants all stored messages.
        (None, None) if args.exit_at_end => Start::Beginning,
        (None, None) => Start::Newest(NEWEST),
    })
}

fn style(args: &TailArgs) -> Result<Style, Failure> {
    match args.format.as_deref() {
        _ if args.common.json => Ok(Style::Json),
        Some("json" | "jsonl" | "JSON") => Ok(Style::Json),
        Some("csv" | "CSV") => Ok(Style::Csv),
        Some(text) => Format::parse(text)
            .map(match std::io::stdout().is_terminal() {
                true => Style::EscapedFormat,
                false => Style::Format,
            })
            .map_err(Failure::usage),
        None => Ok(Style::Line),
    }
}

/// Prints one line of the response. Returns false if the line is malformed or reports unreadable
/// records.
fn print_one(line: &[u8], style: &Style, out: &mut impl Write) -> std::io::Result<bool> {
    let record = match Streamed::parse(line) {
        Ok(Streamed::Record(record)) => record,
        Ok(Streamed::Note { note, failed }) => {
            return writeln!(std::io::stderr(), "tail: {}", escape(&note)).map(|()| !failed);
        }
        Err(error) => {
            let written = writeln!(std::io::stderr(), "tail: answer is not understood: {error}");
            return written.map(|()| false);
        }
    };
    match style {
        Style::Json => {
            let json = String::from_utf8_lossy(line);
            writeln!(out, "{}", escape_as(&json, Syntax::Json))?;
        }
        Style::EscapedFormat(format) => out.write_all(format.escaped(&record).as_bytes())?,
        Style::Format(format) => {
            let mut bytes = Vec::new();
            format.write(&record, &mut bytes);
            out.write_all(&bytes)?;
        }
        Style::Csv => out.write_all(csv::row(&serde_json::from_slice(line)?).as_bytes())?,
        Style::Line => writeln!(out, "{}", render(&record))?,
    }
    Ok(true)
}

/// Formats a record for reading, such as `mqtt[0]@18211 2026-11-21T09:12:03.120Z tele/plug1/SENSOR
/// q1 {"temp":21.5}`.
fn render(line: &Line) -> String {
    let mut text = format!(
        "{}[{}]@{} {}",
        line.topic,
        line.partition,
        line.offset,
        show_time(line.timestamp_ms)
    );
    match (line.mqtt_topic(), &line.key) {
        (Some(topic), _) => {
            let qos = line.header("mqtt.qos").unwrap_or("1");
            text.push_str(&format!(" {} q{}", escape(topic), escape(qos)));
        }
        (None, Some(key)) => text.push_str(&format!(" {}", render_bytes(key))),
        (None, None) => {}
    }
    match &line.value {
        Some(value) => text.push_str(&format!(" {}", render_bytes(value))),
        None => text.push_str(" (deleted)"),
    }
    text
}

/// Formats bytes as text or as hex digits. Text that contains NUL is shown as hex, because it is
/// probably a number written by one of Kafka's serializers.
fn render_bytes(bytes: &Blob) -> String {
    match bytes {
        Blob::Text(text) if text.contains('\0') => format!("0x{}", hex(text.as_bytes())),
        Blob::Text(text) => escape(text).into_owned(),
        Blob::Hex { hex } => format!("0x{hex}"),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use host::failure::Exit;

    use super::*;
    use crate::cli::{Cli, Command};

    fn start_of(arguments: &[&str]) -> Start {
        let all = ["edge-broker", "tail", "mqtt"].iter().chain(arguments);
        match Cli::try_parse_from(all).unwrap().command {
            Command::Tail(args) => start(&args).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn without_a_start_the_newest_are_shown() {
        assert_eq!(start_of(&[]), Start::Newest(10));
        assert_eq!(start_of(&["-n", "3"]), Start::Newest(3));
        assert_eq!(start_of(&["-e"]), Start::Beginning);
        assert_eq!(start_of(&["-n", "3", "--from-beginning"]), Start::Beginning);
        assert_eq!(start_of(&["--offset", "18211"]), Start::Offset(18_211));
        assert_eq!(start_of(&["--offset", "-5"]), Start::Back(5));
        assert!(matches!(start_of(&["--since", "10m"]), Start::Timestamp(_)));
        let day = Start::Timestamp(86_400_000);
        assert_eq!(start_of(&["--since", "1970-01-02"]), day);
    }

    #[test]
    fn an_invalid_filter_is_a_usage_error() {
        for filter in ["a/#/b", ""] {
            let arguments = ["edge-broker", "tail", "--mqtt", filter];
            match Cli::try_parse_from(arguments).unwrap().command {
                Command::Tail(args) => assert_eq!(query(&args).unwrap_err().code, Exit::USAGE),
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_message_is_one_line_for_people() {
        let mut line = Line {
            topic: "mqtt".into(),
            partition: 0,
            offset: 18_211,
            timestamp_ms: 1_795_252_323_120,
            mqtt_topic: None,
            key: None,
            value: Some(Blob::Text("{\"temp\":21.5}".into())),
            headers: vec![(
                "mqtt.topic".into(),
                Some(Blob::Text("tele/plug1/SENSOR".into())),
            )],
        };
        assert_eq!(
            render(&line),
            "mqtt[0]@18211 2026-11-21T09:12:03.120Z tele/plug1/SENSOR q1 {\"temp\":21.5}"
        );
        line.headers
            .push(("mqtt.qos".into(), Some(Blob::Text("0".into()))));
        line.value = Some(Blob::Text("a\nb\u{1b}[2J".into()));
        assert!(render(&line).ends_with("tele/plug1/SENSOR q0 a\\nb\\u{1b}[2J"));
        line.headers.clear();
        line.value = Some(Blob::new(b"\xff\x00"));
        assert!(render(&line).ends_with("Z 0xff00"));
        line.key = Some(Blob::new(b"\xff"));
        line.value = Some(Blob::new(&7_u32.to_be_bytes()));
        assert!(render(&line).ends_with("Z 0xff 0x00000007"));
        line.value = None;
        assert!(render(&line).ends_with("(deleted)"));
    }
}
