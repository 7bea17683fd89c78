//! OAUTHBEARER at a real Kafka, whose tokens are signed and expire within seconds.

mod server;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use data_encoding::BASE64URL_NOPAD;
use uplink::token::msk::Signer;

use self::server::{CLIENT, SECRET, TokenServer};
use crate::forwarding::{read_until, versions};
use test_support::clock::Clocks;
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::{GuardedDoor, Kafka};
use test_support::mqtt::Hello;
use test_support::proxy::Proxy;
use test_support::secret_file;
use test_support::{assert_contains, assert_contains_all, eventually, proved, scratch, tools};

const TIME: Duration = Duration::from_secs(60);

struct Cloud {
    dir: PathBuf,
    server: Arc<TokenServer>,
    kafka: Kafka,
    door: GuardedDoor,
}

impl Cloud {
    fn start(dir: &Path, token_life_s: i64) -> Cloud {
        let server = TokenServer::start(&dir.join("oauth"), token_life_s);
        let (folder, key_set) = (dir.join("kafka"), server.key_set());
        let (kafka, door) = Kafka::start_with_tokens(&folder, &versions()[0], &key_set);
        let dir = dir.to_owned();
        Cloud {
            dir,
            server,
            kafka,
            door,
        }
    }

    /// A gateway with these lines in `[central]` and in `[central.sasl]`.
    fn gateway(&self, name: &str, central: &str, sasl: &str) -> Setup {
        let config = format!(
            "[central]\ndrain_jitter_s = 0\nlinger_ms = 20\nretry_ms_max = 1000\n{central}\n\
             [central.tls]\nenabled = true\nca_file = {:?}\n\
             [central.sasl]\nmechanism = 'OAUTHBEARER'\n{sasl}\n",
            self.door.certificate
        );
        Setup::on(&self.dir.join(name))
            .central(&self.door.address)
            .config(&config)
    }

    fn client(&self, secret: &str, audience: &str) -> String {
        let (TokenServer { url, ca_file, .. }, file) = (&*self.server, self.dir.join("secret"));
        let file = secret_file(&file, secret);
        format!(
            "token_url = {url:?}\ntoken_ca_file = {ca_file:?}\nclient_id = {CLIENT:?}\n\
             secret_file = {file:?}\nscope = 'write'\ntoken_parameters = ['audience={audience}']"
        )
    }

    /// Waits until this is the newest of so many records.
    fn expect(&self, count: usize, payload: &str) {
        assert_eq!(
            read_until(&self.kafka, "mqtt", count, TIME)[count - 1].payload,
            payload
        );
    }
}

/// The message of an alarm that says these words.
fn alarm(gateway: &Gateway, code: &str, words: &str) -> String {
    eventually(&format!("{code}: {words}"), TIME, || {
        let status = gateway.status();
        let mut alarms = status["alarms"].as_array()?.iter();
        let says = |it: &&serde_json::Value| it["code"] == code && it.to_string().contains(words);
        alarms.find(says).map(ToString::to_string)
    })
}

#[test]
fn every_source_of_tokens_logs_in_and_every_refusal_is_told() {
    let scratch = scratch();
    let cloud = Cloud::start(scratch.path(), 300);
    a_wrong_secret_is_fixed_without_a_restart(&cloud);

    let file = secret_file(&cloud.dir.join("token"), &cloud.server.token("other", 300));
    let gateway = cloud
        .gateway("file", "", &format!("token_file = {file:?}"))
        .start();
    gateway.ask(&["publish", "plant/login", "file"]);
    let told = alarm(&gateway, "central.auth", "the token is refused");
    assert_contains_all(&told, &["invalid_token", "audience"]);
    secret_file(&file, &cloud.server.token("kafka", 300));
    cloud.expect(2, "file");

    let keys = format!("token_command = ['cat', {file:?}]\nextensions = ['logicalCluster=lkc-1']");
    let gateway = cloud.gateway("command", "", &keys).start();
    gateway.ask(&["publish", "plant/login", "command"]);
    cloud.expect(3, "command");
    assert_contains(&gateway.ask(&["central", "check"]), "accepted with a token");

    a_signature_of_1970_is_the_fault_of_the_clock(&cloud);
    proved!("OAUTHBEARER with tokens from a server, a file and a command; refusals are named");
}

fn a_wrong_secret_is_fixed_without_a_restart(cloud: &Cloud) {
    let wrong = "wrong-sesame-0815";
    let gateway = cloud
        .gateway("server", "", &cloud.client(wrong, "kafka"))
        .start();
    gateway.ask(&["publish", "plant/login", "server"]);
    alarm(
        &gateway,
        "central.auth",
        "401 Unauthorized: invalid_client: wrong secret",
    );
    let mut shown = gateway.status().to_string();
    cloud.client(SECRET, "kafka");
    cloud.expect(1, "server");
    shown += &(gateway.status().to_string() + &gateway.said().concat());
    // Every JSON Web Token begins with eyJ.
    assert!(
        ![wrong, SECRET, "eyJ"].iter().any(|it| shown.contains(it)),
        "{shown}"
    );
}

