//! What happens to the fleet, and what its owner sees and does meanwhile.

use std::time::Duration;

use rustix::process::Signal;
use test_support::mqtt::{Client, Hello};
use test_support::process::TIMEOUT;
use test_support::wait_until;

use super::site::Site;
use super::{DeletedTopic, FIVE_MINUTES, Fleet, NAMES, rows, this_version};
use crate::owner;

/// A little more than the time for which a gateway collects messages.
const LINGER: Duration = Duration::from_secs(31);

/// Together they take less time than a command may wait.
const FLAPS: u32 = 4;

/// So many times [`LINGER`] is longer than a command may wait.
const ROUNDS_REFUSED: u64 = 11;

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    FlappingLinks,
    ForgottenPassword,
    LongOutage,
    NewPasswordAtKafka,
    NewPasswordOfPump,
    RestartOfKafka,
    RestartOfPostgres,
    TopicCreatedAgain,
    Update,
}

pub const ALL: [Fault; 9] = [
    Fault::FlappingLinks,
    Fault::ForgottenPassword,
    Fault::LongOutage,
    Fault::NewPasswordAtKafka,
    Fault::NewPasswordOfPump,
    Fault::RestartOfKafka,
    Fault::RestartOfPostgres,
    Fault::TopicCreatedAgain,
    Fault::Update,
];

impl Fleet {
    pub fn go_through(&mut self, fault: Fault) {
        let site = self.rng.usize(..NAMES.len());
        match fault {
            Fault::FlappingLinks => self.flap_links(),
            Fault::ForgottenPassword => self.forget_password(site),
            Fault::LongOutage => self.lose_link(site),
            Fault::NewPasswordAtKafka => self.change_password_at_kafka(site),
            Fault::NewPasswordOfPump => self.change_password_of_pump(site),
            Fault::RestartOfKafka => self.restart_kafka(),
            Fault::RestartOfPostgres => self.restart_postgres(),
            Fault::TopicCreatedAgain => self.create_topic_again(site),
            Fault::Update => self.update(),
        }
    }

    /// Lets each gateway collect some changes, and then try to send them.
    fn go_on(&self) {
        self.sites[0].wait_for_readings(4);
        self.pass(LINGER);
        self.sites[0].wait_for_readings(2);
    }

    /// Links go down, or forget a connection in the middle of a request or of its answer.
    fn flap_links(&mut self) {
        for _ in 0..FLAPS {
            let site = self.rng.usize(..NAMES.len());
            self.give_command(site, "stored");
            for site in &mut self.sites {
                match self.rng.u8(..3) {
                    0 => site.link_down(),
                    _ => site.link_up().cut_silently_after(self.rng.u64(1..1500)),
                }
            }
            self.go_on();
        }
        self.bring_links_up();
        // After several timeouts, a gateway gives a forgotten connection minutes for its answer.
        self.settle_commands();
        self.pass(FIVE_MINUTES);
    }

    fn bring_links_up(&mut self) {
        for site in &mut self.sites {
            site.link_up();
        }
    }

    fn lose_link(&mut self, site: usize) {
        self.sites[site].link_down();
        self.give_command(site, "expired");
        for _ in 0..4 {
            self.sites[site].wait_for_readings(4);
            self.pass(FIVE_MINUTES);
        }
        owner::is_warned(&self.sites[site].machine, "central.unreachable");
        self.see_silent(site);
        self.sites[site].link_up();
    }

    /// Waits until `fleet` calls this site silent, and no other.
    fn see_silent(&self, site: usize) {
        owner::sees("one silent site", || {
            let list = self.list().expect_err("the exit code of fleet");
            let silent = list.lines().filter(|line| line.contains(" silent "));
            let names = silent.filter_map(|line| line.split(' ').next());
            match Vec::from_iter(names) == [NAMES[site]] {
                true => Ok(()),
                false => Err(list),
            }
        });
    }

    /// The drawn site, or the next one if that runs the last release.
    fn of_this_version(&self, drawn_site: usize) -> usize {
        match self.old_site == Some(drawn_site) {
            true => (drawn_site + 1) % NAMES.len(),
            false => drawn_site,
        }
    }

    /// Gives a site a new password in the office only, and waits until its login is refused.
    fn lock_out(&mut self, site: usize) {
        self.turn_to(site);
        self.office.machine.follow("> sites/$site/central.password");
        self.sites[site].link_down();
        self.sites[site].link_up();
        self.go_on();
        owner::is_warned(&self.sites[site].machine, "central.auth");
    }

    fn change_password_at_kafka(&mut self, site: usize) {
        self.lock_out(site);
        self.give_command(site, "stored");
        self.provision_again(site, [0, 0]);
    }

