//! Notes that have a method of their own.

use super::*;
use crate::model::LinkUse;

#[test]
fn bytes_on_the_link_and_shed_records_reach_the_state() {
    let mut driver = Driver::new(config());
    let used = LinkUse {
        month: 1,
        at_ms: driver.now.wall_ms,
        sent_bytes: 30,
        received_bytes: 12,
    };
    driver.core.handle_note(driver.now, Control::Link { used });
    let shed = Control::Shed {
        cause: LossCause::QosZeroOverload,
        topic: None,
        count: 7,
    };
    driver.core.handle_note(driver.now, shed);
    driver.pass(1000);
    driver.settle();
    driver.pass(0);
    let state = driver.core.state();
    assert_eq!(state.link.bytes(), 42);
    let counts = state.ledger.entries().iter().map(|it| (it.cause, it.count));
    assert_eq!(
        counts.collect::<Vec<_>>(),
        [(LossCause::QosZeroOverload, 7)]
    );
}
