//! Quotas as Kafka's own tool sets them, and as librdkafka and the Java client meet them.

use std::time::{Duration, Instant};

use serde_json::json;
use test_support::process::run;
use test_support::{assert_contains, assert_contains_all, proved};

use crate::broker::{Broker, create_topic};
use crate::clients::{JAVA_3, JAVA_4, python};

#[test]
fn kafka_configs_and_user_list_agree() {
    let broker = Broker::start();
    let gateway = &broker.gateway;
    gateway.add_user("anna", "--fetch-bytes-per-s 1MiB --messages-per-s 50");
    let args = |args: &str| format!("--entity-type users {args}");
    let configs = |java, words: &str| broker.tool(java, "configs", &args(words));
    configs(
        JAVA_4,
        "--entity-name anna --alter --add-config producer_byte_rate=65536",
    );
    configs(
        JAVA_3,
        "--entity-default --alter --add-config consumer_byte_rate=2048",
    );
    let all = json!({
        "messages_per_s": 50, "publish_bytes_per_s": 65_536, "fetch_bytes_per_s": 1_048_576,
    });
    assert_eq!(gateway.json("user list")[0]["quota"], all);
    assert_eq!(
        gateway.json("group list")[0]["quota"],
        json!({"fetch_bytes_per_s": 2048})
    );
    let rates = [
        "'anna'",
        "producer_byte_rate=65536",
        "consumer_byte_rate=1048576",
    ];
    let described = configs(JAVA_4, "--describe");
    assert_contains_all(&described, &rates);
    assert_contains(&described, "default user-principal");
    assert!(!described.contains("SCRAM"), "{described}");
    assert_contains_all(&configs(JAVA_3, "--entity-name anna --describe"), &rates);
    configs(
        JAVA_4,
        "--entity-name anna --alter --delete-config consumer_byte_rate",
    );
    assert_eq!(
        gateway.json("user list")[0]["limits"]["fetch_bytes_per_s"],
        2048
    );

    let refusal = |args: &str| {
        let output = JAVA_4
            .tool("configs", &broker.address, args)
            .output()
            .unwrap();
        assert!(!output.status.success());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let set = "--alter --add-config producer_byte_rate=1";
    let of_client = refusal(&format!("--entity-type clients --entity-name app {set}"));
    assert_contains(&of_client, "only users have quotas");
    assert_contains(
        &refusal(&args(&format!("--entity-name ana {set}"))),
        "no user \"ana\"",
    );
    gateway.command("group set anonymous --publish plant/#");
    let denied = refusal(&args(&format!("--entity-name anna {set}")));
    assert_contains(&denied, "ClusterAuthorizationException");
    proved!("kafka-configs 4 and 3 set and show the quotas of user list");
}

#[test]
fn librdkafka_is_told_and_its_throttled_consumer_stays_in_its_group() {
    let broker = Broker::start();
    create_topic(&broker.gateway, "load", 1);
    let quota = "--publish-bytes-per-s 200000 --fetch-bytes-per-s 60000";
    broker
        .gateway
        .command(&format!("group set anonymous {quota}"));
    let begun = Instant::now();
    run(python("throttled.py").arg(&broker.address));
    assert!(begun.elapsed() >= Duration::from_secs(2 + 8));

    let begun = Instant::now();
    let args = "--topic load --group java --from-beginning --max-messages 30";
    let read = broker.tool(JAVA_4, "console-consumer", args);
    assert_eq!(read.lines().last(), Some("29"));
    assert!(begun.elapsed() >= Duration::from_secs(3));
    proved!("librdkafka and Java read all under a quota; throttle_cb fires, and the group is kept");
}
