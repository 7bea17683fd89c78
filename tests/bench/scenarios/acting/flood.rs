//! The CPU time that rules add to a flood.

use std::io;
use std::time::Duration;

use test_support::wait_until;

use crate::load::{self, Load, Until};
use crate::payload::Kind;
use crate::peers::{self, gateway};
use crate::table::Table;
use crate::{Options, threads};

const MESSAGES: u64 = 1_000_000;

const ALARM: &str = "alarm = 'payload.temperature_c > 2000'";
const SPELLED_OUT: &str = "deadband = { 'payload.temperature_c > 2000' = 0 }\n\
                           publish = \"'alarm/' || topic\"\nretain = true";
const THINNING: &str = "to = 'changes'\ndeadband = { 'payload.temperature_c' = 100 }";
const SETPOINT: &str = "alarm = \"payload.temperature_c > latest('limit/' || topic)\"";

/// `rule-flood`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("rule-flood");
    let whole = format!("[[rule]]\nname = 'all'\nfrom = 'mqtt'\n{THINNING}");
    for (what, clients, config) in [
        (
            "50 alarms, each for one of 500 topics",
            500,
            each_for_a_topic(50, ALARM),
        ),
        (
            "50 alarms, each for one of 50 topics",
            50,
            each_for_a_topic(50, ALARM),
        ),
        (
            "50 deadbands, each for one of 500 topics",
            500,
            each_for_a_topic(50, THINNING),
        ),
        (
            "10 alarms with latest, each for one of 500 topics",
            500,
            each_for_a_topic(10, SETPOINT),
        ),
        (
            "one rule for one of 20 topics",
            20,
            each_for_a_topic(1, SPELLED_OUT),
        ),
        ("one deadband for all 20 topics", 20, whole),
    ] {
        let [without, with] = ["", &config].map(|config| cpu(options, clients, config));
        let (with, without) = (with?, without?);
        let more = format!("{with:.1?} / {without:.1?}");
        table.row(
            format!("{what} / none"),
            with.div_duration_f64(without),
            "x",
            more,
        );
        // An earlier build knows no alarm.
        if let Some(other) = options
            .of_earlier_build()
            .filter(|_| what.starts_with("one"))
        {
            let [without, with] = ["", &config].map(|config| cpu(&other, clients, config));
            table.figure(
                "the same in the other build",
                with?.div_duration_f64(without?),
                "x",
            );
        }
    }
    table.note(format!(
        "the gateway's CPU time for {MESSAGES} messages of 256 B at QoS 1"
    ));
    Ok(table)
}

fn each_for_a_topic(count: usize, keys: &str) -> String {
    let rule = |at| {
        let filter = format!("topic = 'bench/c{at:03}/data'");
        format!("[[rule]]\nname = 'r{at}'\nfrom = 'mqtt'\nwhere = \"{filter}\"\n{keys}\n")
    };
    (0..count).map(rule).collect()
}

/// The CPU time until the flood is stored, and every rule has read it.
fn cpu(options: &Options, clients: usize, config: &str) -> io::Result<Duration> {
    let folder = peers::folder(options, "rules")?;
    let gateway = gateway::starter(options, &folder).config(config).start();
    let before = threads::cpu(&gateway);
    load::run(Load {
        clients,
        warm_up: Duration::ZERO,
        until: Until::Delivered(MESSAGES),
        ..Load::full_speed(gateway.mqtt(), Kind::Json, 0)
    })?;
    wait_until("the rules have read all", Duration::from_secs(600), || {
        std::thread::sleep(Duration::from_millis(300));
        gateway.have_rules_read_all()
    });
    Ok(threads::cpu(&gateway) - before)
}
