//! Each route at each level, the user's own rules, and the actions.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, SOON};
use test_support::page::Tab;
use test_support::raw_kafka::topics::batch;
use test_support::{assert_contains, assert_contains_all, eventually, wait_until};

use super::{ACTIONS, column, link, operator, user, with_actions};

const SECRET: &str = "7301942";

/// Every route that needs a login, with a request that it answers.
fn routes() -> Vec<(String, Value)> {
    let lists = "clients sessions subscriptions gone devices users groups consumers log doors \
                 settings routes topics doctor";
    let lists = lists
        .split(' ')
        .map(|name| (format!("view/{name}"), json!({})));
    let others = [
        ("view/topic", json!({ "filter": "mqtt" })),
        ("messages/search", json!({})),
        ("messages/series", json!({})),
        ("messages/tree", json!({})),
        ("messages/retained", json!({})),
        ("messages/last", json!({ "mqtt": "recipe" })),
        (
            "messages/payload",
            json!({ "topic": "mqtt", "partition": 0, "offset": 0 }),
        ),
        ("messages/outline", json!({ "retained": "recipe" })),
        ("act/retry", json!({ "topic": "mqtt" })),
        ("act/seen", json!({})),
        (
            "act/kick",
            json!({ "client": "press", "forget": false, "only_count": true }),
        ),
        ("act/clear", json!({ "filter": "none", "count": 0 })),
        ("act/publish", json!({ "topic": "lamp", "value": "on" })),
    ];
    let others = others.map(|(route, request)| (route.to_owned(), request));
    lists.chain(others).collect()
}

/// A gateway with the secret in a retained message, and in one that central has refused.
fn with_dead_letter(central: &Gateway) -> Gateway {
    central.command("topic set mqtt max.message.bytes=1024");
    let keys = format!("{ACTIONS}\n[central]\ntopic = \"{{topic}}\"\ndrain_jitter_s = 0");
    let setup = Setup::fresh().local_anonymous().config(&keys);
    let gateway = setup.central(&central.kafka_address().to_string()).start();
    gateway.command(&format!("publish --mqtt --retain recipe {SECRET}"));
    let mut random = fastrand::Rng::with_seed(1);
    let noise = String::from_iter((0..4000).map(|_| random.alphanumeric()));
    gateway.command(&format!("publish --mqtt large {SECRET}{noise}"));
    eventually("a dead letter", 3 * SOON, || {
        gateway.alarm("letters.unseen")
    });
    gateway
}

#[test]
fn each_route_answers_only_at_its_level_and_payloads_need_theirs() {
    let central = Gateway::fresh();
    let gateway = with_dead_letter(&central);
    let _press = gateway.connect(&Hello::v5("press").will("last", SECRET, 0, false));
    let nobody = Tab::at(gateway.http());
    let forged = Tab {
        token: "A".repeat(32),
        ..nobody.clone()
    };
    wait_until("the alarm on the page", SOON, || {
        nobody.ok("status", &json!({}))["status"]["letters"]["unseen"] == 1
    });
    for path in ["/status", "/metrics", "/log", "/tail", "/settings"] {
        assert!(!gateway.get(path).1.contains(SECRET), "{path}");
    }
    for route in ["status", "history"] {
        assert!(!nobody.ok(route, &json!({})).to_string().contains(SECRET));
    }
    let all = "--subscribe # --publish #";
    let with = |name, right| user(&gateway, name, &format!("{all} {right}"));
    let visitors = [
        (nobody, "", 401),
        (forged, "", 401),
        (with("viewer", "--subscribe $admin/view"), "view", 403),
        (
            with("reader", "--subscribe $admin/messages"),
            "messages",
            403,
        ),
        (with("actor", "--publish $admin/act"), "act", 403),
        (operator(&gateway), "view messages act", 403),
    ];
    for (tab, levels, refusal) in &visitors {
        for (route, request) in routes() {
            let level = route.split('/').next().unwrap();
            let answer = tab.post(&route, &request, "");
            let (status, answer) = (answer.status, String::from_utf8(answer.body).unwrap());
            let expected = if levels.contains(level) {
                200
            } else {
                *refusal
            };
            assert_eq!(status, expected, "{route} with {levels:?}: {answer}");
            let has_payload = answer.contains(SECRET);
            let is_due = level == "messages" && status == 200;
            assert_eq!(has_payload, is_due, "{route} with {levels:?}");
        }
    }
    assert_eq!(gateway.values("mqtt")[2..], ["on", "on"]);
    assert_eq!(gateway.alarm("letters.unseen"), None);
    for path in ["/publish", "/tail", "/dashboard/ticket", "/doctor", "/log"] {
        let tab = &visitors[5].0;
        assert_eq!(tab.send(&format!("POST {path}"), "", "{}").status, 404);
    }
}

