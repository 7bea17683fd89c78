//! Uplinks whose login, right or certificate is refused try more and more rarely, and at once when
//! something has changed. The test moves the gateway's clocks.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::thread::sleep;
use std::time::Duration;

use test_support::clock::{Clocks, HOUR};
use test_support::gateway::{Gateway, Setup, certificate_lines, make_certificates, program};
use test_support::gateways::{Network, both_vote, found, raises};
use test_support::http_server::{Response, serve};
use test_support::process::Process;
use test_support::relay::{Link, Relay};
use test_support::{needs_uptime, reserved_address, scratch, secret_file, wait_until};

const TIME: Duration = Duration::from_secs(60);
const MINUTE: Duration = Duration::from_secs(60);
/// The real time that the gateway gets for a try. Status records are sent at whole seconds.
const TURN: Duration = Duration::from_millis(1100);

/// A gateway with one waiting message, and the count of its tries.
struct Site {
    gateway: Gateway,
    clocks: Clocks,
    secret: PathBuf,
    tries: Box<dyn Fn() -> u64>,
    dir: tempfile::TempDir,
}

impl Site {
    /// In `config`, `SECRET` stands for the path of a file that contains `secret`.
    fn start(config: &str, secret: &str, tries: impl Fn() -> u64 + 'static) -> Site {
        let dir = scratch();
        let clocks = Clocks::up_for(&dir.path().join("clocks"), HOUR);
        let secret = secret_file(&dir.path().join("secret"), secret);
        let config = config.replace("SECRET", &format!("{secret:?}"));
        let config = format!("[[route]]\nfilter = '#'\ntopic = 'plant'\n{config}");
        let gateway = Setup::on(&dir.path().join("data"))
            .config(&config)
            .clock(&clocks)
            .start();
        gateway.ask(&["publish", "plant/pump", "1"]);
        wait_until("the first try", TIME, || tries() > 0);
        Site {
            gateway,
            clocks,
            secret,
            tries: Box::new(tries),
            dir,
        }
    }

    /// Waits until the gateway has stopped trying, and returns the count.
    fn settled(&self) -> u64 {
        let before = (self.tries)();
        sleep(TURN);
        let after = (self.tries)();
        if after == before {
            after
        } else {
            self.settled()
        }
    }

    fn tries_during(&self, steps: u32, step: Duration) -> u64 {
        let before = (self.tries)();
        for _ in 0..steps {
            self.clocks.pass(step);
            self.settled();
        }
        (self.tries)() - before
    }

    /// Lets so much time pass that the wait is 15 minutes, and checks that it is.
    fn expect_long_waits(&self) {
        self.tries_during(2, 3 * HOUR);
        assert_eq!(self.tries_during(2, 6 * MINUTE), 0);
        let before = (self.tries)();
        self.clocks.pass(4 * MINUTE);
        wait_until("the next try", TIME, || (self.tries)() > before);
    }

    fn expect_tries_after(&self, what: &str, count: u64, change: &dyn Fn()) {
        let before = self.settled();
        change();
        wait_until(what, TIME, || (self.tries)() >= before + count);
    }

    /// Checks that each change is followed by one try of each of the uplink's `connections`.
    fn expect_each_change_to_try(&self, connections: u64) {
        let (gateway, secret) = (&self.gateway, &self.secret);
        let changes: [(&str, &dyn Fn()); 4] = [
            ("a reload", &|| drop(gateway.command("reload"))),
            ("a retry", &|| drop(gateway.command("uplink retry plant"))),
            ("a set clock", &|| self.clocks.step(60_000)),
            ("a changed file", &|| {
                secret_file(secret, &(std::fs::read_to_string(secret).unwrap() + "\n"));
                self.clocks.pass(Duration::from_secs(10));
            }),
        ];
        for (what, change) in changes {
            self.expect_tries_after(what, connections, change);
        }
    }
}

fn relay_to(server: SocketAddr) -> (Relay, impl Fn() -> u64 + 'static) {
    let relay = Relay::start(reserved_address(), server, Link::Modem(u32::MAX));
    let counted = relay.clone();
    (relay, move || counted.connections() + counted.refusals())
}

/// The forwarder, the commands and the status records each have a connection.
fn kafka(relay: &Relay, keys: &str) -> String {
    format!(
        "[central]\nbootstrap = ['{}']\n{keys}\n[central.commands]\nallow = ['pump/set']\n\
         [central.sasl]\nmechanism = 'SCRAM-SHA-256'\nuser = 'north'\npassword_file = SECRET\n",
        relay.address
    )
}

/// Answers each CONNECT with "bad user name or password". A gateway would delay its answers.
fn broker_that_refuses() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            if client.read(&mut [0; 1024]).is_ok() {
                let _ = client.write_all(&[0x20, 3, 0, 0x86, 0]);
                let _ = client.read_to_end(&mut Vec::new());
            }
        }
    });
    address
}