    /// The gateway gets its new password only after hours. By then it tries seldom, and yet it
    /// has to use the new one at once.
    fn forget_password(&mut self, drawn_site: usize) {
        let site = self.of_this_version(drawn_site);
        self.lock_out(site);
        // Kafka refuses timestamps that are an hour ahead, and its clock moves a moment later.
        for _ in 0..6 {
            self.pass(6 * FIVE_MINUTES);
            self.sites[site].wait_for_readings(6);
        }
        self.see_silent(site);
        self.give_command(site, "expired");
        let before = self.sites[site].link_up().connections();
        for _ in 0..ROUNDS_REFUSED {
            self.go_on();
        }
        let attempts = self.sites[site].link_up().connections() - before;
        assert!(attempts < ROUNDS_REFUSED, "{attempts} refused connections");
        owner::is_warned(&self.sites[site].machine, "central.auth");
        self.provision_again(site, [0, 0]);
    }

    /// The offsets of the site's changes begin at 0 again, while PostgreSQL has all earlier ones.
    fn create_topic_again(&mut self, site: usize) {
        let topic = format!("{}.pumps", NAMES[site]);
        self.go_on();
        let flush = "edge-broker uplink flush central";
        self.sites[site].machine.run(flush);
        self.sites[site].link_down();
        let records = rows::match_the_topic(&self.office, &topic, &[]);
        assert!(!records.is_empty(), "{topic}");
        self.office.stop_connect();
        let topics = format!("kafka-topics.sh --bootstrap-server localhost:9092 --topic {topic}");
        for action in ["--delete", "--create --partitions 1"] {
            self.office.try_run(&format!("{topics} {action}")).unwrap();
        }
        let end_ms = self.clocks[0].true_ms();
        self.deleted_topic = Some(DeletedTopic {
            site,
            records,
            end_ms,
        });
        self.sites[site].link_up();
        self.go_on();
        owner::is_warned(&self.sites[site].machine, "central.lost");
        self.sites[site].machine.follow("uplink retry");
        self.start_connect();
    }

    /// The other pump of the site stays connected, unless the gateway runs the last release.
    fn change_password_of_pump(&mut self, drawn_site: usize) {
        let index = self.of_this_version(drawn_site);
        let site = &self.sites[index];
        let old_password = site.password_of("p2");
        let change = format!("openssl rand -hex 16 > sites/{}/passwords/p2", site.name);
        self.office.machine.run(&change);
        site.receive_folder(&self.office);
        site.pumps[1].set_password(&site.password_of("p2"));
        self.provision_again(index, [0, 1]);
        let hello = Hello::v3("replaced").login("p2", &old_password);
        assert_ne!(Client::connack_code(self.sites[index].door(), &hello), 0);
    }

    /// Runs the script, after which the pumps may have connected again only so often.
    fn provision_again(&mut self, index: usize, reconnects: [u32; 2]) {
        self.turn_to(index);
        let site = &mut self.sites[index];
        let before = site.connections();
        site.receive_folder(&self.office);
        site.machine.follow("as often as you like");
        let expected = [before[0] + reconnects[0], before[1] + reconnects[1]];
        wait_until("p2 connects", TIMEOUT, || {
            site.connections()[1] >= expected[1]
        });
        // A gateway disconnects the clients of a changed user within seconds.
        site.wait_for_readings(10);
        if self.old_site != Some(index) {
            let what = format!("the connections of the pumps at {}", site.name);
            assert_eq!(site.connections(), expected, "{what}");
        }
    }

    fn restart_kafka(&mut self) {
        let signal = *self.rng.choice(&[Signal::TERM, Signal::KILL]).unwrap();
        // The gateways are sending when it stops.
        self.pass(LINGER);
        self.office.stop_kafka(signal);
        // Its port refuses connections now, and so must the relays.
        self.sites.iter_mut().for_each(Site::link_down);
        self.go_on();
        self.go_on();
        for site in &self.sites {
            owner::is_warned(&site.machine, "central.unreachable");
        }
        self.bring_links_up();
        self.office.start_kafka();
    }

    /// The connector then reads again all records whose offsets it had not committed.
    fn restart_postgres(&mut self) {
        self.office.wait_for_new_rows();
        self.office.stop_postgres();
        self.go_on();
        self.go_on();
        self.office.start_postgres();
        self.start_connect();
    }

    fn start_connect(&mut self) {
        let commands = self.guide.block("sh", "connect-standalone.sh");
        self.office.start_connect(&commands);
        self.office.wait_for_new_rows();
    }

    /// The gateway has a backlog and an open period, and a command waits for it.
    fn update(&mut self) {
        let index = self.old_site.take().unwrap();
        self.sites[index].link_down();
        self.give_command(index, "stored");
        self.go_on();
        let site = &mut self.sites[index];
        let before = site.machine.json("status");
        assert_ne!(before["version"], env!("CARGO_PKG_VERSION"));
        assert!(before["forward"]["waiting"].as_u64() > Some(0), "{before}");
        site.receive_package(&this_version());
        site.machine.follow("before-update");
        site.wait_for_readings(2);
        site.link_up();
        self.provision_again(index, [0, 0]);
    }
}
