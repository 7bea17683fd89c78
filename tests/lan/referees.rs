//! A pair whose referee dies: the status says so within a minute, and its advice works.

use std::time::{Duration, Instant};

use test_support::gateway::Gateway;
use test_support::gateways::{
    AGREED, Network, all_may_fail, follow_advice, has, publish, raises, sees_lead, site_status,
};
use test_support::{proved, scratch, wait_until};

/// Starts a pair with these settings, and drops its referee.
fn outlive<R>(network: &Network, settings: &str, referee: R) -> Duration {
    let (first, second) = network.pair(settings);
    let both = [&first, &second];
    both.iter().for_each(|gateway| all_may_fail(gateway, 2));
    drop(referee);
    let died = Instant::now();
    wait_until("none may fail", Duration::from_secs(60), || {
        let knows = |one: &&Gateway| one.ask(&["site", "status"]).contains("may fail = none");
        std::thread::sleep(Duration::from_millis(200));
        both.iter().all(knows)
    });
    let noticed = died.elapsed();
    raises(&second, "site.referee");

    first.kill9();
    publish(&second, "spooled");
    follow_advice(&second, &raises_away(&second));
    sees_lead(&second, "gw2");
    has(&second, &["spooled"]);
    assert_eq!(site_status(&second)["members"].as_array().unwrap().len(), 1);
    noticed
}

/// This alarm takes a minute.
fn raises_away(gateway: &Gateway) -> serde_json::Value {
    std::thread::sleep(AGREED / 2);
    raises(gateway, "site.away")
}

#[test]
fn long_a_pair_notices_that_its_referee_has_died() {
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = \"{}\"\n", referee.address);
    let took = outlive(&network, &settings, referee).as_secs();
    proved!("a dead referee shows after {took} s");
}

#[test]
fn long_a_pair_notices_that_central_as_its_referee_has_died() {
    let (network, folder) = (Network::new(), scratch());
    let central = Gateway::start(folder.path());
    let settings = format!("[central]\nbootstrap = [\"{}\"]\n", central.kafka_address());
    let took = outlive(&network, &settings, central).as_secs();
    proved!("a dead central shows after {took} s");
}