/// A server that answers every request in the same way, and the count of the requests.
fn answering(status: u16, body: &'static str) -> (String, impl Fn() -> u64 + 'static) {
    let count = Arc::new(AtomicU64::new(0));
    let counted = count.clone();
    let address = serve(move |_| {
        counted.fetch_add(1, SeqCst);
        Response(status, "", body.into())
    });
    (format!("http://{address}"), move || count.load(SeqCst))
}

fn webhook(status: u16) -> Site {
    let (url, tries) = answering(status, "");
    let config = format!("[[uplink]]\nname = 'web'\nhttp = '{url}/in'\nheaders_file = SECRET\n");
    Site::start(&config, "Authorization: Token old", tries)
}

fn archive(error: &'static str) -> Site {
    let (url, tries) = answering(403, error);
    let config = format!(
        "[[uplink]]\nname = 'lake'\ns3 = '{url}/bucket/edge'\ninterval_s = 1\n\
         aws_credentials_file = SECRET\n"
    );
    let keys = "[default]\naws_access_key_id = id\naws_secret_access_key = old";
    Site::start(&config, keys, tries)
}

#[test]
fn kafka_with_an_old_password_waits_and_a_new_one_delivers() {
    needs_uptime!();
    let central = Gateway::fresh();
    let password = central.add_user("north", "--publish # --subscribe #");
    let (relay, tries) = relay_to(central.kafka_address());
    // Central checks 20 passwords of an address, and then one every three seconds.
    let site = Site::start(&kafka(&relay, "retry_ms_min = 30_000"), "old", tries);
    raises(&site.gateway, "central.auth");
    site.expect_long_waits();
    site.expect_each_change_to_try(3);
    site.settled();
    // Until central checks three passwords again, it would refuse the right one too.
    sleep(Duration::from_secs(10));
    secret_file(&site.secret, &password);
    site.clocks.pass(Duration::from_secs(10));
    for topic in ["plant", "edge-status"] {
        wait_until(topic, TIME, || {
            central.log_now(topic).is_some_and(|it| !it.is_empty())
        });
    }
}

#[test]
fn kafka_without_rights_waits() {
    needs_uptime!();
    let central = Gateway::fresh();
    let password = central.add_user("north", "--publish elsewhere");
    let (relay, tries) = relay_to(central.kafka_address());
    let site = Site::start(&kafka(&relay, ""), &password, tries);
    site.expect_long_waits();
    site.expect_each_change_to_try(2);
}

#[test]
fn kafka_with_a_refused_token_waits_only_for_an_explicit_refusal() {
    needs_uptime!();
    let central = Gateway::fresh();
    let start = |status| {
        let (url, tries) = answering(status, "");
        let config = format!(
            "[central]\nbootstrap = ['{}']\n[central.sasl]\nmechanism = 'OAUTHBEARER'\n\
             token_url = '{url}/token'\nclient_id = 'north'\nsecret_file = SECRET\n",
            central.kafka_address()
        );
        Site::start(&config, "old", tries)
    };
    start(401).expect_long_waits();
    expect_short_waits(&start(503));
}

#[test]
fn mqtt_with_an_old_password_waits_but_not_after_a_broken_connection() {
    needs_uptime!();
    let (relay, tries) = relay_to(broker_that_refuses());
    let config = format!(
        "[[uplink]]\nname = 'hub'\nmqtt = 'mqtt://{}'\nuser = 'north'\npassword_file = SECRET\n",
        relay.address
    );
    let site = Site::start(&config, "old", tries);
    site.expect_long_waits();
    site.expect_each_change_to_try(1);
    relay.take_down();
    expect_short_waits(&site);
}

/// Returns the tries of three rounds that are each 15 minutes apart.
fn tries_of_three_rounds(site: &Site) -> u64 {
    site.tries_during(2, 3 * HOUR);
    site.tries_during(3, 16 * MINUTE)
}

#[test]
fn several_addresses_do_not_multiply_the_tries_of_a_refused_login() {
    needs_uptime!();
    let central = Gateway::fresh();
    central.add_user("north", "--publish # --subscribe #");
    let kafka = "[central]\nbootstrap = ADDRESSES\nstatus_topic = ''\nretry_ms_min = 30_000\n\
        [central.sasl]\nmechanism = 'SCRAM-SHA-256'\nuser = 'north'\npassword_file = SECRET\n";
    let mqtt = "[[uplink]]\nname = 'hub'\nmqtt = ADDRESSES\nuser = 'a'\npassword_file = SECRET\n";
    for (config, scheme, server) in [
        (kafka, "", central.kafka_address()),
        (mqtt, "mqtt://", broker_that_refuses()),
    ] {
        let relays = [(); 3].map(|()| relay_to(server).0);
        let addresses = relays
            .each_ref()
            .map(|it| format!("{scheme}{}", it.address));
        let config = config.replace("ADDRESSES", &format!("{addresses:?}"));
        let counted = relays.clone();
        let tries = move || counted.iter().map(Relay::connections).sum();
        let site = Site::start(&config, "old", tries);
        let tries = tries_of_three_rounds(&site);
        assert!((1..=4).contains(&tries), "{tries} tries at {addresses:?}");
        wait_until("each address has had its turn", TIME, || {
            relays.iter().all(|it| it.connections() > 0)
        });
    }
}

