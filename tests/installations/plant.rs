//! The guide in `examples/plant`: a gateway that is in use grows into a pair behind keepalived.
//! Then cards hang, a cable is out, a gateway returns far behind, and one dies and is replaced,
//! while all clients are at work.
//!
//! The seed draws the order of the faults, and the role of the gateway that each one hits.

mod company;
mod controls;
mod floor;
mod gateways;
mod promise;
mod results;
mod tank;

use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use test_support::clock::HOUR;
use test_support::lan::{CLIENTS, Lan};
use test_support::{assert_contains, proved};

use crate::guide::{Guide, assert_has_recipe, recipe};
use crate::machine::Machine;
use crate::owner::{doctor_is_content, drawn, is_clean, is_warned, ledger_is_empty, sees};
use company::Company;
use controls::Controls;
use floor::Floor;
use gateways::{Host, add_ssh};

#[derive(Debug, Clone, Copy)]
enum Fault {
    HangingCard,
    Death,
    /// The cable is out for so long.
    Cable(Duration),
    /// The gateway is off for a while, and its switch port forwards so long after its start.
    Reboot(Duration),
}

/// The gateway that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    LeaderWithAddress,
    LeaderOnly,
    FollowerWithAddress,
}

struct Plant {
    floor: Floor,
    controls: Controls,
    /// The gateways that are in use. A fault hits the last one.
    hosts: Vec<Host>,
    /// The machines that are still in their boxes, the next one last.
    spares: Vec<Host>,
    company: Company,
    guide: Arc<Guide>,
    begun: Instant,
}

/// The path of a script in the folder `plant`.
fn script(name: &str) -> String {
    let package = env!("CARGO_MANIFEST_DIR");
    format!("{package}/../tests/installations/plant/{name}")
}

/// The words of a text that are so long and have only letters and digits, as passwords and keys do.
fn secrets(text: &str, length: usize) -> Vec<&str> {
    let is_secret = |it: &&str| it.len() == length && it.chars().all(char::is_alphanumeric);
    text.split_whitespace().filter(is_secret).collect()
}

impl Plant {
    /// Follows the steps 1 and 2.
    fn with_one_gateway(lan: &Arc<Lan>) -> Plant {
        let begun = Instant::now();
        let guide = Arc::new(Guide::read("plant"));
        guide.replace("192.168.10.", "10.77.0.");
        let company = Company::start(&guide);
        let mut spares = Vec::from([3, 2, 1].map(|place| Host::new(&guide, lan, place)));
        let server = Machine::new(&guide, &lan.at(CLIENTS));
        for machine in spares.iter().map(|it| &it.machine).chain([&server]) {
            add_ssh(machine, &spares);
        }

        let mut first = spares.pop().unwrap();
        company.hand_over_files(&first.machine.path("/home"));
        let printed = first.machine.follow("--central kafka.example.com");
        guide.replace("SENSOR_PASSWORD", secrets(&printed, 26)[0]);
        first.set_up_keepalived();
        let printed = first.machine.follow("user add worker");
        let mut passwords = secrets(&printed, 26);
        passwords.dedup();
        guide.replace("WORKER_PASSWORD", passwords[0]);
        guide.replace("CONNECT_PASSWORD", passwords[1]);
        first.wait_for_address();
        // A gateway looks for a renewed certificate every five seconds.
        sleep(Duration::from_secs(6));

        let keys = secrets(&printed, 32).try_into().unwrap();
        let authority = server.path("/home/ca.crt");
        let mut floor = Floor::start(&guide, server, keys);
        let controls = Controls::start(lan, guide.filled("SENSOR_PASSWORD"), authority);
        floor.wait_for_progress();
        floor.set_valve();
        // Connect then finds old commands for the fan, which become its dead letters.
        floor.turn_oven();
        floor.turn_oven();
        floor.start_connect();
        let mut plant = Plant {
            floor,
            controls,
            hosts: vec![first],
            spares,
            company,
            guide,
            begun,
        };
        plant.works("with one gateway");
        plant
    }

    fn note(&self, words: &str) {
        println!("{:4} s: {words}", self.begun.elapsed().as_secs());
    }

    /// Waits until an alarm and commands have arrived, and each client has got something done.
    fn works(&mut self, when: &str) {
        self.floor.turn_oven();
        self.floor.set_valve();
        self.floor.wait_for_progress();
        sees("the valve's commands", || {
            let commands = self.floor.tanks[0].diary().commands;
            let has_all = commands == self.floor.valve;
            has_all.then_some(()).ok_or(format!("{commands:?}"))
        });
        self.note(&format!("the plant works {when}"));
    }

    /// Waits until a fault is over, and judges the commands and the states that clients have got.
    fn recovers(&mut self, when: &str) {
        self.hosts.iter().for_each(Host::wait_for_partner);
        self.hosts.iter().for_each(Host::wait_for_spools);
        let is_hot = self.floor.oven.last() == Some(&true);
        let places = Vec::from_iter(self.hosts.iter().map(|it| it.place));
        self.controls.judge(when, is_hot, &places);
        self.works(when);
    }

