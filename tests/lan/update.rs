//! An old pair of a release, with a backlog for a central that is away, is updated under load.
//!
//! `EDGE_BROKER_OTHER_PROGRAM` names the released program. Without it, the tests build the commit
//! of the last release once, and keep its program in the build folder.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use test_support::clock::{DAY, HOUR};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{AGREED, Network, Referee, all_may_fail, leads};
use test_support::load::{Insist, Load, Plan, value};
use test_support::mqtt::Hello;
use test_support::{eventually, proved, reserved_address, wait_until};

use crate::releases::RELEASED;

/// The backlog fills several slices of the default size.
const PICTURES: u32 = 600;
const PICTURE_BYTES: usize = 100_000;
/// Messages that are acknowledged between two steps.
const BETWEEN: u64 = 500;

const CAMERAS: &str = "[[route]]\nfilter = \"pictures\"\ntopic = \"pictures\"\n";

/// The place of a pair, whose settings of storage and retention are the defaults.
struct Site {
    network: Network,
    referee: Referee,
    central: SocketAddr,
}

impl Site {
    /// The leader and the follower of a release, eight days old and with a backlog of a day.
    fn of(release: &Path) -> (Site, [Gateway; 2]) {
        let network = Network::new();
        let site = Site {
            referee: network.referee_of(Command::new(release)),
            network,
            central: reserved_address(),
        };
        let pair = site
            .network
            .site(|number| site.start(number, Some(release)));
        let mut camera = pair[0].connect(&Hello::v3("camera"));
        for number in 0..PICTURES {
            camera.publish_acked("pictures", picture(number).as_bytes());
        }
        camera.disconnect();
        site.network.machines.run_for(DAY, &pair);
        pair.iter().for_each(|gateway| all_may_fail(gateway, 2));
        assert!(leads(&pair[0]) && site.network.slices(1).len() > 3);
        (site, pair)
    }

    /// Starts a gateway with a release, or else with the program of this checkout.
    fn start(&self, number: u8, release: Option<&Path>) -> Gateway {
        let settings = format!("referee = \"{}\"\n{CAMERAS}", self.referee.address);
        let mut setup = self.network.setup(number, &settings);
        setup.program = release.map(Path::to_owned);
        setup.central(&self.central.to_string()).start()
    }

    /// Restarts a gateway with the new program, and waits as the manual says.
    fn update(&self, number: u8, old: Gateway, load: &Load) -> Gateway {
        load.wait_for(BETWEEN, AGREED);
        assert!(old.stop().0.success());
        let new = self.start(number, None);
        all_may_fail(&new, 2);
        load.wait_for(BETWEEN, AGREED);
        new
    }

    /// Lets an hour pass, in which retention removes all that it takes for too old.
    fn let_retention_act<'a>(&self, gateways: impl IntoIterator<Item = &'a Gateway>) {
        self.network.machines.run_for(HOUR, gateways);
        std::thread::sleep(Duration::from_secs(3));
    }

    /// Starts central on a machine that has the date of the site.
    fn start_central(&self) -> Gateway {
        let setup = Setup::fresh().clock(self.network.machines.clocks(3));
        setup.args(&["--kafka", &self.central.to_string()]).start()
    }
}

fn picture(number: u32) -> String {
    value(0, number, PICTURE_BYTES)
}

fn update_by_the_manual(release: &Path) {
    let (site, [leader, follower]) = Site::of(release);
    let plan = Plan {
        rate: 500,
        ..Plan::default()
    };
    let load = Load::start_at(vec![leader.mqtt(), follower.mqtt()], plan.clone());
    let second = site.update(2, follower, &load);
    let first = site.update(1, leader, &load);
    let devices = load.wind_down(AGREED);
    let pair = [first, second];
    site.let_retention_act(&pair);

    let central = site.start_central();
    let leader = eventually("a leader", AGREED, || pair.iter().find(|it| leads(it)));
    wait_until("central has everything", 3 * AGREED, || {
        leader.status()["forward"]["waiting"] == 0
    });
    let pictures = central.values("pictures");
    let is_whole = pictures.iter().cloned().eq((0..PICTURES).map(picture));
    assert!(is_whole, "central has {} pictures", pictures.len());
    let arrived = central.log("mqtt");
    assert!(arrived == leader.log("mqtt"), "central has another log");
    let mut verdict = devices.check(&arrived, plan.payload_bytes);
    // Devices went from one gateway to the other: order is promised for those that stay.
    verdict.disordered.clear();
    verdict.insist("at central");
    assert_eq!(leader.status()["ledger"]["entries"], serde_json::json!([]));
    let distinct = BTreeSet::from_iter(arrived.iter().map(|it| &it.value)).len();
    proved!(
        "an old pair of {} is updated: its backlog of {PICTURES} and {} messages of the load are \
         at central, 0 lost, {} sent again by devices",
        release.display(),
        devices.acked.len(),
        arrived.len() - distinct
    );
}

#[test]
fn long_an_old_pair_that_is_updated_by_the_manual_loses_nothing() {
    update_by_the_manual(&RELEASED);
}
