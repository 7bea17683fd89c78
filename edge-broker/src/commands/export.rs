//! `export`: the messages of a gateway, its data folder or its archive, as JSON lines or CSV.
//!
//! `import` reads such files back in. It opens them with `input`, and the package `formats` parses
//! them.

mod archive;
mod import;
mod input;

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, StdoutLock, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::sync::Arc;

use admin::api::path;
use admin::client::Lines;
use admin::messages::Message;
use admin::messages::export::{ExportRequest, News, chunks};
use base::{Syntax, escape, escape_as};
use edge_site::Site;
use formats::csv;
use history::History;
use host::failure::{Exit, Failure};
use host::table::counted;
use host::times;
use host::units::show_time;
use routes::Routes;
use smol::stream::StreamExt;

pub use self::import::run as import;
use super::progress::Progress;
use super::{on_write_error, tell};
use crate::cli::export::{ExportArgs, FileFormat};
use crate::serve::offline;

/// Writes the messages to standard output, and everything else to standard error.
pub fn run(args: &ExportArgs) -> Result<ExitCode, Failure> {
    let query = request(args)?;
    let mut output = Output::new(args);
    if let Some(name) = &args.archive {
        smol::block_on(Box::pin(archive::read(name, args, &query, &mut output)))?;
        return output.finish(&query);
    }
    match smol::block_on(args.common.gateway()?.lines(path::EXPORT, &query)) {
        Ok(lines) => smol::block_on(read_gateway(lines, &mut output))?,
        Err(failure) if failure.code == Exit::NO_GATEWAY => {
            let work =
                async |site: &Site| read_folder(site, args, query.clone(), &mut output).await;
            offline::read_log(&args.common.data_folder()?, work)?;
        }
        Err(failure) => return Err(failure),
    }
    output.finish(&query)
}

fn request(args: &ExportArgs) -> Result<ExportRequest, Failure> {
    let [topic, mqtt] = super::topic_and_filter(args.topic.as_deref(), args.mqtt.as_deref())?;
    if args.common.json && args.format == FileFormat::Csv {
        return Err(Failure::usage("--json cannot be used with --format csv"));
    }
    if args.bom && args.format != FileFormat::Csv {
        return Err(Failure::usage("--bom is only for CSV").fix("add --format csv"));
    }
    let now_ms = base::wall_ms();
    let time = |flag, text: Option<&str>| text.map(|it| times::flag(flag, it, now_ms)).transpose();
    let query = ExportRequest {
        topic,
        mqtt,
        since_ms: time("--since", args.since.as_deref())?,
        until_ms: time("--until", args.until.as_deref())?,
        unsent: args.unsent,
    };
    match (query.since_ms, query.until_ms) {
        (Some(since_ms), Some(until_ms)) if since_ms >= until_ms => {
            let text = format!("--until has to be later than --since:{}", period(&query));
            Err(Failure::usage(text).fix("for one whole day, give the next day to --until"))
        }
        _ => Ok(query),
    }
}

/// Formats `--since` and `--until` as they were parsed.
fn period(query: &ExportRequest) -> String {
    let part = |word, ms: Option<i64>| Some(format!(" {word} {}", show_time(ms?)));
    let parts = [part("since", query.since_ms), part("until", query.until_ms)];
    parts.into_iter().flatten().collect()
}

async fn read_gateway(mut lines: Lines, output: &mut Output) -> Result<(), Failure> {
    // A gateway that goes away leaves the export without its last line, which `finish` reports.
    while output.error.is_none()
        && let Ok(Some(line)) = lines.next().await
    {
        output.take(&line);
    }
    Ok(())
}

/// The routes that the stopped gateway would have. A wrong configuration does not stop an export.
fn routes_of(site: &Site, args: &ExportArgs) -> Result<Routes, Failure> {
    let config = args.common.load().map(|it| it.broker()).unwrap_or_default();
    let routes = Routes::compile(&site.name(), &config.routes).map_err(Failure::refused)?;
    Ok(routes.withholding_misrouted(config.mqtt.withhold_misrouted))
}

