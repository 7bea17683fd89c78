//! Passwords, TLS, certificates of clients and rights, as kcat and Java meet them.
//!
//! The other libraries log in for their tours.

use std::process::Command;

use crate::broker::create_topic;
use crate::clients::{JAVA_4, kcat};
use test_support::gateway::{Gateway, Setup, certificate_lines, make_certificates};
use test_support::process::{Process, run};
use test_support::{assert_contains, proved, reserved_address, scratch};

const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// The rights of the users `app` and `press-7`.
const RIGHTS: &str = "--publish $kafka/topic/orders --subscribe $kafka/topic/orders \
    --subscribe $kafka/group/app-*";

/// A gateway with the topics `orders` and `secrets`, and three doors that let no stranger in.
struct Guarded {
    gateway: Gateway,
    plain: String,
    tls: String,
    /// This door asks for the certificate of the client.
    mutual: String,
    /// The password of `app`.
    password: String,
    folder: tempfile::TempDir,
}

impl Guarded {
    fn start() -> Guarded {
        let folder = scratch();
        make_certificates(folder.path(), &["press-7"]);
        let shown = certificate_lines(folder.path());
        let authority = folder.path().join("tls/ca.crt");
        let asked = format!("{shown}client_ca_file = {authority:?}\n");
        let [plain, tls, mutual] = [(); 3].map(|()| reserved_address().to_string());
        let doors = [(&plain, ""), (&tls, &shown), (&mutual, &asked)].map(|(address, more)| {
            format!("[[kafka.listener]]\naddress = {address:?}\nallow_anonymous = \"no\"\n{more}")
        });
        let gateway = Setup::on(folder.path()).config(&doors.concat()).start();
        create_topic(&gateway, "orders", 1);
        create_topic(&gateway, "secrets", 1);
        gateway.add_user("press-7", RIGHTS);
        Guarded {
            password: gateway.add_user("app", RIGHTS),
            gateway,
            plain,
            tls,
            mutual,
            folder,
        }
    }

    /// The path of a certificate or a key.
    fn file(&self, name: &str) -> String {
        format!("{}/tls/{name}", self.folder.path().display())
    }

    /// kcat as the user `app`, without TLS.
    fn kcat(&self, args: &str) -> Command {
        let login = login("PLAINTEXT", "PLAIN", &self.password);
        kcat(&self.plain, &format!("{login} {args}"))
    }

    /// kcat with the certificate of `press-7`.
    fn kcat_certified(&self, args: &str) -> Command {
        let [ca, certificate, key] = ["ca.crt", "press-7.crt", "press-7.key"].map(|f| self.file(f));
        let tls = format!(
            "-X security.protocol=SSL -X ssl.ca.location={ca} \
             -X ssl.certificate.location={certificate} -X ssl.key.location={key}"
        );
        kcat(&self.mutual, &format!("{tls} {args}"))
    }

    /// A tool of Kafka as the user `app`, with TLS. Its last argument is the flag for settings.
    fn java(&self, script: &str, args: &str, mechanism: &str, password: &str) -> Command {
        let module = match mechanism {
            "PLAIN" => "plain.PlainLoginModule",
            _ => "scram.ScramLoginModule",
        };
        let settings = format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
             sasl.mechanism={mechanism}\n\
             sasl.jaas.config=org.apache.kafka.common.security.{module} \
             required username=\"app\" password=\"{password}\";\n",
            self.file("ca.crt")
        );
        let file = self.file("client.properties");
        std::fs::write(&file, settings).unwrap();
        JAVA_4.tool(script, &self.tls, &format!("{args} {file}"))
    }
}

/// The flags of kcat for a login as `app`.
fn login(wire: &str, mechanism: &str, password: &str) -> String {
    format!(
        "-X security.protocol=SASL_{wire} -X sasl.mechanism={mechanism} \
         -X sasl.username=app -X sasl.password={password}"
    )
}

