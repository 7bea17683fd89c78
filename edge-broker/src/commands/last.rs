//! `last`: prints the last message of each MQTT topic that matches a filter.

use std::io::{BufWriter, Write};
use std::process::ExitCode;

use admin::api::{ByName, path};
use base::{Syntax, escape, escape_as};
use host::failure::Failure;
use serde::Deserialize;

use super::{on_write_error, tell};
use crate::cli::LastArgs;

/// A line of the gateway's answer.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Value {
        time: String,
        topic: String,
        payload: String,
        encoding: String,
    },
    Note {
        note: String,
    },
}

/// Prints one line for each topic, in the order of their names.
pub fn run(args: &LastArgs) -> Result<ExitCode, Failure> {
    door::check_filter(&args.filter).map_err(Failure::usage)?;
    let (gateway, name) = (args.common.gateway()?, args.filter.clone());
    let mut lines = smol::block_on(gateway.lines(path::LAST, &ByName { name }))?;
    let mut out = BufWriter::with_capacity(64 << 10, std::io::stdout().lock());
    let (mut has_values, mut missing) = (false, None);
    while let Some(line) = smol::block_on(lines.next())? {
        let text = match serde_json::from_slice(&line).map_err(Failure::io)? {
            Line::Note { note } => {
                missing = Some(note);
                continue;
            }
            _ if args.common.json => {
                escape_as(&String::from_utf8_lossy(&line), Syntax::Json).into()
            }
            Line::Value {
                time,
                topic,
                payload,
                encoding,
            } => {
                let prefix = if encoding == "hex" { "0x" } else { "" };
                format!("{time} {} {prefix}{}", escape(&topic), escape(&payload))
            }
        };
        has_values = true;
        if let Err(error) = writeln!(out, "{text}") {
            return on_write_error(&error);
        }
    }
    if let Err(error) = out.flush() {
        return on_write_error(&error);
    }
    if let Some(note) = missing {
        return Err(Failure::io(note).fix("to see which messages were lost: edge-broker status"));
    }
    if !has_values && !args.common.json {
        tell(&format!("no message matches {}\n", escape(&args.filter)));
    }
    Ok(ExitCode::SUCCESS)
}
