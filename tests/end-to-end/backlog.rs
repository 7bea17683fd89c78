//! A backlog that grows old on a link that works.

use std::thread::sleep;
use std::time::Duration;

use test_support::bridged::publisher;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::SOON;
use test_support::{assert_contains, eventually, wait_until};

#[test]
fn a_backlog_that_grows_old_is_an_alarm_until_it_is_sent() {
    let upstream = Gateway::fresh();
    let uplink = format!(
        "[[uplink]]\nname = 'cloud'\nmqtt = 'mqtt://{}'\n\
         messages_per_s_max = 10\nbacklog_age_s_max = 2\n",
        upstream.mqtt()
    );
    let gateway = Setup::fresh().config(&uplink).start();
    let mut device = publisher(gateway.mqtt());
    let alarm = eventually("the alarm", 2 * SOON, || {
        for _ in 0..20 {
            device.publish_acked("plant/press1/temp", b"71");
        }
        sleep(Duration::from_millis(500));
        gateway.alarm("uplink.backlog")
    });
    assert_contains(
        alarm["message"].as_str().unwrap(),
        "the backlog for cloud has",
    );
    assert_contains(
        alarm["fix"].as_str().unwrap(),
        "uplink.cloud.backlog_age_s_max",
    );
    wait_until("the end of the alarm", 3 * SOON, || {
        gateway.alarm("uplink.backlog").is_none()
    });
}
