//! `referee`: runs the tie-breaker that decides which of two gateways continues alone. It is a
//! separate process on a third machine.

use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;

use host::failure::{Exit, Failure};
use host::logger::{self, Log};
use host::signals::{Request, Signals};
use host::units;
use peers::Identity;
use peers::referee::Referee;
use serde::Serialize;

use super::{print_json, tell};
use crate::cli::RefereeArgs;
use crate::config::data_dir_by_default;

/// The referee's address and public key, which `--json` prints for programs that start a referee.
#[derive(Serialize)]
struct RefereeInfo {
    listen: SocketAddr,
    key: String,
}

/// Runs the referee until it receives a stop signal.
pub fn run(args: &RefereeArgs) -> Result<ExitCode, Failure> {
    let signals = Signals::catch();
    let mut signals = signals.map_err(|error| Failure::new(Exit::SOFTWARE, error.to_string()))?;
    logger::start(&Log::default());
    let folder = match &args.common.data {
        Some(folder) => folder.clone(),
        None if args.common.config.is_some() => args.common.load()?.storage.dir.join("referee"),
        None => data_dir_by_default().join("referee"),
    };
    let listen = listen(&args.listen)?;
    let failed = |error: peers::OpenError| {
        let fix = "name another port or folder: --listen :4884, --data DIR";
        Failure::new(Exit::UNAVAILABLE, error.to_string()).fix(fix)
    };
    let identity = Identity::open(&folder).map_err(failed)?;
    let referee = Referee::open(listen, &identity, &folder).map_err(failed)?;
    signals.enable_graceful_stop();
    let facts = RefereeInfo {
        listen: referee.listen_addr(),
        key: identity.key().to_string(),
    };
    print_banner(&facts, &folder);
    if args.common.json {
        let _ = print_json(&facts)?;
    }
    smol::block_on(async {
        while signals.next().await != Request::Stop {}
        referee.close().await;
    });
    Ok(ExitCode::SUCCESS)
}

fn print_banner(facts: &RefereeInfo, folder: &Path) {
    let (port, folder) = (facts.listen.port(), folder.display());
    tell(&format!(
        "referee   UDP {}   data {folder}   key {}\non both gateways: site.referee = \
         \"HOST:{port}\", by the name or address of this machine\n",
        facts.listen, facts.key
    ));
}

fn listen(text: &str) -> Result<SocketAddr, Failure> {
    let found = units::parse_address(text).and_then(|(host, port)| {
        let found = base::resolve(&host, port).map_err(|error| error.to_string())?;
        found.into_iter().next().ok_or("no such address".into())
    });
    found.map_err(|what| {
        Failure::usage(format!("--listen {text}: {what}")).fix("e.g. --listen :4883")
    })
}
