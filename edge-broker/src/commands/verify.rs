//! `verify [TOPIC]`: reads forwarded records back from central, compares them with the log and
//! prints the findings.

mod text;

use std::process::ExitCode;

use admin::api::path;
use admin::verify::{Verification, Verifier, VerifyLine, VerifyRequest};
use base::escape;
use cloud_sync::verify::Progress;
use host::failure::{Exit, Failure};
use host::table::counted;
use host::times;
use host::units::show_bytes;

use super::progress::Progress as Display;
use crate::cli::{ServeArgs, VerifyArgs};
use crate::config::Config;
use crate::serve::offline;

/// Runs the command. The exit code is 1 if a record is missing or duplicated.
pub fn run(args: &VerifyArgs) -> Result<ExitCode, Failure> {
    let request = VerifyRequest {
        topic: args.common.topic(args.topic.as_deref())?,
        uplink: args.uplink.clone(),
        since_ms: times::flag("--since", &args.since, base::wall_ms())?,
    };
    let display = Display::new();
    let done = match args.adopt {
        true => adopt(args, request, &display),
        false => smol::block_on(ask_gateway(args, &request, &display)),
    };
    display.clear();
    let done = done?;
    let _ = args.common.answer(&done, text::findings)?;
    Ok(ExitCode::from(
        match done.counts.missing + done.counts.twice {
            _ if done.ok => 0,
            0 => Exit::UNAVAILABLE,
            _ => Exit::DEGRADED,
        },
    ))
}

async fn ask_gateway(
    args: &VerifyArgs,
    request: &VerifyRequest,
    display: &Display,
) -> Result<Verification, Failure> {
    let mut lines = args.common.gateway()?.lines(path::VERIFY, request).await?;
    while let Some(line) = lines.next().await? {
        match serde_json::from_slice(&line) {
            Ok(VerifyLine::Done(done)) => return Ok(done),
            Ok(VerifyLine::Progress(uplink, progress)) => show(display, &uplink, progress),
            // A newer gateway may send kinds of lines that this program does not know.
            Err(_) => {}
        }
    }
    Err(Failure::new(
        Exit::NO_GATEWAY,
        "the gateway ended its answer before the result",
    ))
}

/// Runs `--adopt`, which marks records that central already has as forwarded. It opens the log
/// directly, because a running gateway would send those records again first.
fn adopt(
    args: &VerifyArgs,
    request: VerifyRequest,
    display: &Display,
) -> Result<Verification, Failure> {
    let config = Config::load(&ServeArgs {
        central: args.central.clone(),
        ..args.common.flags()
    })?;
    admin::check::choose(&config.uplinks, request.uplink.as_deref())?;
    offline::with_log(&config, async |site| {
        let verifier = Verifier::new(site, &config.uplinks, request)?
            .adopting()
            .await?;
        Ok(Box::pin(verifier.run(&|uplink, step| show(display, uplink, step))).await)
    })
}

fn show(display: &Display, uplink: &str, progress: Progress) {
    let uplink = escape(uplink);
    let text = match progress {
        Progress::Estimated { records, bytes } => {
            let (records, bytes) = (counted(records, "message"), show_bytes(bytes));
            return display.println(&format!(
                "{uplink}: reading back {records}, roughly {bytes}"
            ));
        }
        Progress::Surveying { done, of } => format!("{done} of {of} partitions looked up"),
        Progress::Reading { percent, bytes } => format!("{percent} %, {} read", show_bytes(bytes)),
    };
    display.show(&format!("{uplink}: {text}"));
}
