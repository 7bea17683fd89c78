//! `export --archive`, and the conversions between messages and the flat lines of an archive.

use std::io;

use admin::messages::Message;
use admin::messages::export::{ExportRequest, News};
use admin::record::Blob;
use edge_site::headers;
use host::failure::Failure;
use host::table::counted;
use routes::TOPIC_HEADER;
use sinks::archive::export::{Export, Selection};
use sinks::line::{self, Coordinates, Line};

use super::Output;
use crate::cli::export::ExportArgs;

/// Writes the messages in the archive of the uplink with this name.
pub(super) async fn read(
    name: &str,
    args: &ExportArgs,
    query: &ExportRequest,
    output: &mut Output,
) -> Result<(), Failure> {
    let config = args.common.load()?;
    let uplinks = admin::check::choose(&config.uplinks, Some(name))?;
    let no_archive = || Failure::refused(format!("this uplink has no s3 and no folder: {name}"));
    let own_site = Some(&*config.site.name).filter(|name| !name.is_empty());
    let selection = Selection {
        topic: query.topic.as_deref(),
        site: args.site.as_deref().or(own_site),
        since_ms: query.since_ms,
    };
    output.progress.show("listing the archive");
    let archive = uplinks[0].archive().ok_or_else(no_archive)?;
    let mut export = Export::list(archive, name, &selection).await?;
    if export.overlaps > 0 {
        let objects = counted(export.overlaps, "object");
        let text = format!("messages may come twice, because of an overlap in {objects}");
        output.handle_notice(News::Remark(text));
    }
    while output.error.is_none() {
        let mut take = |line: Line| {
            if let Some(message) = message_if_selected(query, &line) {
                output.take_message(&message);
            }
        };
        let news = match export.next(&mut take).await? {
            Some(Ok(())) => News::Percent(export.percent()),
            Some(Err(why)) => News::Missing(why),
            None => break,
        };
        output.handle_notice(news);
    }
    output.handle_notice(News::End {});
    Ok(())
}

/// Converts a line of an archive to a message if it passes the filters, which apply as they would
/// to the log.
fn message_if_selected(query: &ExportRequest, line: &Line) -> Option<Message> {
    let Line { record, .. } = line;
    let (ms, topic) = (record.timestamp_ms, line.mqtt_topic.as_deref());
    let is_rule_output = (record.headers.first()).is_some_and(|it| it.key == headers::RULE);
    let fits = |filter: &String| {
        let fits = |topic: &str| door::fits(filter.as_bytes(), topic.as_bytes(), |_| ());
        (query.topic.is_some() || !is_rule_output) && topic.is_some_and(fits)
    };
    let is_wanted = query.since_ms.is_none_or(|since_ms| ms >= since_ms)
        && query.until_ms.is_none_or(|until_ms| ms < until_ms)
        && query.mqtt.as_ref().is_none_or(fits);
    is_wanted.then(|| {
        let coordinates = (line.partition, line.offset);
        let mut message = Message::exact(&line.topic, coordinates, ms, record.parts(), Blob::new);
        let topic_header = record.headers.iter().find(|it| it.key == TOPIC_HEADER);
        if topic_header.and_then(|it| it.value.as_deref()) != topic.map(str::as_bytes) {
            message.mqtt_topic = Some(topic.unwrap_or_default().to_owned());
        }
        message
    })
}

/// Encodes a message as a line of an archive.
pub(super) fn flat(message: &Message) -> io::Result<Vec<u8>> {
    let record = message.record().ok_or(io::ErrorKind::InvalidData)?;
    let topic_header = record.headers.iter().find(|it| it.key == TOPIC_HEADER);
    let explicit_topic = message.mqtt_topic.as_ref().map(String::as_bytes);
    let coordinates = Coordinates {
        site: None,
        topic: &message.topic,
        partition: message.partition,
        offset: message.offset,
        timestamp_ms: message.timestamp_ms,
        mqtt_topic: (explicit_topic.or_else(|| topic_header?.value.as_deref()))
            .filter(|it| !it.is_empty()),
    };
    let mut line = Vec::new();
    line::write(&mut line, coordinates, || record.parts())?;
    Ok(line)
}
