//! What an idle uplink sends, and how the gateway counts it.

use std::time::Duration;

use serde_json::Value;
use test_support::gateway::{Gateway, Setup};
use test_support::http_server::{Response, serve};
use test_support::wait_until;

const TIME: Duration = Duration::from_secs(60);

/// Nothing but keepalive probes can raise the counts, and those consist only of headers.
#[test]
fn each_kind_of_uplink_sends_keepalive_probes_as_set_and_counts_them() {
    let (central, web) = (Gateway::fresh(), serve(|_| Response::of(200)));
    let config = format!(
        "[central]\nbootstrap = ['{}']\nstatus_topic = ''\ntcp_keep_alive_s = 10\n\
         [[uplink]]\nname = 'hub'\nmqtt = 'mqtt://{}'\nkeep_alive_s = 600\n\
         tcp_keep_alive_s = 10\n\
         [[uplink]]\nname = 'web'\nhttp = 'http://{web}/in'\ntcp_keep_alive_s = 10\n",
        central.kafka_address(),
        central.mqtt()
    );
    let gateway = Setup::fresh().config(&config).start();
    gateway.ask(&["publish", "plant/pump", "1"]);
    let numbers = |pointer: &str| {
        let status = gateway.status();
        [0, 1, 2].map(|at| {
            status["uplinks"][at]
                .pointer(pointer)
                .and_then(Value::as_u64)
        })
    };
    wait_until("the message", TIME, || {
        numbers("/forward/forwarded") == [Some(1); 3]
    });
    // The first rise may be a late acknowledgement of TCP.
    for _ in 0..2 {
        let before = numbers("/link/month_bytes");
        wait_until("a probe on each", TIME, || {
            let mut pairs = numbers("/link/month_bytes").into_iter().zip(before);
            pairs.all(|(now, before)| now > before)
        });
    }
}
