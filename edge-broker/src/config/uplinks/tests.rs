//! `[[uplink]]` sections as operators write them, with their mistakes.

use std::path::PathBuf;

use super::*;
use crate::cli::ServeArgs;
use crate::config::{Refused, Source};

const THREE: &str = r#"
[central]
include = ["orders"]

[[uplink]]
name = "cloud"
mqtt = "mqtts://broker.example.com"
hold = false
tls = { alpn = "mqtt" }
[[uplink.out]]
filter = "plant/#"
remote_prefix = "sites/{site}/"

[[uplink]]
name = "lake"
kafka = "lake.example.com:9092"
linger_ms = 5000

[[uplink]]
name = "central"
kafka = ["kafka.example.com:9092"]
"#;

fn read(text: &str, urls: &[&str]) -> Result<Config, Refused> {
    let args = ServeArgs {
        uplink: urls.iter().map(|url| url.to_string()).collect(),
        ..ServeArgs::default()
    };
    Config::from_text(text, &Source::File(PathBuf::from("gateway.toml")), &args)
}

fn servers(config: &Config) -> Vec<String> {
    let server = |one: &UplinkConfig| format!("{} {}", one.name(), one.addresses().join(" "));
    config.uplinks.iter().map(server).collect()
}

#[test]
fn the_uplink_named_central_comes_first_and_stands_for_the_section() {
    let config = read(THREE, &[]).unwrap();
    let expected = [
        "central kafka.example.com:9092",
        "lake lake.example.com:9092",
        "cloud mqtts://broker.example.com",
    ];
    assert_eq!(servers(&config), expected);
    assert_eq!(config.central.bootstrap, ["kafka.example.com:9092"]);
    assert_eq!(config.central.include, ["orders"]);
    assert_eq!(config.uplinks[1].kafka().unwrap().linger_ms, 5000);
    assert!(!config.uplinks[2].settings.hold);
}

#[test]
fn the_effective_configuration_keeps_every_uplink() {
    let config = read(THREE, &["mqtt://a.example.com"]).unwrap();
    let again = read(&config.effective(), &[]).unwrap();
    assert_eq!(again.effective_json(), config.effective_json());
    assert_eq!(again.changes_since(&config), []);
    let fewer = read(THREE, &[]).unwrap();
    assert!(fewer.changes_since(&config)[0].key.starts_with("uplink["));
}

#[test]
fn the_flag_changes_only_the_addresses_of_the_uplink_upstream() {
    let text = "[[uplink]]\nname = \"upstream\"\nmqtt = \"mqtt://a\"\nhold = false\n";
    let config = read(text, &["mqtt://b", "mqtt://c"]).unwrap();
    assert_eq!(servers(&config), ["upstream mqtt://b mqtt://c"]);
    assert!(!config.uplinks[0].settings.hold);
    let refused = read("", &["amqp://b"]).unwrap_err();
    assert_eq!(refused.problems[0].place, "--uplink");
}

