//! Nothing old looks current: not after another visit, a stalled request or a restart.

use serde_json::json;
use test_support::gateway::Setup;
use test_support::{reserved_address, scratch};

use super::browser::{converse, url};
use super::patient;

#[test]
fn old_answers_are_dropped_or_greyed_and_a_page_returns_by_itself() {
    let (dir, address) = (scratch(), reserved_address().to_string());
    let setup = Setup::on(dir.path()).local_anonymous();
    let setup = setup.args(&["--admin", &address]);
    let gateway = setup.start();
    let _press = gateway.connect(&patient("press"));
    let password = gateway.add_user("anna", "--subscribe $admin/view");
    let input = json!({ "url": url(&gateway), "password": password });
    let mut running = Some(gateway);
    converse("present.js", &input, |step| match step {
        ["kill"] => running.take().unwrap().kill9(),
        ["start"] => running = Some(setup.start()),
        _ => panic!("{step:?}"),
    });
}
