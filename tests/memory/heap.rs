//! The use of the heap: the number of allocations for a message, and the size of its pages.

use std::io::Write;

use edge_site::{Site, SiteConfig};
use mqtt_door::{BrokerConfig, ListenerConfig};

use crate::allocator::allocations_of_this_thread;
use crate::clients::{clean, crowd, dial, packet};
use test_support::gateway::Setup;
use test_support::mqtt::publish;
use test_support::{proved, scratch_in_memory};

#[test]
fn a_publish_takes_few_allocations_in_the_door() {
    const CLIENTS: usize = 100;
    const ROUNDS: usize = 20;
    let _turn = crate::alone();
    let dir = scratch_in_memory();
    let (site, _) = Site::open(&dir.path().join("data"), SiteConfig::default()).unwrap();
    let mut config = BrokerConfig::default();
    config.mqtt.listener = vec![ListenerConfig {
        address: "127.0.0.1:0".into(),
        ..ListenerConfig::default()
    }];
    let broker = smol::block_on(mqtt_door::start(config, site.clone())).unwrap();
    let connect = || dial(broker.addresses()[0].0);
    let mut clients = Vec::from_iter(crowd(CLIENTS, connect, |at| (clean("dev", at), Vec::new())));
    let message = publish(
        clean("dev", 0).version,
        "plant/temp",
        &[7; 256],
        1,
        false,
        1,
    );
    let mut round = || {
        // Sent from the thread of the doors, which then finds them all at once.
        let mut sockets = std::mem::take(&mut clients);
        let message = message.clone();
        let before;
        (clients, before) = smol::block_on(base::spawn(async move {
            sockets
                .iter_mut()
                .for_each(|it| it.write_all(&message).unwrap());
            (sockets, allocations_of_this_thread())
        }));
        clients
            .iter_mut()
            .for_each(|it| assert_eq!(packet(it).0, 0x40));
        smol::block_on(base::spawn(async { allocations_of_this_thread() })) - before
    };
    let each = (0..ROUNDS).map(|_| round()).min().unwrap() as f64 / CLIENTS as f64;
    smol::block_on(broker.stop());
    smol::block_on(site.stop());
    proved!("a publish takes {each:.1} allocations in the MQTT door");
    assert!(each < 12.0, "{each}");
}

#[test]
fn the_gateway_takes_no_huge_pages() {
    let _turn = crate::alone();
    let gateway = Setup::fresh().start();
    // An emulator does not pass the request on, and kernels before 5.0 do not tell.
    if rustix::thread::transparent_huge_pages_are_disabled().is_ok() {
        assert_ne!(gateway.figure("status", "THP_enabled:"), Some(1));
    }
}
