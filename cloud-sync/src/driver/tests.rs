//! The status, also while the core is busy, and after a part of the forwarder has ended.

use std::io::Read;
use std::net::{TcpListener, TcpStream};

use edge_site::{AckLevel, AppendRequest, CENTRAL, PartitionPlan, Record, SiteConfig};
use test_support::site::{self, Gateways};
use uplink::Client;

use super::*;
use crate::forwarder::types::ControlAnswer;

/// An uplink at a gateway whose log does not have its cursor, so that it never begins to forward.
fn standing_by() -> (Gateways, Arc<CloudSync>) {
    let gateways = Gateways::open(1, &SiteConfig::default());
    let uplink = start(&gateways.sites[0], "unknown", "central:9092".into());
    (gateways, uplink)
}

fn start(site: &Site, name: &str, address: String) -> Arc<CloudSync> {
    let config = CentralConfig {
        bootstrap: vec![address],
        ..CentralConfig::default()
    };
    let context = Context {
        site: site.clone(),
        cursor: site.cursor(name),
        clock: Arc::default(),
        grown_limit: Box::new(|it| it.max_message_bytes),
        routes: Arc::new(|| Arc::new(routes::Routes::compile("", &[]).unwrap())),
    };
    CloudSync::start(config, context)
}

/// It read the time, waited for the core, and found there what had happened since: a panic.
#[test]
fn a_status_that_waits_for_the_core_is_of_the_time_after_it() {
    let (_gateways, shared) = standing_by();
    let mut core = shared.core();
    let asks = {
        let shared = shared.clone();
        std::thread::spawn(move || shared.status())
    };
    std::thread::sleep(Duration::from_millis(30));
    core.handle_control_answer(ControlAnswer::Configs(vec![]), shared.now());
    drop(core);
    assert!(asks.join().is_ok_and(|status| status.reachable));
}

#[test]
fn a_panic_is_told_in_the_status_until_a_restart() {
    let (_gateways, shared) = standing_by();
    assert_eq!(shared.status().failure, None);
    let reader = shared.shell.guard.run("reader", async { panic!("why") });
    let over = smol::future::poll_once(reader);
    assert_eq!(
        smol::block_on(over),
        None,
        "nobody goes on as if it were done"
    );
    let status = shared.status();
    assert!(!status.reachable);
    let failure = status.failure.map(|failure| failure.message);
    let said = "forwarding: stopped: the reader ended by an error of its own";
    assert_eq!(failure.as_deref(), Some(said));
}

/// A gateway whose central only counts who comes: it never answers.
fn forward(site: &Site) -> (Arc<CloudSync>, TcpListener) {
    let central = TcpListener::bind("127.0.0.1:0").unwrap();
    central.set_nonblocking(true).unwrap();
    let address = central.local_addr().unwrap().to_string();
    (start(site, CENTRAL, address), central)
}

fn visitor(central: &TcpListener) -> TcpStream {
    let until = Instant::now() + site::TIMEOUT;
    loop {
        match central.accept() {
            Ok((stream, _)) => return stream,
            Err(_) => assert!(Instant::now() < until, "nobody comes to central"),
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Both would have sent everything.
#[test]
fn the_gateway_that_leads_forwards_and_stops_at_once_when_it_does_not() {
    let gateways = Gateways::open(3, &SiteConfig::default());
    let leader = gateways.leader();
    smol::block_on(gateways.sites[leader].ensure_topic("mqtt")).unwrap();
    let running: Vec<_> = gateways.sites.iter().map(forward).collect();
    let mut stream = visitor(&running[leader].1);
    for (number, (_, central)) in running.iter().enumerate() {
        assert!(number == leader || central.accept().is_err());
    }
    gateways.cut(leader);
    let next = gateways.leader();
    assert_ne!(next, leader);
    visitor(&running[next].1);
    stream.set_nonblocking(false).unwrap();
    stream.set_read_timeout(Some(site::TIMEOUT)).unwrap();
    // Its queries, and then the end.
    while stream.read(&mut [0; 1024]).unwrap() > 0 {}
}

#[test]
fn the_batches_of_a_plan_that_cannot_be_read_are_counted_and_named() {
    let gateways = Gateways::open(1, &SiteConfig::default());
    let site = &gateways.sites[gateways.leader()];
    smol::block_on(async {
        let tp = site.ensure_topic("t").await.unwrap().partition(0);
        let records = AppendRequest::records(vec![(tp, Record::default()); 9], AckLevel::Disk);
        site.append(records).await.unwrap().await.unwrap();
        let cursor = site.cursor(CENTRAL);
        let plan = PartitionPlan::new(vec![(0, 2), (2, 4), (4, 7)], vec![99].into());
        let (term, plans) = (cursor.plans().await.unwrap().term, vec![(tp, Some(plan))]);
        cursor.plan(term, vec![(tp, 2)], plans, true).await.unwrap();
    });
    let (forwarder, central) = forward(site);
    visitor(&central);
    let report = forwarder.status();
    assert_eq!(report.perhaps_twice, 5);
    let named = "5 records of t[0] at offsets 2 to 6 may arrive twice";
    assert!(report.alarms.iter().any(|it| it.message.contains(named)));
}
