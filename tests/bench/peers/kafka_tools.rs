//! The measuring tools of Apache Kafka, pointed at any server that speaks its protocol.

use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use test_support::tools::stdout_of;

use super::kafka::{install, java};
use crate::Options;

/// The tools and the server that they use.
#[derive(Debug)]
pub struct Tools {
    libs: PathBuf,
    address: SocketAddr,
}

/// The time from a send to the consumer, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Latency {
    pub mean_ms: f64,
    /// The tool rounds it down to a whole number.
    pub p99_ms: f64,
}

impl Tools {
    /// Installs them if they are missing.
    pub fn at(options: &Options, address: SocketAddr) -> io::Result<Tools> {
        Ok(Tools {
            libs: install(options)?,
            address,
        })
    }

    /// Records a second of `kafka-producer-perf-test`, idempotent and at acks=all.
    ///
    /// The tool is ended by the clock, since servers differ a thousandfold. The first third of its
    /// reports is left out: Java is still compiling then.
    pub fn produce(
        &self,
        topic: &str,
        bytes: usize,
        properties: &[&str],
        time: Duration,
    ) -> io::Result<f64> {
        let mut command = self.tool("ProducerPerformance", topic, 2_000_000_000);
        command
            .args(["--record-size", &bytes.to_string(), "--throughput", "-1"])
            .args(["--reporting-interval", "500", "--command-property"])
            .args(["acks=all", "enable.idempotence=true"])
            .args(properties);
        let lines = lines_within(&mut command, time)?;
        // "1234 records sent, 2468.0 records/sec (…"
        let report = |line: &String| Some((number_after(line, "")?, number_after(line, "sent, ")?));
        let reports: Vec<(f64, f64)> = lines.iter().filter_map(report).collect();
        let warm = &reports[reports.len() / 3..];
        let records: f64 = warm.iter().map(|(records, _)| records).sum();
        let seconds: f64 = warm.iter().map(|(records, rate)| records / rate).sum();
        understood(
            (records > 0.0).then_some(records / seconds),
            &lines.join("\n"),
        )
    }

    /// Records a second of `kafka-consumer-perf-test`, without the time to join its group.
    pub fn consume(&self, topic: &str, records: u64) -> io::Result<f64> {
        let text = stdout_of(&mut self.tool("ConsumerPerformance", topic, records));
        let last = text.lines().last().unwrap_or_default();
        let column = |at| last.split(", ").nth(at)?.parse::<f64>().ok();
        let has_all = column(4).is_some_and(|consumed| consumed >= records as f64);
        understood(column(9).filter(|_| has_all), &text)
    }

    /// `kafka-e2e-latency`: one record of 200 bytes at a time, at acks=all.
    pub fn end_to_end(&self, topic: &str, records: u64) -> io::Result<Latency> {
        let mut command = self.tool("EndToEndLatency", topic, records);
        let text = stdout_of(command.args(["--producer-acks", "all", "--record-size", "200"]));
        Ok(Latency {
            mean_ms: understood(number_after(&text, "Avg latency: "), &text)?,
            p99_ms: understood(number_after(&text, " 99th = "), &text)?,
        })
    }

    fn tool(&self, class: &str, topic: &str, records: u64) -> Command {
        let mut command = java(&self.libs);
        command
            .args([
                "-Duser.language=en",
                &format!("org.apache.kafka.tools.{class}"),
            ])
            .args(["--bootstrap-server", &self.address.to_string()])
            .args(["--topic", topic, "--num-records", &records.to_string()]);
        command
    }
}

/// The lines that a program prints within `time` of its first report; then it is killed.
fn lines_within(command: &mut Command, time: Duration) -> io::Result<Vec<String>> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let printed = BufReader::new(child.stdout.take().expect("it is piped"));
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        printed
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    });
    let mut lines = Vec::new();
    let mut until = Instant::now() + FIRST_REPORT_MAX + time;
    while let Ok(line) = receiver.recv_timeout(until.saturating_duration_since(Instant::now())) {
        if line.contains("records sent") {
            until = until.min(Instant::now() + time);
        }
        lines.push(line);
    }
    child.kill()?;
    child.wait()?;
    Ok(lines)
}

fn number_after(text: &str, before: &str) -> Option<f64> {
    let (_, rest) = text.split_once(before)?;
    rest.split([' ', ',', '\n']).next()?.parse().ok()
}

fn understood(number: Option<f64>, text: &str) -> io::Result<f64> {
    number.ok_or_else(|| io::Error::other(format!("not understood: {text}")))
}

const FIRST_REPORT_MAX: Duration = Duration::from_secs(60);
