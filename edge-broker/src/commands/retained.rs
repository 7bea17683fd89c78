//! `retained`: lists or clears retained MQTT messages.

use std::process::ExitCode;

use admin::api::{ClearRetained, Cleared, List, ListRequest, RetainedMessage, path};
use admin::record::Blob;
use host::failure::Failure;
use host::table::{Table, cell};
use host::units::{show_age, show_bytes, show_count};

use super::clients::show;
use super::confirm::confirm;
use super::print;
use crate::cli::RetainedArgs;

/// Shows retained messages, or clears them.
pub fn run(args: &RetainedArgs) -> Result<ExitCode, Failure> {
    let request = ListRequest {
        pattern: args.filter.clone().unwrap_or_else(|| "#".to_owned()),
        count_max: args.length.count.into(),
        ..ListRequest::default()
    };
    if args.clear {
        return clear(args, request);
    }
    let none = "no retained messages";
    show(&args.common, path::RETAINED, &request, none, |found| {
        render(found, base::wall_ms())
    })
}

fn clear(args: &RetainedArgs, mut query: ListRequest) -> Result<ExitCode, Failure> {
    let gateway = args.common.gateway()?;
    if !args.yes {
        query.count_max = 0;
        let list: List<RetainedMessage> = gateway.ask(path::RETAINED, &query)?;
        let (filter, count) = (&query.pattern, show_count(list.total));
        let question = format!("clear {count} retained messages that match {filter}?");
        if list.total > 0 && !confirm(&question)? {
            return print("nothing was done\n");
        }
    }
    let request = ClearRetained {
        filter: query.pattern,
    };
    let done: Cleared = gateway.ask(path::CLEAR_RETAINED, &request)?;
    let text = |done: &Cleared| format!("cleared {} retained messages\n", show_count(done.cleared));
    args.common.answer(&done, text)
}

fn render(messages: &[RetainedMessage], now_ms: i64) -> Table<'_, RetainedMessage> {
    let age = |stored_ms: i64| show_age((now_ms - stored_ms).max(0) as u64);
    Table::of(messages)
        .left("MQTT TOPIC", |one| cell(&one.topic))
        .right("SIZE", |one| {
            one.payload_bytes.map(show_bytes).unwrap_or_default()
        })
        .right("AGE", |one| one.stored_ms.map(age).unwrap_or_default())
        .left("PAYLOAD", |one| match &one.payload_begins {
            Some(Blob::Text(text)) => cell(text),
            Some(Blob::Hex { hex }) => cell(&format!("0x{hex}")),
            None => "(cannot be read now)".to_owned(),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_takes_one_short_line() {
        let message = |topic: &str, payload: Option<Blob>| RetainedMessage {
            topic: topic.into(),
            stored_ms: payload.as_ref().map(|_| 0),
            payload_bytes: payload.as_ref().map(|_| 2_000),
            payload_begins: payload,
        };
        let messages = [
            message("a", Some(Blob::Text(format!("a\n{}", "b".repeat(198))))),
            message("b", Some(Blob::new(b"\xff\x00"))),
            message("c", None),
        ];
        let text = render(&messages, 60_000).to_string();
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("a            2.0 kB   1 min   a\\nbbb"));
        assert!(lines[1].ends_with("bb…") && lines[1].chars().count() < 100);
        assert!(lines[2].ends_with("0xff00") && lines[3].ends_with("(cannot be read now)"));
    }
}
