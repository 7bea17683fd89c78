//! The bytes that a gateway writes for 100 readings a second, with rules that have little to do.

use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use test_support::mqtt::{Client, Hello};

use super::{WATCHDOG, setup};
use crate::Options;
use crate::scenarios::fresh;
use crate::table::Table;

const FAN: &str = include_str!("../../../../configs/fan.toml");
const SENSORS: u32 = 100;
const PERIOD: Duration = Duration::from_millis(10);

pub fn add_figures(table: &mut Table, options: &Options) -> io::Result<()> {
    let idle_rule = |number| {
        format!(
            "[[rule]]\nname = 'r{number}'\nfrom = 'mqtt'\npublish = \"'out'\"\n\
             where = \"topic = 'button/{number}'\"\nexpiry_s = 10\n"
        )
    };
    let cases = [
        ("a fan and a watchdog, QoS 0", format!("{FAN}{WATCHDOG}"), 0),
        ("64 idle rules, QoS 1", (0..64).map(idle_rule).collect(), 1),
        ("no rule, QoS 0", String::new(), 0),
    ];
    for (what, config, qos) in cases {
        let (bytes, cpu) = written_per_s(options, &config, qos)?;
        table.figure(format!("writes with {what}"), bytes / 1e3, "kB/s");
        table.figure(format!("CPU with {what}"), cpu * 100.0, "%");
        if let Some(earlier) = options.of_earlier_build() {
            let (earlier_bytes, earlier_cpu) = written_per_s(&earlier, &config, qos)?;
            let beside = "beside the earlier build";
            table.figure(
                format!("writes with {what}, {beside}"),
                bytes / earlier_bytes,
                "x",
            );
            table.figure(format!("CPU with {what}, {beside}"), cpu / earlier_cpu, "x");
        }
    }
    Ok(())
}

/// The bytes written and the CPU seconds for each second, from the first reading on.
fn written_per_s(options: &Options, config: &str, qos: u8) -> io::Result<(f64, f64)> {
    let (gateway, _folder) = fresh(options, "acting", &setup(config))?;
    let mut sensors = Client::connect(gateway.address, &Hello::v3("sensors"));
    // The rules store their first step, which does not belong to the readings.
    sleep(Duration::from_secs(2));
    let written = || gateway.server.figure("io", "write_bytes:").unwrap();
    let written_before = written();
    let cpu_before = gateway.server.cpu();
    let mut random = fastrand::Rng::with_seed(1);
    let began = Instant::now();
    for number in 0..options.seconds as u32 * SENSORS {
        sleep((PERIOD * number).saturating_sub(began.elapsed()));
        let topic = format!("plant/{}/temp", number % SENSORS);
        let payload = format!(r#"{{"t":{:.1}}}"#, 60.0 + 10.0 * random.f64());
        sensors.publish(&topic, payload.as_bytes(), qos, false);
        if qos > 0 {
            sensors.puback();
        }
    }
    let seconds = began.elapsed().as_secs_f64();
    let cpu = (gateway.server.cpu() - cpu_before).as_secs_f64();
    Ok(((written() - written_before) as f64 / seconds, cpu / seconds))
}