#[test]
fn nobody_has_a_level_by_a_wildcard_or_by_having_no_rules() {
    let gateway = Gateway::fresh();
    let tab = Tab::at(gateway.http());
    let log_in = |name: &str, password: &str| {
        tab.ask("login", &json!({ "user": name, "password": password }))
    };
    // The MQTT door lets any name in while there are no users.
    assert_eq!(log_in("admin", "admin").0, 401);
    for (name, rights) in [("plain", ""), ("wide", "--subscribe # --subscribe +/view")] {
        let (status, answer) = log_in(name, &gateway.add_user(name, rights));
        assert_eq!(status, 403, "{answer}");
        assert_contains(&answer.to_string(), "--subscribe '$admin/view'");
    }
    let begun = Instant::now();
    let (status, answer) = log_in("plain", "wrong");
    assert_eq!(status, 401);
    assert_eq!(answer["error"], "the name or the password is wrong");
    assert!(begun.elapsed() >= Duration::from_secs(1), "it is held back");
    gateway.wait_for_line("a login at 127.0.0.1 is refused: user \"plain\"", SOON);
    let (status, answer) = operator(&gateway).ask("act/seen", &json!({}));
    assert_eq!(status, 403);
    assert_contains(&answer.to_string(), "admin.actions = true");
}

#[test]
fn a_login_ends_with_its_user_its_right_or_a_logout_and_a_ticket_works_once() {
    let gateway = Gateway::fresh();
    let status = |tab: &Tab| tab.ask("view/topics", &json!({})).0;
    for (name, change, expected) in [
        ("a", "user set a --lock", 401),
        ("b", "user set b --subscribe #", 403),
        ("c", "user password c", 401),
        ("d", "user remove d", 401),
    ] {
        let tab = user(&gateway, name, "--subscribe $admin/view");
        assert_eq!(status(&tab), 200);
        gateway.command(change);
        assert_eq!(status(&tab), expected, "{change}");
    }
    let link = link(&gateway);
    let tab = Tab::at(gateway.http()).with_link(&link);
    let again = json!({ "ticket": link.split_once("#ticket=").unwrap().1 });
    assert_eq!((status(&tab), tab.ask("login", &again).0), (200, 401));
    tab.ok("logout", &json!({}));
    assert_eq!(status(&tab), 401);
    assert!(!gateway.said().join("\n").contains(&tab.token));
}

