//! Watching a value: whole payloads, their fields, charts, cameras and retained messages.

use serde_json::json;
use test_support::gateway::Setup;
use test_support::sparkplug::{born, payload};

use super::browser::{converse, url};
use super::{ACTIONS, patient};

const ROUTES: &str = "\
    [[route]]\nfilter = 'home/cam/#'\nstore_qos0 = false\n\
    [[route]]\nfilter = 'home/door/#'\nstore_qos0 = false\nretain_in_memory = true\n\
    [[route]]\nfilter = 'office/cam/#'\nstore_qos0 = false\n\
    [[route]]\nfilter = '#'\n";

#[test]
fn a_user_with_some_topics_watches_their_values_and_clears_retained_ones() {
    let setup = Setup::fresh().local_anonymous();
    let gateway = setup.config(ACTIONS).config(ROUTES).start();
    let rights = "--subscribe $admin/# --subscribe home/# --subscribe spBv1.0/# \
                  --publish $admin/act --publish home/#";
    let input = json!({ "url": url(&gateway), "password": gateway.add_user("anna", rights) });
    let mut device = gateway.connect(&patient("Device"));
    device.retain_acked("office/code", br#"{"humidity":4711}"#);
    converse("watching.js", &input, |step| match *step {
        ["publish", topic, payload] => drop(device.publish_acked(topic, payload.as_bytes())),
        ["retain", topic, payload] => drop(device.retain_acked(topic, payload.as_bytes())),
        ["snapshot", topic, payload] => _ = device.publish(topic, payload.as_bytes(), 0, true),
        ["binary", topic] => drop(device.publish_acked(topic, &vec![0xfe; 1_500_000])),
        ["birth", topic, name] => drop(device.publish_acked(topic, &payload(&[born(name, 7)]))),
        _ => panic!("{step:?}"),
    });
}