async fn read_folder(
    site: &Site,
    args: &ExportArgs,
    query: ExportRequest,
    output: &mut Output,
) -> Result<(), Failure> {
    let routes = Arc::new(routes_of(site, args)?);
    let history = History::new(site.clone(), Arc::new(move || routes.clone()));
    let mut chunks = Box::pin(chunks(history, query).await?);
    tell("no gateway is running, so the data folder is read\n");
    for lost in &site.open_report().lost {
        output.handle_notice(News::Missing(lost.clone()));
    }
    while output.error.is_none()
        && let Some(chunk) = chunks.next().await
    {
        let lines = chunk.split(|byte| *byte == b'\n');
        for line in lines.filter(|line| !line.is_empty()) {
            output.take(line);
        }
    }
    Ok(())
}

/// Converts the gateway's export lines to the output format, and tracks whether the export is
/// complete.
struct Output {
    format: FileFormat,
    has_bom: bool,
    out: BufWriter<StdoutLock<'static>>,
    progress: Progress,
    messages: u64,
    is_over: bool,
    has_gaps: bool,
    /// The first error of standard output.
    error: Option<io::Error>,
}

impl Output {
    fn new(args: &ExportArgs) -> Output {
        Output {
            format: args.format,
            has_bom: args.bom,
            out: BufWriter::with_capacity(64 << 10, io::stdout().lock()),
            progress: Progress::new(),
            messages: 0,
            is_over: false,
            has_gaps: false,
            error: None,
        }
    }

    fn take(&mut self, line: &[u8]) {
        if line.starts_with(b"{\"topic\"") {
            let written = self.write(line);
            self.error = self.error.take().or(written.err());
        } else if let Ok(news) = serde_json::from_slice(line) {
            self.handle_notice(news);
        }
    }

    fn take_message(&mut self, message: &Message) {
        self.take(&serde_json::to_vec(message).unwrap_or_default());
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.messages == 0 {
            self.write_heading()?;
        }
        self.messages += 1;
        match self.format {
            FileFormat::Jsonl => self.write_json(line),
            FileFormat::Flat => self.write_json(&archive::flat(&serde_json::from_slice(line)?)?),
            FileFormat::Csv => {
                let message: Message = serde_json::from_slice(line)?;
                self.out.write_all(csv::row(&message).as_bytes())
            }
        }
    }

    fn write_json(&mut self, line: &[u8]) -> io::Result<()> {
        let line = String::from_utf8_lossy(line);
        writeln!(self.out, "{}", escape_as(&line, Syntax::Json))
    }

    fn write_heading(&mut self) -> io::Result<()> {
        if self.has_bom {
            self.out.write_all(csv::BOM)?;
        }
        match self.format {
            FileFormat::Jsonl | FileFormat::Flat => Ok(()),
            FileFormat::Csv => self.out.write_all(csv::HEADING.as_bytes()),
        }
    }

    fn handle_notice(&mut self, news: News) {
        match news {
            // If the messages go to the terminal too, progress would be mixed in with them.
            News::Percent(_) if io::stdout().is_terminal() => {}
            News::Percent(percent) => {
                let messages = counted(self.messages, "message");
                self.progress.show(&format!("{percent} %, {messages}"));
            }
            News::Remark(text) => self.progress.println(&escape(&text)),
            News::Missing(text) => {
                self.has_gaps = true;
                self.progress
                    .println(&format!("missing: {}", escape(&text)));
            }
            News::End {} => self.is_over = true,
        }
    }

    /// Flushes the output. A file is also synced, because it may be on a USB stick that is about to
    /// be removed.
    fn flush(&mut self) -> io::Result<()> {
        self.error.take().map_or(Ok(()), Err)?;
        if self.messages == 0 {
            self.write_heading()?;
        }
        self.out.flush()?;
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        match file.metadata()?.is_file() {
            true => file.sync_all(),
            false => Ok(()),
        }
    }

    fn finish(mut self, query: &ExportRequest) -> Result<ExitCode, Failure> {
        let flushed = self.flush();
        self.progress.clear();
        if let Err(error) = flushed {
            return on_write_error(&error)
                .map_err(|failure| failure.fix("the export is not complete"));
        }
        let messages = counted(self.messages, "message");
        if !self.is_over {
            let text =
                format!("the export is not complete: the gateway went away after {messages}");
            return Err(Failure::new(Exit::NO_GATEWAY, text).fix("run it again"));
        }
        tell(&format!("exported {messages}{}\n", period(query)));
        match self.has_gaps {
            true => Err(Failure::io("messages are missing: see the lines above")),
            false => Ok(ExitCode::SUCCESS),
        }
    }
}
