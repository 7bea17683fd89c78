//! Internal to edge-broker: the `demo` command, which shows that nothing acknowledged is lost.
//!
//! ```text
//!  devices ──MQTT──▶ gateway (this program as `serve` in a child) ──▶ uplink ──▶ central
//!     │                 ▲ SIGKILL, twice                              cut once     │
//!     └── ids ──▶ check ◀──── the log, read by a fresh process ──── ids ◀──────────┘
//! ```
//!
//! Central is the Kafka door of a second gateway, or with `--mqtt-uplink` its MQTT door. Everything
//! else lives in this process; the gateway is killed for real. `run` plays the script of `single`
//! or `pair`, and `check` compares at the end.

mod central;
mod check;
mod dashboard;
mod disk;
mod gateway;
mod metrics;
mod pair;
mod payloads;
mod picture;
mod plan;
mod rate;
mod readback;
mod recording;
mod report;
mod run;
mod screen;
mod single;
mod text;
mod uplink;
mod watch;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use host::failure::{Exit, Failure};
use host::units;

use self::disk::Folder;
use self::pair::Pair;
use self::single::Single;

/// The topic to which the built-in last route sends every MQTT topic.
const TOPIC: &str = "mqtt";

/// Flags of `edge-broker demo`.
#[derive(Debug, Clone, clap::Args)]
pub struct DemoArgs {
    /// Run two gateways that share one log, and kill each of them once
    #[arg(long, conflicts_with = "central")]
    site: bool,
    /// Send to an upstream MQTT broker through the bridge, instead of to Kafka
    #[arg(long, conflicts_with_all = ["site", "central"])]
    mqtt_uplink: bool,
    /// Duration of the load and the outages
    #[arg(long, value_name = "S", default_value_t = 30, value_parser = within(6, 86_400))]
    seconds: u64,
    /// How many devices publish
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = within(1, 1_000))]
    devices: u64,
    /// Messages a second, of all devices together
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = within(1, 500_000))]
    rate: u64,
    /// Seed for the ids and payloads, up to 6 hexadecimal digits [default: random]
    #[arg(long, value_name = "HEX", value_parser = seed)]
    seed: Option<u64>,
    /// Forward to this real Kafka instead of a second gateway
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    central: Option<String>,
    /// A new folder to work in, which is kept afterwards [default: a temporary one]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Print nothing but the result, in JSON
    #[arg(long)]
    json: bool,
    /// Keep the folder, and print the commands to inspect it
    #[arg(long)]
    keep: bool,
    /// Keep running after the check, and print a link to the gateway's dashboard
    #[arg(long, conflicts_with = "json")]
    dashboard: bool,
    /// Damage the log before it is read back: the demo must then fail
    #[arg(long, hide = true)]
    tamper: bool,
}

impl DemoArgs {
    fn seed(&self) -> u64 {
        self.seed.unwrap_or_else(|| fastrand::u64(0..1 << 24))
    }
}

fn within(min: u64, max: u64) -> clap::builder::RangedU64ValueParser {
    clap::value_parser!(u64).range(min..=max)
}

fn address(text: &str) -> Result<String, String> {
    match units::parse_address(text) {
        Ok((host, port)) if !host.is_empty() && port > 0 => Ok(text.to_owned()),
        _ => Err("host:port, as in kafka-1.example.com:9092".to_owned()),
    }
}

fn seed(text: &str) -> Result<u64, String> {
    let short = text.len() <= 6;
    let seed = u64::from_str_radix(text, 16).ok().filter(|_| short);
    seed.ok_or_else(|| "up to 6 hexadecimal digits, e.g. 4f2a91".to_owned())
}

/// Runs the demo, and returns its exit code.
pub fn run(args: &DemoArgs) -> ExitCode {
    let code = smol::block_on(async {
        let interrupted = run::interruption()?;
        let folder = match &args.data {
            Some(path) => Folder::at(path)?,
            None => Folder::create(args.keep)?,
        };
        match args.site {
            true => {
                let pair = Pair::build(args, &folder, interrupted).await?;
                Box::pin(run::play(pair, &folder)).await
            }
            false => run::play(Single::build(args, &folder, interrupted).await?, &folder).await,
        }
    });
    code.unwrap_or_else(|error: io::Error| {
        Failure::new(Exit::UNAVAILABLE, error.to_string()).report()
    })
}
