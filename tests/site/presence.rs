//! Presence and quotas in a site, whose clients move between its gateways.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, all_may_fail, leads};
use test_support::mqtt::{Client, Hello};
use test_support::presence::{PRESENCE, await_state, equals_clients, history};
use test_support::{eventually, needs_uptime, proved, seed, wait_until};

fn settings(more: &str) -> String {
    format!("[mqtt]\n{PRESENCE}will_after_s = 2\n{more}\n")
}

/// A client that is not closed when time jumps.
fn patient(id: &str, is_kept: bool) -> Hello {
    let mut hello = Hello::v3(id);
    (hello.keep_alive_s, hello.clean) = (0, !is_kept);
    hello
}

fn await_truth(gateways: &[&Gateway]) {
    let begun = Instant::now();
    while let Err(why) = equals_clients(gateways) {
        assert!(begun.elapsed() < AGREED, "{why}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn a_client_that_moves_stays_online_and_one_of_a_lost_gateway_does_not() {
    needs_uptime!();
    let network = Network::new();
    let mut gateways = Vec::from(network.site::<3>(|number| network.start(number, &settings(""))));
    all_may_fail(&gateways[0], 3);
    gateways.sort_by_key(leads);
    let mut mover = Vec::new();
    for (at, gateway) in gateways.iter().enumerate() {
        mover.push(gateway.connect(&patient("mover", false)));
        wait_until("the move", AGREED, || {
            history(gateway, "mover").len() == at + 1
        });
    }
    let _stranded = gateways[0].connect(&patient("stranded", true));
    let name = await_state(&gateways[1], "stranded", "online")["gateway"].take();
    gateways.remove(0).kill9();
    assert_eq!(
        await_state(&gateways[0], "stranded", "gateway_lost")["gateway"],
        name
    );
    network.machines.run_for(Duration::from_secs(10), &gateways);
    await_truth(&[&gateways[0], &gateways[1]]);
    assert_eq!(history(&gateways[0], "mover"), ["online"; 3]);
}

#[test]
fn after_a_thousand_moves_and_some_kills_presence_equals_clients() {
    let (network, mut rng) = (Network::new(), fastrand::Rng::with_seed(seed()));
    let settings = settings("presence_delay_s = 1");
    let site = network.site::<3>(|number| network.start(number, &settings));
    all_may_fail(&site[0], 3);
    let mut gateways = site.map(Some);
    let mut clients = BTreeMap::<usize, Client>::new();
    for step in 1..=1000 {
        let (number, place) = (rng.usize(..40), rng.usize(..3));
        match step % 200 {
            100 => gateways[place].take().unwrap().kill9(),
            160 => {
                let dead = gateways.iter().position(Option::is_none).unwrap();
                gateways[dead] = Some(network.start(dead as u8 + 1, &settings));
            }
            _ => {}
        }
        // The old connection says good-bye, breaks, or stays until it is taken over.
        let mut old = clients.remove(&number);
        match rng.u8(..3) {
            0 => old.take().into_iter().for_each(Client::disconnect),
            1 => old = None,
            _ => {}
        }
        if let Some(gateway) = gateways[place].as_ref().filter(|_| rng.u8(..5) > 0) {
            let hello = patient(&format!("c{number}"), number % 2 == 0);
            if let Ok((client, _)) = Client::try_resume(gateway.mqtt(), &hello) {
                clients.insert(number, client);
            }
        }
        drop(old);
    }
    let gateways = gateways.map(Option::unwrap);
    all_may_fail(&gateways[0], 3);
    // The clients of the last power cut have had their two minutes.
    network
        .machines
        .run_for(Duration::from_secs(120), &gateways);
    await_truth(&gateways.each_ref());
    let online = clients
        .values_mut()
        .filter_map(|it| it.is_alive().then_some(()));
    let online = online.count();
    assert!(online >= 10, "{online} clients are left");
    proved!("1,000 moves and 5 kills at three gateways: {online} clients online, as presence says");
}

#[test]
fn a_quota_that_is_set_at_one_gateway_holds_at_the_other() {
    let network = Network::new();
    let (first, second) = network.pair("");
    let first_of = |gateway: &Gateway, command, count: usize| {
        eventually("the changes arrive", AGREED, || {
            let rows = gateway.json(command);
            rows.get(count - 1).map(|_| rows[0].clone())
        })
    };
    let password = second.add_user("anna", "--connections 1");
    for gateway in [&first, &second] {
        let user = first_of(gateway, "user list", 1);
        assert_eq!(user["limits"]["connections"], 1);
    }
    let hello = |id| Hello::v5(id).login("anna", &password);
    let _one_each = (first.connect(&hello("a")), second.connect(&hello("b")));
    assert_eq!(Client::connack_code(first.mqtt(), &hello("c")), 0x97);
    second.json("group set pumps --publish pumps/# --connections 2");
    second.json("group set valves --publish valves/#");
    assert_eq!(first_of(&first, "group list", 2)["quota"]["connections"], 2);
}
