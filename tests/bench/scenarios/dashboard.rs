//! Throughput with the five pages of the dashboard open, beside that without.
//!
//! The pages' requests are replayed without a browser, which in real use is on another machine.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use test_support::gateway::ask_on;
use test_support::page::Tab;

use super::fresh;
use crate::Options;
use crate::load::{self, Load};
use crate::payload::Kind;
use crate::peers::gateway::{Setup, data};
use crate::table::Table;

const POLL: Duration = Duration::from_secs(2);
const ROUNDS: usize = 5;
const RATIO_MIN: f64 = 0.97;
const GZIP: &str = "accept-encoding: gzip\r\n";

/// The routes that each page asks beside `status`.
const PAGES: [&[&str]; 5] = [
    &["history"],
    &["view/clients"],
    &["view/topics"],
    &["messages/search", "messages/tree"],
    &["view/doors"],
];

/// `dashboard`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        // The order alternates, so that a machine that drifts favours neither.
        for with_pages in [round % 2 == 0, round % 2 != 0] {
            rates[usize::from(with_pages)].push(measure(options, with_pages)?);
        }
    }
    let mut table = Table::new("dashboard");
    let mut median = |what: &str, rates: &mut Vec<f64>| {
        rates.sort_by(f64::total_cmp);
        let range = format!("{:.0} to {:.0}", rates[0], rates[ROUNDS - 1]);
        table.row(what, rates[ROUNDS / 2], "msg/s", range);
        rates[ROUNDS / 2]
    };
    let without = median("no page open", &mut rates[0]);
    let ratio = median("five pages open", &mut rates[1]) / without;
    let goal = format!(">= {RATIO_MIN} x");
    table.goal("five pages / none", (ratio, "x"), goal, ratio >= RATIO_MIN);
    Ok(table)
}

fn measure(options: &Options, with_pages: bool) -> io::Result<f64> {
    let (gateway, folder) = fresh(options, "dashboard", &Setup::default())?;
    let links = ask_on(data(folder.path()).as_ref(), &["dashboard", "--json"]);
    let links: Value = serde_json::from_str(&links)?;
    let tab = Tab::at(gateway.http).with_link(links["link"].as_str().unwrap_or_default());
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for routes in PAGES.iter().filter(|_| with_pages) {
            let (tab, is_over) = (&tab, &is_over);
            scope.spawn(move || poll(tab, routes, is_over));
        }
        let load = Load::full_speed(gateway.address, Kind::Json, options.seconds);
        let outcome = load::run(load);
        is_over.store(true, Ordering::Relaxed);
        Ok(outcome?.rate())
    })
}

fn poll(tab: &Tab, routes: &[&str], is_over: &AtomicBool) {
    let mut after = Value::Null;
    while !is_over.load(Ordering::Relaxed) {
        for route in ["status"].iter().chain(routes) {
            let question = json!({ "after": after, "open": ["bench"] });
            match *route {
                "messages/search" => after = tab.ok(route, &question)["after"].take(),
                _ => assert_eq!(tab.post(route, &question, GZIP).status, 200, "{route}"),
            }
        }
        std::thread::sleep(POLL);
    }
}
