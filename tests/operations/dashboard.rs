//! The dashboard, by HTTP and in a browser.

pub mod browser;
mod chart;
mod explorer;
mod finding;
mod port;
mod present;
mod readers;
mod rights;
mod search;
mod site;
mod watching;

use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::Hello;
use test_support::page::Tab;

#[allow(unused_imports)]
pub use self::browser::overview_alarms;

const ACTIONS: &str = "[admin]\nactions = true";

fn with_actions() -> Gateway {
    Setup::fresh().local_anonymous().config(ACTIONS).start()
}

/// A client without a keep-alive, which stays however long a browser takes.
fn patient(id: &str) -> Hello {
    Hello {
        keep_alive_s: 0,
        ..Hello::v3(id)
    }
}

pub fn link(gateway: &Gateway) -> String {
    gateway.json("dashboard")["link"].as_str().unwrap().into()
}

/// A tab with all rights.
fn operator(gateway: &Gateway) -> Tab {
    Tab::at(gateway.http()).with_link(&link(gateway))
}

/// Adds a user with these flags of `user add`, and logs it in.
fn user(gateway: &Gateway, name: &str, rights: &str) -> Tab {
    let password = gateway.add_user(name, rights);
    Tab::at(gateway.http()).log_in(&json!({ "user": name, "password": password }))
}

/// One field of each item of an answer, as text.
fn column(answer: &Value, field: &str) -> Vec<String> {
    let items = answer["items"].as_array().unwrap().iter();
    let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
    items.map(|item| text(&item[field])).collect()
}
