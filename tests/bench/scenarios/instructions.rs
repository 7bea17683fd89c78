//! The instructions for a lone message, which callgrind counts outside of the kernel.
//!
//! The count varies far less than a time does. It includes the work of each second, so it is a few
//! percent higher on a busy machine.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use test_support::{scratch_root, tools};

use crate::Options;
use crate::load::{self, Load, Until};
use crate::peers::{self, gateway, mosquitto};
use crate::table::Table;

/// So many messages create the topic and the journal.
const WARM_UP_MESSAGES: u64 = 500;

/// These fill the journal twelve times.
const MESSAGES: u64 = 12 * 512;

/// Debian 12's valgrind lets `PR_GET_AUXV` show its own addresses, so strace makes that call fail.
const CALLGRIND: &str = "strace -D -f -o /dev/null --seccomp-bpf -e trace=prctl \
    -e inject=prctl:error=EINVAL valgrind -q --tool=callgrind --fair-sched=yes";

/// `instructions`.
pub fn run(options: &Options) -> io::Result<Table> {
    peers::debian("valgrind", "valgrind")?;
    peers::debian("strace", "strace")?;
    let mut table = Table::new("instructions");
    let ours = of_gateway(options, "gateway")?;
    table.figure("edge-broker", ours, "a message");
    if let Some(earlier) = options.of_earlier_build() {
        let before = of_gateway(&earlier, "earlier")?;
        table.figure("earlier build", before, "a message");
        table.figure("edge-broker / earlier build", ours / before, "x");
    }
    if !options.alone {
        // Another user could not write the profile.
        let peer = mosquitto::start_under(options, "user root\n", &wrapper("mosquitto"))?;
        let theirs = count("mosquitto", peer.address, peer.server.pid())?;
        table.figure("Mosquitto", theirs, "a message");
        table.note(mosquitto::version());
    }
    let profile = profile("gateway");
    table.note(format!(
        "by function: callgrind_annotate {}",
        profile.display()
    ));
    Ok(table)
}

fn of_gateway(options: &Options, name: &str) -> io::Result<f64> {
    let folder = peers::folder(options, "instructions")?;
    let gateway = gateway::starter(options, &folder)
        .under(&wrapper(name))
        .start();
    count(name, gateway.mqtt(), gateway.pid())
}

/// The file of the first dump. callgrind adds the number to the name that it is given.
fn profile(name: &str) -> PathBuf {
    scratch_root().join(format!("callgrind-{name}.1"))
}

fn wrapper(name: &str) -> Vec<String> {
    let file = profile(name).with_extension("");
    let words = CALLGRIND.split(' ').map(str::to_owned);
    words
        .chain([format!("--callgrind-out-file={}", file.display())])
        .collect()
}

fn count(name: &str, address: SocketAddr, pid: u32) -> io::Result<f64> {
    std::fs::write(profile(name), "")?;
    for (messages, command) in [(WARM_UP_MESSAGES, "--zero"), (MESSAGES, "--dump")] {
        load::run(Load {
            warm_up: Duration::ZERO,
            until: Until::Delivered(messages),
            ..Load::waiting(address, 1, None, 0)
        })?;
        tools::output_of("callgrind_control", &[command, &pid.to_string()]);
    }
    let text = std::fs::read_to_string(profile(name))?;
    let total = text
        .lines()
        .find_map(|line| line.strip_prefix("totals: ")?.parse::<f64>().ok());
    let total = total.ok_or_else(|| io::Error::other("callgrind wrote no total"))?;
    Ok(total / MESSAGES as f64)
}
