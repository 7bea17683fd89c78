//! The time from a press of a button to the rule's output, on a slow card beside other traffic.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use test_support::mqtt::{Client, Hello};

use crate::Options;
use crate::peers::gateway::Setup;
use crate::scenarios::fresh;
use crate::syncs::Syncs;
use crate::table::Table;

const BUTTON: &str = r#"
[[rule]]
name = "button"
from = "mqtt"
where = "topic = 'zigbee2mqtt/button' AND payload.action = 'single'"
publish = "'cmnd/lamp/POWER'"
payload = "'TOGGLE'"
expiry_s = 10
"#;
const PRESSES: usize = 30;
const SYNC: Duration = Duration::from_millis(10);
/// The other sensors send 20 messages a second.
const OTHERS_PERIOD: Duration = Duration::from_millis(50);

pub fn add_figures(table: &mut Table, options: &Options) -> io::Result<()> {
    let earlier = options.of_earlier_build();
    let builds = [("", Some(options)), (", earlier build", earlier.as_ref())];
    for (build, options) in builds {
        let Some(options) = options else { continue };
        for (qos, others_qos) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let delays_ms = sorted_delays_ms(options, qos, others_qos)?;
            for percent in [50, 95] {
                let what = format!("press at QoS {qos}, others at {others_qos}, p{percent}{build}");
                table.figure(what, delays_ms[PRESSES * percent / 100], "ms");
            }
        }
    }
    Ok(())
}

fn sorted_delays_ms(options: &Options, qos: u8, others_qos: u8) -> io::Result<Vec<f64>> {
    let setup = Setup {
        config: BUTTON,
        syncs: Syncs::Slowed(SYNC),
        ..Setup::default()
    };
    let (gateway, _folder) = fresh(options, "acting", &setup)?;
    let mut button = Client::connect(gateway.address, &Hello::v3("button"));
    let mut lamp = Client::connect(gateway.address, &Hello::v3("lamp"));
    lamp.subscribe(&[("cmnd/lamp/POWER", 1)]);
    let is_over = AtomicBool::new(false);
    let mut random = fastrand::Rng::with_seed(1);
    let mut delays_ms = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| send_others(gateway.address, others_qos, &is_over));
        for _ in 0..PRESSES {
            sleep(Duration::from_millis(random.u64(200..700)));
            let began = Instant::now();
            button.publish("zigbee2mqtt/button", br#"{"action":"single"}"#, qos, false);
            lamp.receive();
            delays_ms.push(began.elapsed().as_secs_f64() * 1e3);
        }
        is_over.store(true, Ordering::Relaxed);
    });
    delays_ms.sort_by(f64::total_cmp);
    Ok(delays_ms)
}

fn send_others(address: SocketAddr, qos: u8, is_over: &AtomicBool) {
    let mut sensor = Client::connect(address, &Hello::v3("sensor"));
    while !is_over.load(Ordering::Relaxed) {
        sensor.publish("zigbee2mqtt/meter", br#"{"power":12.5}"#, qos, false);
        sleep(OTHERS_PERIOD);
    }
}