    /// Follows step 3 on a new machine, with this command for the join.
    fn add_gateway(&mut self, join: &str) {
        let first = &mut self.hosts[0];
        let mut new = self.spares.pop().unwrap();
        let ssh = format!("ssh {} ", Lan::address(first.place));
        self.guide.replace("ssh 192.168.10.1 ", &ssh);
        new.machine.follow("--backup=numbered");
        let invitation = first.machine.follow("site invite");
        let token = invitation.split("site join ").nth(1).expect(&invitation);
        let token = token.split_whitespace().next().unwrap();
        self.guide.replace("TOKEN", token);
        new.machine.follow(join);
        new.set_up_keepalived();
        first.wait_for_partner();
        new.wait_for_partner();
        assert_contains(&new.machine.follow("site status"), "may fail = gw");
        self.hosts.push(new);
        self.recovers("after the join");
    }

    /// Gives the last gateway a role, by the order of the two and by moving the address.
    fn cast(&mut self, role: Role) {
        let is_to_lead = role != Role::FollowerWithAddress;
        let is_to_have_address = role != Role::LeaderOnly;
        // The lead can move by itself while the clients follow the address.
        for _ in 0..5 {
            self.hosts.iter().for_each(Host::wait_for_partner);
            if self.hosts[1].leads() != is_to_lead {
                self.hosts.swap(0, 1);
            }
            let [other, victim] = &mut self.hosts[..] else {
                panic!("a pair");
            };
            match (victim.has_address(), is_to_have_address) {
                (true, false) => victim.give_address_to(other),
                (false, true) => other.give_address_to(victim),
                _ => return,
            }
            self.works("after the address has moved");
        }
        panic!("the lead keeps moving");
    }

    /// Lets a fault hit the gateway in a role, while a command waits for a tank and the ERP has not
    /// answered a request.
    fn hit(&mut self, role: Role, fault: impl FnOnce(&mut Host)) {
        self.cast(role);
        self.hosts[0].machine.run("edge-broker uplink flush lake");
        self.company.erp.signal(Signal::STOP);
        sleep(Duration::from_secs(2));
        self.floor.set_valve();
        let victim = &mut self.hosts[1];
        let name = victim.name.clone();
        let leads = victim.leads();
        fault(victim);
        self.controls.note_fault();
        self.company.erp.signal(Signal::CONT);
        self.controls.visit(CLIENTS);
        self.note(&format!("the fault hits {name}, {role:?}, leads: {leads}"));
    }

    fn hang_a_card(&mut self, role: Role) {
        self.hit(role, |host| host.hang_for(HOUR));
        self.floor.turn_oven();
        is_warned(&self.hosts[1].machine, "storage.stuck");
        is_warned(&self.hosts[0].machine, "site.single_copy");
        self.hosts[0].wait_for_address();
        self.works("while the card hangs");
        self.hosts[1].hang_for(Duration::ZERO);
        self.recovers("after the card has answered");
    }

    fn pull_a_cable(&mut self, role: Role, time: Duration) {
        self.hit(role, |host| host.set_plugged(false));
        let back_at = Instant::now() + time;
        self.works("while the cable is out");
        sleep(back_at.saturating_duration_since(Instant::now()));
        self.hosts[1].set_plugged(true);
        self.controls.visit(self.hosts[1].place);
        self.recovers("after the cable is back");
    }

    /// The gateway misses commands, a change of the oven's alarm and 40 MB. Clients on its own
    /// machine then come to it before it reaches its partner.
    fn reboot_a_gateway(&mut self, role: Role, port_delay: Duration) {
        // If a command waited for the tablet in the old log, the newest one would come again.
        self.cast(role);
        self.controls.pause();
        self.hit(role, Host::cut_power);
        self.controls.resume();
        self.works("while a gateway is off");
        self.controls.send_pictures();
        self.controls.put_tablet_away_after(20);
        let host = &mut self.hosts[1];
        host.boot_behind_blocked_port();
        self.controls.visit(host.place);
        self.controls.use_tablet_at(host.place);
        sleep(port_delay);
        host.unblock_port();
        self.controls.visit(host.place);
        self.recovers("after the gateway has returned");
        self.controls.put_tablet_away_after(1);
        self.controls.use_tablet_at(CLIENTS);
    }