#[test]
fn a_job_that_sends_again_waits_as_its_uplink_does() {
    needs_uptime!();
    let (status, count) = (Arc::new(AtomicU64::new(200)), Arc::new(AtomicU64::new(0)));
    let (answer, counted) = (status.clone(), count.clone());
    let address = serve(move |_| {
        let status = answer.load(SeqCst) as u16;
        counted.fetch_add(1, SeqCst);
        Response(status, "", Default::default())
    });
    let config = format!("[[uplink]]\nname = 'web'\nhttp = 'http://{address}/in'\n");
    let site = Site::start(&config, "", move || count.load(SeqCst));
    site.gateway.command("uplink flush web");
    status.store(401, SeqCst);
    let before = site.settled();
    let mut resend = program();
    resend.args(["uplink", "resend", "web", "--since", "1h", "--data"]);
    let _follows = Process::merged(resend.arg(site.dir.path().join("data")));
    wait_until("the job's first try", TIME, || (site.tries)() > before);
    site.expect_long_waits();
    status.store(200, SeqCst);
    site.expect_tries_after("a try after a reload", 1, &|| {
        site.gateway.command("reload");
    });
    assert_eq!(site.tries_during(1, HOUR), 0, "the job is done");
}

#[test]
fn an_unknown_authority_waits() {
    needs_uptime!();
    let (dir, other) = (scratch(), scratch());
    make_certificates(dir.path(), &[]);
    make_certificates(other.path(), &[]);
    let listener = format!("[[mqtt.listener]]\n{}", certificate_lines(dir.path()));
    let hub = Setup::on(dir.path()).config(&listener).start();
    let (relay, tries) = relay_to(hub.mqtt());
    let config = format!(
        "[[uplink]]\nname = 'hub'\nmqtt = 'mqtts://{}'\n[uplink.tls]\nca_file = SECRET\n",
        relay.address
    );
    let authority = std::fs::read_to_string(other.path().join("tls/ca.crt")).unwrap();
    let site = Site::start(&config, &authority, tries);
    site.expect_long_waits();
    site.expect_each_change_to_try(1);
}

#[test]
fn http_waits_without_a_login_or_a_right() {
    needs_uptime!();
    for status in [401, 403] {
        let site = webhook(status);
        site.expect_long_waits();
        site.expect_each_change_to_try(1);
    }
}

#[test]
fn an_archive_waits_without_a_login_or_a_right() {
    needs_uptime!();
    for error in [
        "<Error><Code>InvalidAccessKeyId</Code></Error>",
        "<Error><Code>AccessDenied</Code></Error>",
    ] {
        let site = archive(error);
        site.expect_long_waits();
        site.expect_each_change_to_try(1);
    }
}

fn expect_short_waits(site: &Site) {
    site.tries_during(2, 3 * HOUR);
    for _ in 0..2 {
        site.expect_tries_after("a try within two minutes", 1, &|| {
            site.clocks.pass(2 * MINUTE)
        });
    }
}

#[test]
fn a_busy_server_and_a_limit_in_the_file_keep_the_waits_short() {
    needs_uptime!();
    expect_short_waits(&webhook(503));
    let central = Gateway::fresh();
    let (relay, tries) = relay_to(central.kafka_address());
    let config = kafka(&relay, "retry_ms_max = 30_000");
    expect_short_waits(&Site::start(&config, "old", tries));
}

/// Both gateways of a pair also read the referee's line at central, every 20 s while that fails.
#[test]
fn a_pair_whose_referee_refuses_the_login_waits_until_a_reload() {
    needs_uptime!();
    let (central, network, dir) = (Gateway::fresh(), Network::new(), scratch());
    let password = central.add_user("north", "--publish # --subscribe #");
    let secret = secret_file(&dir.path().join("secret"), &password);
    let (relay, tries) = relay_to(central.kafka_address());
    let config = kafka(&relay, "").replace("SECRET", &format!("{secret:?}"));
    let clocks = [1, 2].map(|it| Clocks::up_for(&dir.path().join(it.to_string()), HOUR));
    let pair = [1, 2].map(|it| {
        network
            .setup(it, &config)
            .clock(&clocks[it as usize - 1])
            .start()
    });
    found(&pair);
    pair.iter().for_each(both_vote);
    central.command("user set north --lock");
    relay.take_down();
    relay.bring_up();
    let lacks_referee = |gateway: &Gateway| gateway.alarm("site.referee").is_some();
    for _ in 0..3 {
        wait_until("the alarms", TIME, || pair.iter().all(lacks_referee));
        clocks.iter().for_each(|it| it.pass(3 * HOUR));
        sleep(5 * TURN);
    }
    wait_until("half a minute without a try", 2 * TIME, || {
        let before = tries();
        sleep(MINUTE / 2);
        tries() == before
    });
    central.command("user set north --unlock");
    for gateway in &pair {
        gateway.command("reload");
    }
    wait_until("the referee", TIME, || !pair.iter().any(lacks_referee));
}