#[test]
fn payloads_are_those_that_the_user_would_get_as_a_client() {
    let gateway = Gateway::fresh();
    for (topic, payload) in [("hall/t", "21"), ("hall/pay", "9000"), ("office/t", "23")] {
        gateway.command(&format!("publish --mqtt --retain {topic} {payload}"));
    }
    let mut kafka = gateway.kafka();
    for (topic, value) in [("orders", "order"), ("wages", "wage")] {
        kafka.create(topic, 1, &[]);
        kafka.produce(topic, &batch(&[value])).unwrap();
    }
    let rights = "--subscribe $admin/messages --subscribe hall/# --deny-subscribe hall/pay \
                  --subscribe $kafka/topic/orders --subscribe $kafka/topic/mqtt";
    let tab = user(&gateway, "anna", rights);
    let found = |request: Value| column(&tab.ok("messages/search", &request), "value");
    assert_eq!(found(json!({})), ["order", "21"]);
    assert_eq!(found(json!({ "text": "9000" })), [""; 0]);
    let tree = tab.ok("messages/tree", &json!({ "open": ["hall", "office"] }));
    assert_eq!(column(&tree, "path"), ["hall", "hall/t"]);
    let retained = tab.ok("messages/retained", &json!({ "filter": "hall/#" }));
    assert_eq!(column(&retained, "payload_begins"), ["21"]);
    let own = tab.ok("messages/retained", &json!({}));
    assert_eq!((&own, &own["total"]), (&retained, &json!(1)));
    let last = |mqtt| tab.ok("messages/last", &json!({ "mqtt": mqtt }))["last"]["value"].take();
    assert_eq!(
        [last("hall/t"), last("hall/pay")],
        [json!("21"), Value::Null]
    );
    let denied = json!({ "topic": "mqtt", "partition": 0, "offset": 1 });
    let all = operator(&gateway);
    for denied in [denied, json!({ "retained": "hall/pay" })] {
        assert_eq!(tab.ask("messages/payload", &denied).0, 404);
        assert_eq!(tab.ask("messages/outline", &denied).0, 404);
        let whole = all.post("messages/payload", &denied, "");
        assert_eq!(whole.body, b"9000");
        assert_contains(&whole.head, "content-type: application/octet-stream");
    }
    for topic in ["_users", "_retained"] {
        assert_eq!(
            all.ask("messages/search", &json!({ "topic": topic })).0,
            403
        );
    }
}

#[test]
fn actions_keep_to_the_rules_of_their_user_and_are_logged() {
    let gateway = with_actions();
    let rights = "--publish $admin/act --publish hall/# --deny-publish hall/safety/#";
    let tab = user(&gateway, "anna", rights);
    let publish = |topic: &str| {
        let message = json!({ "topic": topic, "value": "on", "retain": true });
        tab.post("act/publish", &message, "x-forwarded-for: 192.0.2.7\r\n")
    };
    let statuses = ["hall/lamp/1", "hall/safety/stop", "office"].map(|it| publish(it).status);
    assert_eq!(statuses, [200, 403, 403]);
    assert_eq!(tab.ask("act/clear", &json!({ "filter": "hall/#" })).0, 403);
    let mut order = json!({ "filter": "hall/lamp/+" });
    order["count"] = tab.ok("act/clear", &order)["count"].take();
    publish("hall/lamp/2");
    wait_until("two", SOON, || gateway.json("retained")["total"] == 2);
    assert_eq!(tab.ask("act/clear", &order).0, 409, "one was not counted");
    order["count"] = json!(2);
    assert_eq!(tab.ok("act/clear", &order)["cleared"], 2);
    // emqx#3182 and #5311: ids that do not survive in a URL.
    let id = "a/b%2F|c=d&e\n";
    let mut client = gateway.connect(&Hello::v5(id));
    let kick = json!({ "client": id, "forget": false, "only_count": false });
    assert_eq!(tab.ok("act/kick", &kick)["clients"], 1);
    client.until_closed(SOON).unwrap();
    gateway.wait_for_line("anna\" at 127.0.0.1 kicks the client \"a/b%2F|c=d&e", SOON);
    let logged = [
        "user \"anna\" at 127.0.0.1 logs in",
        "(for 192.0.2.7) publishes and retains a message on \"hall/lamp/1\": done",
        "a message on \"office\": refused",
        "user \"anna\" at 127.0.0.1 clears 2 retained messages of \"hall/lamp/+\": done",
    ];
    assert_contains_all(&gateway.said().join("\n"), &logged);
}
