//! A gateway whose syncs do not return says so, and recovers when they do.

use std::time::Duration;

use test_support::clock::HOUR;
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, all_may_fail, has, publish, raises};
use test_support::mqtt::{Hello, Packet};
use test_support::shim::{Shim, SyncFaults};
use test_support::{assert_contains, reserved_address, wait_until};

/// A network in which the test can make the disk of one gateway hang.
struct Plant {
    network: Network,
    faulty: u8,
    faults: SyncFaults,
}

impl Plant {
    fn new(faulty: u8) -> Plant {
        let network = Network::new();
        std::fs::create_dir(network.data(faulty)).unwrap();
        Plant {
            faults: SyncFaults::new(&network.data(faulty).with_extension("faults")),
            network,
            faulty,
        }
    }

    fn start(&self, number: u8, settings: &str) -> Gateway {
        let shim = Shim::watching(&self.network.data(self.faulty)).steered_by(&self.faults);
        // A join restarts the gateway, which must then keep its port.
        let http = reserved_address().to_string();
        let setup = self.network.setup(number, settings).shim(&shim);
        setup.args(&["--admin", &http]).start()
    }

    /// Makes the disk hang under a publish, and lets it answer again after `meanwhile`.
    fn hang(&self, gateway: &Gateway, meanwhile: impl FnOnce()) {
        let mut hello = Hello::v3("press");
        hello.keep_alive_s = 0;
        let mut device = gateway.connect(&hello);
        device.publish_acked("plant/press", b"before");
        self.faults.stall_for(HOUR);
        let id = device.publish("plant/press", b"waiting", 1, false);
        raises(gateway, "storage.stuck");
        let (code, text) = gateway.get("/ready");
        assert_eq!(code, 503);
        assert_contains(&text, "the disk does not answer");
        assert_eq!(gateway.status()["verdict"]["degree"], "not-storing");
        meanwhile();

        self.faults.stall_for(Duration::ZERO);
        assert_eq!(device.reason_of(id, AGREED).unwrap(), 0);
        wait_until("the gateway is ready again", AGREED, || {
            gateway.get("/ready").0 == 200 && gateway.alarm("storage.stuck").is_none()
        });
    }
}

#[test]
fn a_single_gateway_is_not_ready_while_its_disk_hangs() {
    let plant = Plant::new(1);
    let gateway = plant.start(1, "");
    plant.hang(&gateway, || ());
    has(&gateway, &["before", "waiting"]);
}

#[test]
fn only_the_partner_is_ready_while_the_disk_of_the_leader_hangs() {
    let plant = Plant::new(1);
    let referee = plant.network.referee();
    let settings = format!("referee = '{}'\n", referee.address);
    let [first, second] = plant.network.site(|number| plant.start(number, &settings));
    all_may_fail(&second, 2);
    plant.hang(&first, || {
        assert_eq!(second.get("/ready").0, 200);
        publish(&second, "moved");
    });
    has(&first, &["before", "waiting", "moved"]);
}

#[test]
fn a_reading_that_waited_for_a_hanging_disk_does_not_undo_a_newer_one() {
    const RULE: &str = "[[rule]]\nname = 'last'\nfrom = 'mqtt'\nwhere = \"topic = 'oven'\"\n\
                        publish = \"'last'\"\nretain = true\nexpiry_s = 0\n";
    let plant = Plant::new(1);
    let referee = plant.network.referee();
    let settings = format!("referee = '{}'\n{RULE}", referee.address);
    let [first, second] = plant.network.site(|number| plant.start(number, &settings));
    all_may_fail(&second, 2);
    let mut panel = second.subscriber(&Hello::v3("panel"), "last", 1);
    let mut left = first.connect(&Hello::v3("left"));
    let mut moved = second.connect(&Hello::v3("moved"));
    let mut id = 0;
    plant.hang(&first, || {
        id = left.publish("oven", b"70", 1, false);
        // A proposal counts as late only after some seconds.
        std::thread::sleep(Duration::from_secs(4));
        moved.publish_acked("oven", b"85");
        panel.expect_message("last", b"85", false);
    });
    assert_eq!(left.reason_of(id, AGREED).unwrap(), 0);
    all_may_fail(&first, 2);
    left.publish_acked("oven", b"86");
    panel.expect_message("last", b"86", false);
}

#[test]
fn a_worker_at_the_partner_gets_the_jobs_while_the_disk_of_its_groups_gateway_hangs() {
    const QUEUE: &str = "$share/workers/jobs";
    let plant = Plant::new(1);
    let referee = plant.network.referee();
    let settings = format!("referee = '{}'\n", referee.address);
    let [first, second] = plant.network.site(|number| plant.start(number, &settings));
    all_may_fail(&second, 2);
    // A connection to a virtual address that has moved also stays open.
    let mut hello = Hello::v3("left");
    hello.keep_alive_s = 0;
    let mut left = first.subscriber(&hello, QUEUE, 1);
    first.command("publish --mqtt jobs early");
    left.expect_message("jobs", b"early", false);
    plant.hang(&first, || {
        let mut moved = second.subscriber(&Hello::v3("moved"), QUEUE, 1);
        second.command("publish --mqtt jobs late");
        let is_late = |packet: &Packet| match packet {
            Packet::Publish { payload, .. } => payload == b"late",
            _ => false,
        };
        moved.try_wait(AGREED, is_late).expect("the job");
    });
}

#[test]
fn a_gateway_without_a_leader_is_not_ready_while_its_spool_hangs() {
    let plant = Plant::new(2);
    let [first, second] = plant.network.site(|number| plant.start(number, ""));
    first.kill9();
    publish(&second, "spooled");
    raises(&second, "site.spooling");
    plant.hang(&second, || ());
}
