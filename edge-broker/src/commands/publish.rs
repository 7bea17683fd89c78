//! `publish TOPIC PAYLOAD`: publishes one message and waits until it is stored.

use std::io::Read;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use admin::api::{Publish, Published, path};
use admin::record::Blob;
use host::failure::Failure;
use host::units::show_duration;

use crate::cli::PublishArgs;

/// Largest payload read from standard input. The gateway applies its own limits.
const PAYLOAD_BYTES_MAX: u64 = 8_000_000;

/// Stores one message and prints its position in the log.
pub fn run(args: &PublishArgs) -> Result<ExitCode, Failure> {
    // Topic names cannot contain a slash, so such a name is an MQTT topic and goes through the
    // routes.
    let mqtt = args.mqtt || args.topic.contains('/');
    if args.retain && !mqtt {
        let text = format!("--retain is for MQTT topics: {}", args.topic);
        return Err(Failure::usage(text).fix("add --mqtt"));
    }
    let message = Publish {
        topic: args.topic.clone(),
        mqtt,
        retain: args.retain,
        partition: args.partition,
        key: args.key.as_ref().map(|key| Blob::Text(key.clone())),
        headers: args
            .headers
            .iter()
            .map(|text| header(text))
            .collect::<Result<_, _>>()?,
        value: payload(&args.payload)?,
    };
    let gateway = args.common.gateway()?;
    let begun = Instant::now();
    let published: Published = gateway.ask(path::PUBLISH, &message)?;
    let text = |published: &Published| render(published, begun.elapsed());
    args.common.answer(&published, text)
}

/// Formats the result, such as `acked disk mqtt[0]@18212 in 3.1 ms`.
fn render(published: &Published, took: Duration) -> String {
    let (level, topic, partition) = (&published.level, &published.topic, published.partition);
    let offset = published.offset.map(|offset| format!("@{offset}"));
    let (offset, took) = (offset.unwrap_or_default(), show_duration(took));
    format!("acked {level} {topic}[{partition}]{offset} in {took}\n")
}

fn header(text: &str) -> Result<(String, Blob), Failure> {
    let (name, value) = text
        .split_once('=')
        .ok_or_else(|| Failure::usage(format!("a header is NAME=VALUE: {text}")))?;
    Ok((name.to_owned(), Blob::Text(value.to_owned())))
}

fn payload(argument: &str) -> Result<Blob, Failure> {
    if argument != "-" {
        return Ok(Blob::compact(argument.as_bytes()));
    }
    let mut bytes = Vec::new();
    let mut input = std::io::stdin().take(PAYLOAD_BYTES_MAX + 1);
    input
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::io(format!("standard input: {error}")))?;
    if bytes.len() as u64 > PAYLOAD_BYTES_MAX {
        let text = format!("a payload is at most 8 MB: over {PAYLOAD_BYTES_MAX} bytes");
        return Err(Failure::usage(text));
    }
    Ok(Blob::compact(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ack_names_level_place_and_time() {
        let mut published = Published {
            level: "disk".into(),
            topic: "mqtt".into(),
            partition: 0,
            offset: Some(18_212),
            took_us: 3_000,
        };
        let took = Duration::from_micros(3_100);
        assert_eq!(
            render(&published, took),
            "acked disk mqtt[0]@18212 in 3.1 ms\n"
        );
        published.offset = None;
        published.level = "memory".into();
        assert_eq!(render(&published, took), "acked memory mqtt[0] in 3.1 ms\n");
    }
}