/// This Kafka takes no signature of AWS, as MSK takes none with a wrong date.
fn a_signature_of_1970_is_the_fault_of_the_clock(cloud: &Cloud) {
    let keys = "[default]\naws_access_key_id = ID\naws_secret_access_key = made-up\n";
    let file = secret_file(&cloud.dir.join("credentials"), keys);
    let keys = format!("aws_credentials_file = {file:?}\naws_region = 'eu-west-1'");
    let clock = Clocks::showing(&cloud.dir.join("clock"), 1_000_000);
    // A pinned certificate has no dates.
    let pinned = cloud.door.certificate.to_str().unwrap();
    let setup = cloud.gateway("msk", "", &keys).clock(&clock);
    let setup = setup.env("EDGE_BROKER_CENTRAL__TLS__CA_FILE", "");
    let gateway = setup
        .env("EDGE_BROKER_CENTRAL__TLS__PINNED_CERT_FILE", pinned)
        .start();
    gateway.ask(&["publish", "plant/login", "msk"]);
    alarm(
        &gateway,
        "clock.unsynced",
        "a signed login needs the right time",
    );
    assert_eq!(gateway.alarm("central.auth"), None);
    clock.set_right();
    alarm(&gateway, "central.auth", "the token is refused");
}

/// Publishes 50 messages a second through a proxy, which is restarted so many times.
fn expire_under_load(token_life_s: i64, time: Duration, guarantee: &str, restarts: u32) -> String {
    let scratch = scratch();
    let cloud = Cloud::start(scratch.path(), token_life_s);
    let mut proxy = Proxy::http(scratch.path());
    let central = format!("guarantee = {guarantee:?}\n{}", proxy.keys());
    let gateway = cloud
        .gateway("data", &central, &cloud.client(SECRET, "kafka"))
        .start();
    let (mut device, mut count) = (gateway.connect(&Hello::v3("device")), 0);
    for round in 0..=restarts {
        if round > 0 {
            proxy.restart();
        }
        let end = Instant::now() + time / (restarts + 1);
        while Instant::now() < end {
            device.publish_acked("plant/press1", count.to_string().as_bytes());
            count += 1;
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    let records = read_until(&cloud.kafka, "mqtt", count, TIME).into_iter();
    let numbers: Vec<usize> = records.map(|it| it.payload.parse().unwrap()).collect();
    assert!(
        numbers.iter().copied().eq(0..count),
        "{} of {count}",
        numbers.len()
    );
    assert_eq!(gateway.alarm("central.perhaps_twice"), None);
    assert!(!gateway.said().concat().contains("central.auth"));
    let tokens = cloud.server.issued.load(Ordering::Relaxed);
    let lives = time.as_secs() / token_life_s as u64;
    assert!(
        (lives / 2..=2 * lives + 2).contains(&tokens),
        "{tokens} tokens"
    );
    format!("{count} messages, {tokens} tokens, {restarts} restarts of the proxy: 0 lost, 0 twice")
}

/// Without plans, a request that an expiry cut off would arrive twice.
#[test]
fn a_token_that_expires_cuts_off_no_request() {
    let outcome = expire_under_load(2, Duration::from_secs(14), "at-least-once", 0);
    proved!("tokens of 2 s: {outcome}");
}

#[test]
fn long_tokens_expire_and_the_proxy_restarts_for_an_hour() {
    let seconds = test_support::setting("EDGE_SOAK_S", 3600);
    let (time, restarts) = (Duration::from_secs(seconds), (seconds / 37) as u32);
    let outcome = expire_under_load(10, time, "exactly-once", restarts);
    proved!("tokens of 10 s for {seconds} s: {outcome}");
}

#[test]
fn the_signature_for_msk_is_that_of_the_signer_of_aws() {
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/interop/tokens/aws_signer.py"
    );
    for [region, id, secret, session] in [
        ["eu-west-1", "MADEUPKEYID", "made/up+secret=", ""],
        [
            "ap-southeast-2",
            "MADEUPKEYID2",
            "0",
            "made//up+session~token==",
        ],
    ] {
        let mut python = Command::new(tools::python());
        let output = tools::stdout_of(python.arg(script).args([region, id, secret, session]));
        let (theirs, signed_s) = output.trim().split_once(' ').unwrap();
        let signer = Signer {
            credentials_file: String::new(),
            profile: "default".into(),
            region: region.into(),
        };
        let keys = format!(
            "aws_access_key_id={id}\naws_secret_access_key={secret}\naws_session_token={session}"
        );
        let ours = signer.sign(&keys, signed_s.parse().unwrap()).unwrap();
        assert_eq!(parts_of(&ours), parts_of(theirs));
    }
    proved!("the token for Amazon MSK equals that of AWS's signer, with and without a session");
}

/// The parts of the URL in a token, but for the name of the signer.
fn parts_of(token: &str) -> Vec<String> {
    let url = String::from_utf8(BASE64URL_NOPAD.decode(token.as_bytes()).unwrap()).unwrap();
    let parts = url
        .split(['?', '&'])
        .filter(|it| !it.starts_with("User-Agent="));
    let mut parts: Vec<_> = parts.map(str::to_owned).collect();
    parts.sort();
    parts
}
