//! `$last` and `/last` give what a subscriber at the same gateway has had last.

use test_support::gateways::AGREED;
use test_support::wait_until;

use crate::last_values::{self, LastValues};
use crate::plant::Plant;
use crate::recorder::Recorder;
use crate::sessions::site::{flush, wait_until_ready};

const GATE: &str = "command/gate";
const LAMP: &str = "command/lamp";

#[test]
fn a_gateway_that_is_cut_off_gives_the_values_of_its_spool_and_then_those_of_the_site() {
    let mut plant = Plant::new(2, &last_values::settings());
    wait_until_ready(&mut plant);
    let user = LastValues::new(&plant);
    let (mut first, mut second) = (user.connect(&plant, 1), user.connect(&plant, 2));
    second.publish_acked(GATE, b"OPEN");
    let panel = Recorder::of(user.connect(&plant, 2), ("$last/command/#", 0));
    let [gate, lamp] = [GATE, LAMP].map(|topic| format!("$last/{topic}"));
    first.publish(LAMP, b"relayed", 0, false);
    wait_until("the first values", AGREED, || panel.messages().len() == 2);

    plant.cut_off(2);
    second.publish_acked(GATE, b"CLOSED");
    second.publish_acked(LAMP, b"ON");
    second.publish(LAMP, b"OFF", 0, false);
    wait_until("the lamp is off", AGREED, || {
        panel.payloads(&lamp).len() == 3
    });
    // This takes OFF into the spool, while the journal still has it.
    second.publish_acked("other", b"");
    let topics = [GATE, LAMP].map(str::to_owned);
    let both = |gate: &str, lamp: &str| {
        topics
            .clone()
            .into_iter()
            .zip([gate, lamp].map(str::to_owned))
    };
    let expected = both("CLOSED", "OFF").collect();
    assert_eq!(user.by_http(&plant, 2, &topics), expected);
    assert_eq!(user.by_mqtt(&plant, 2, &topics), expected);
    let opened_in_the_cut = Recorder::of(user.connect(&plant, 2), ("$last/command/#", 0));
    assert_eq!(panel.settled(&gate, 2), ["OPEN", "CLOSED"]);

    first.publish_acked(GATE, b"STOP");
    plant.rejoin(2);
    plant.wait_until_whole();
    flush(&mut plant);
    assert_eq!(panel.settled(&gate, 3), ["OPEN", "CLOSED", "STOP"]);
    assert_eq!(panel.payloads(&lamp), ["relayed", "ON", "OFF"]);
    assert_eq!(opened_in_the_cut.payloads(&gate), ["CLOSED", "STOP"]);
    assert_eq!(opened_in_the_cut.payloads(&lamp), ["OFF"]);
    assert_eq!(
        user.by_http(&plant, 2, &topics),
        both("STOP", "OFF").collect()
    );
}