#[test]
fn a_mistake_is_named_with_its_line() {
    let mqtt = "[[uplink]]\nname = \"a\"\nmqtt = \"mqtt://a\"\n";
    let kafka = "[[uplink]]\nname = \"a\"\nkafka = \"a:9092\"\n";
    let central = "[central]\nbootstrap = [\"a:1\"]\n";
    let route = "[[route]]\nfilter = \"#\"\ntopic = \"plant\"\nack = \"central\"\n";
    let cases = [
        (
            "[[uplink]]\nname = \"a\"\n".into(),
            "1: uplink[0] needs one of mqtt, kafka, s3, folder, http",
        ),
        (
            format!("{mqtt}kafka = \"a:1\"\n"),
            "1: uplink[0] has mqtt and kafka: keep one",
        ),
        (
            "[[uplink]]\nname = 'a'\nfolder = '/x'\n[[uplink]]\nname = 'b'\nfolder = '/x/'".into(),
            "6: uplink[1].folder is that of a too",
        ),
        (
            "[uplink]\nmqtt = \"mqtt://a\"\n".into(),
            "write it as [[uplink]]",
        ),
        (
            "\n[[uplink]]\nmqtt = \"mqtt://a\"\n".into(),
            "2: uplink[0].name is missing",
        ),
        (mqtt.replace("mqtt://", "amqp://"), "3: uplink[0].mqtt "),
        (format!("{kafka}{mqtt}"), "5: uplink[1].name is a twice"),
        (
            mqtt.replace("\"a\"", "\"central\""),
            "2: uplink[0].name is central",
        ),
        (
            kafka.replace("\"a\"", "\"central\"") + central,
            "2: uplink[0].name is central",
        ),
        (
            format!("{mqtt}linger_ms = 5\n"),
            "4: unknown key uplink[0].linger_ms",
        ),
        (format!("{mqtt}hol = true\n"), "did you mean uplink.hold?"),
        (
            format!("{kafka}include = []\n"),
            "did you mean central.include?",
        ),
        (
            format!("{kafka}[uplink.tls]\nca_file = \"ca\"\n"),
            "4: uplink[0].tls.enabled is",
        ),
        (
            format!("{mqtt}[[uplink.out]]\n[[uplink.out]]\nfilter = \"#/a\"\n"),
            "6: uplink[0].out[1]",
        ),
        (
            format!("{kafka}topics = [\"b\"]\n{route}"),
            "8: route[0].ack is central",
        ),
    ];
    for (text, expected) in cases {
        let problems = read(&text, &[]).unwrap_err().problems;
        let told: Vec<String> = problems.iter().map(Problem::to_string).collect();
        assert!(
            matches!(&told[..], [one] if one.contains(expected)),
            "{text}{told:?}"
        );
    }
}

#[test]
fn the_level_central_needs_an_uplink_that_passes_no_record() {
    let route = "[[route]]\nfilter = \"#\"\ntopic = \"plant\"\nack = \"central\"\n";
    let uplink = |keys: &str| format!("[[uplink]]\nkafka = 'a:9092'\n{keys}\n");
    let cases = [
        ("name = 'lake'", r#"give it name = "central""#),
        ("name = 'central'\nhold = false", "give it hold = true"),
        (
            "name = 'central'\ntopics = 'plant'",
            r#"give it topics = ["*"]"#,
        ),
    ];
    for (keys, remedy) in cases {
        assert!(!read(&uplink(keys), &[]).unwrap().acknowledges_central());
        let problems = read(&(uplink(keys) + route), &[]).unwrap_err().problems;
        assert!(problems[0].message.ends_with(remedy), "{problems:?}");
    }
    let section = "[central]\nbootstrap = ['a:9092']\n".to_owned();
    for text in [
        uplink("name = 'central'"),
        section + &uplink("name = 'lake'"),
    ] {
        assert!(read(&(text + route), &[]).unwrap().acknowledges_central());
    }
}

#[test]
fn the_profile_of_event_hubs_gives_way_to_keys_that_are_set() {
    let hubs = "[[uplink]]\nname = 'hubs'\nkafka = 'plant.servicebus.windows.net:9093'\n\
                profile = 'azure-event-hubs'\n";
    let config = read(&format!("{hubs}sasl.password_file = '/p'"), &[])
        .unwrap()
        .central;
    assert!(config.tls.enabled && !config.create_topics && config.idle_s_max < 240);
    assert_eq!(config.compression.to_string(), "none");
    assert_eq!(config.sasl.user, "$ConnectionString");
    let own = "compression = 'gzip'\nsasl = { mechanism = 'OAUTHBEARER', token_file = '/t' }";
    let config = read(&format!("{hubs}{own}"), &[]).unwrap().central;
    assert_eq!(
        (&*config.compression.to_string(), &*config.sasl.user),
        ("gzip", "")
    );
}
