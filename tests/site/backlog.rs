//! The fresh backlog of an old site outlives each kind of takeover, and then reaches central.

use test_support::clock::HOUR;
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{
    AGREED, Network, PICTURES, SMALL, all_may_fail, count, has_all_pictures, leads,
};
use test_support::{reserved_address, wait_until};

/// The default keeps what central lacks at any age, which would hide a wrong one.
const RETENTION: &str = "retention.ms=600000000";

/// Fills several slices of a pair, and lets `take_over` make the second gateway its leader.
fn outlives(has_referee: bool, take_over: impl FnOnce(Gateway, &Gateway)) {
    let (network, central) = (Network::new(), reserved_address());
    let referee = network.referee();
    let referee = if has_referee {
        &referee.address
    } else {
        "none"
    };
    let settings = format!(
        "referee = \"{referee}\"\n{SMALL}[central]\nbootstrap = [\"{central}\"]\n\
         retry_ms_max = 500\ndrain_jitter_s = 0\n"
    );
    let [first, second] = network.filled(&settings);
    first.ask(&["topic", "set", "mqtt", RETENTION]);
    assert!(network.slices(2).len() > 3);
    if has_referee {
        all_may_fail(&second, 2);
    }
    take_over(first, &second);
    wait_until("the second gateway leads", AGREED, || leads(&second));
    // Retention looks at the log twice a second.
    network.machines.run_for(HOUR, [&second]);
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert_eq!(count(&second), PICTURES);

    let central = Setup::fresh().args(&["--kafka", &central.to_string()]);
    has_all_pictures(&central.clock(network.machines.clocks(3)).start());
    assert_eq!(second.status()["ledger"]["entries"], serde_json::json!([]));
}

#[test]
fn a_backlog_outlives_the_death_of_the_leader() {
    outlives(true, |leader, _| leader.kill9());
}

#[test]
fn a_backlog_outlives_a_handover() {
    outlives(true, |leader, _| assert!(leader.stop().0.success()));
}

#[test]
fn a_backlog_outlives_a_promotion() {
    outlives(false, |leader, follower| {
        leader.kill9();
        wait_until("it is heard no more", AGREED, || {
            let promoted = follower.run(&["site", "promote", "--the-other-is-off"]);
            promoted.status.success()
        });
    });
}