    fn lose_a_gateway(&mut self, role: Role, restarts_before_reload: bool) {
        self.hit(role, Host::cut_power);
        let dead = self.hosts.pop().unwrap();
        self.floor.turn_oven();
        is_warned(&self.hosts[0].machine, "site.single_copy");
        self.works("without the dead gateway");

        assert!(self.company.at_central("unreadable").is_empty());
        let survivor = &mut self.hosts[0].machine;
        survivor.follow("include = ");
        if restarts_before_reload {
            survivor.run("systemctl restart edge-broker");
            is_warned(survivor, "config.unapplied");
        }
        survivor.follow("edge-broker reload");
        sees("the edit applies", || {
            let is_forwarded = !self.company.at_central("unreadable").is_empty();
            let complaint = "central has no dead letter".to_owned();
            is_forwarded.then_some(()).ok_or(complaint)
        });
        self.works("after the edit");

        let flag = format!("--replaces {}", dead.name);
        self.guide.replace("--replaces gw1", &flag);
        self.add_gateway("--replaces");
        self.hosts[1].name = dead.name;
    }

    /// Follows the end of the guide, and returns the numbers of messages and of dead letters.
    fn check(&mut self) -> (usize, usize) {
        self.floor.stop_publishing();
        results::assert_work_is_done(&self.floor, &self.company);
        let first = &mut self.hosts[0].machine;
        let messages = results::assert_all_is_forwarded(&self.floor, &self.company, first);
        first.run("edge-broker uplink flush hook");
        is_warned(first, "letters.unseen");
        let printed = first.follow("_dead_letter");
        let letters = results::assert_letters_are_repeats(&printed, &self.company);

        // A warning about the machine that runs the tests gives 1, so doctor is judged apart.
        let doctor = "sudo edge-broker doctor";
        self.guide
            .replace(doctor, &format!("{doctor} || [ $? = 1 ]"));
        for host in &mut self.hosts {
            is_clean(&host.machine, "status");
            doctor_is_content(&host.machine);
            let fleet = is_clean(&host.machine, "fleet");
            let listed = fleet.lines().filter(|it| it.starts_with("plant-north"));
            assert_eq!(listed.count(), 2, "{fleet}");
            for name in ["gw1", "gw2"] {
                assert_contains(&fleet, &format!("plant-north/{name} "));
            }
            // Commands have waited for subscribers without a session whose connections were dead.
            ledger_is_empty(&host.machine, &["session_expired", "clean_start"]);
            println!("{}", host.machine.follow("edge-broker verify"));
            host.machine.gateway().assert_no_panic();
        }
        self.guide.assert_all_ran(&[]);
        (messages, letters)
    }
}

#[test]
fn the_guide_has_the_recipes_of_the_manual() {
    for (page, words) in [
        ("docs/rules.md", "name = \"oven\""),
        ("docs/rules.md", "name = \"fan\""),
        ("docs/http-uplink.md", "topics = [\"orders\"]"),
        ("docs/kafka-clients.md", "[[kafka.listener]]"),
    ] {
        assert_has_recipe("examples/plant/plant.toml", &recipe(page, "toml", words));
    }
    let keepalived = recipe("docs/replication.md", "sh", "apt install keepalived");
    assert_has_recipe("examples/plant/README.md", &keepalived);
}

/// Each fault, with the role of the gateway that it hits.
fn faults(seed: u64) -> Vec<(Fault, Role)> {
    // With the same seed as the order, each fault would always get the same role.
    let mut rng = fastrand::Rng::with_seed(!seed);
    let with_address = [Role::LeaderWithAddress, Role::FollowerWithAddress];
    let mut roles = [with_address[0], Role::LeaderOnly, with_address[1]];
    rng.shuffle(&mut roles);
    let faults = [Fault::HangingCard, Fault::HangingCard, Fault::Death];
    let mut faults = Vec::from_iter(faults.into_iter().zip(roles));
    // Both times exceed the clients' keep-alive, and the second one also `mqtt.will_after_s`.
    let cable = Fault::Cable(Duration::from_secs(rng.choice([25, 40]).unwrap()));
    faults.push((cable, rng.choice(with_address).unwrap()));
    let reboot = Fault::Reboot(Duration::from_millis(rng.u64(12_000..13_000)));
    faults.push((reboot, rng.choice(roles).unwrap()));
    faults
}

#[test]
fn a_gateway_grows_into_a_pair_that_outlasts_its_faults() {
    let seed = test_support::seed();
    let steps = drawn(seed, &faults(seed));
    let lan = Arc::new(Lan::new(3));
    lan.enter_switch();
    let mut plant = Plant::with_one_gateway(&lan);
    plant.add_gateway("site join TOKEN\n");
    for (fault, role) in steps {
        match fault {
            Fault::HangingCard => plant.hang_a_card(role),
            Fault::Death => plant.lose_a_gateway(role, seed % 2 == 1),
            Fault::Cable(time) => plant.pull_a_cable(role, time),
            Fault::Reboot(port_delay) => plant.reboot_a_gateway(role, port_delay),
        }
    }
    plant.recovers("at the end");
    let (messages, letters) = plant.check();
    let commands = plant.controls.assert_promise_is_kept();
    proved!(
        "a plant behind keepalived grows, outlasts two hanging cards, a pulled cable and a reboot, \
         and replaces a gateway: {messages} messages are at each destination, the ERP refused \
         {letters} repeats, none of {commands} commands came late, and all last states are true"
    );
}