/// Runs a client that tries to write or read, and insists on these words from it.
#[track_caller]
fn is_refused(mut client: Command, words: &str) {
    assert_contains(&Process::fed(&mut client, "refused").all_said(), words);
}

#[test]
fn kcat_logs_in_by_password_and_by_certificate() {
    let door = Guarded::start();
    let trust = format!("-X ssl.ca.location={}", door.file("ca.crt"));
    let mut written = Vec::new();
    for (address, wire) in [(&door.plain, "PLAINTEXT"), (&door.tls, "SSL")] {
        for mechanism in MECHANISMS {
            let writer = |password| {
                let login = login(wire, mechanism, password);
                kcat(address, &format!("{login} {trust} -P -t orders"))
            };
            written.push(format!("{wire} {mechanism}"));
            Process::fed(&mut writer(&door.password), written.last().unwrap()).finish();
            is_refused(writer("wrong"), "SASL authentication error");
        }
    }
    written.push("certificate".to_owned());
    Process::fed(&mut door.kcat_certified("-P -t orders"), "certificate").finish();
    let stranger = "-P -t orders -X message.timeout.ms=1000";
    is_refused(kcat(&door.plain, stranger), "ERROR");
    let uncertified = format!("{stranger} -X security.protocol=SSL {trust}");
    is_refused(kcat(&door.mutual, &uncertified), "ERROR");
    assert_eq!(run(&mut door.kcat_certified("-C -t orders -e")), written);
    assert_eq!(door.gateway.values("orders"), written);
    proved!(
        "logins: PLAIN and SCRAM with and without TLS, a certificate; wrong ones write nothing"
    );
}

#[test]
fn kcat_is_told_what_its_user_may_not_do() {
    let door = Guarded::start();
    Process::fed(&mut door.kcat("-P -t orders"), "allowed").finish();
    let topic = "Topic authorization failed";
    is_refused(door.kcat("-P -t secrets"), topic);
    is_refused(door.kcat("-P -t unborn"), topic);
    is_refused(door.kcat("-C -t secrets -e"), topic);
    is_refused(door.kcat_certified("-P -t secrets"), topic);
    let member = |group| door.kcat(&format!("-G {group} -o beginning -e orders"));
    assert_eq!(run(&mut member("app-1")), ["allowed"]);
    is_refused(member("others"), "Group authorization failed");
    let transaction = door.kcat("-P -t orders -X transactional.id=mine");
    is_refused(transaction, "Transactional Id authorization failed");
    let listed = run(&mut door.kcat("-L")).concat();
    assert!(listed.contains("orders") && !listed.contains("secrets"));
    assert_eq!(door.gateway.values("orders"), ["allowed"]);
    assert_eq!(door.gateway.values("secrets"), [""; 0]);
    assert!(!door.gateway.ask(&["topic", "list"]).contains("unborn"));
    proved!("rights: a topic, a group and a transaction are refused in words that clients know");
}

#[test]
fn java_logs_in_over_tls_and_is_told_why_it_is_refused() {
    let door = Guarded::start();
    let java = |script, args, mechanism| door.java(script, args, mechanism, &door.password);
    let args = "--topic orders --command-config";
    let mut producer = java("console-producer", args, "SCRAM-SHA-512");
    Process::fed(&mut producer, "from Java").finish();
    let args = "--topic orders --group app-1 --from-beginning --max-messages 1 --command-config";
    let read = run(&mut java("console-consumer", args, "SCRAM-SHA-256"));
    assert_eq!(read, ["from Java"]);
    let delete = "--delete --topic orders --command-config";
    is_refused(java("topics", delete, "PLAIN"), "AuthorizationException");
    let wrong = door.java("topics", delete, "SCRAM-SHA-256", "wrong");
    is_refused(wrong, "SaslAuthenticationException");
    assert_eq!(door.gateway.values("orders"), ["from Java"]);
}
