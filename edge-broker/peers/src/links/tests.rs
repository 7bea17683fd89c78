//! Links over loopback sockets.

use std::net::UdpSocket;
use std::time::Duration;

use smol::channel::{Receiver, unbounded};
use smol::{Timer, block_on};

use super::*;
use crate::RequestError;

const SITE: u128 = 0x51;

/// A gateway of the test, and everything that it hears.
#[derive(Debug)]
struct Gateway {
    store_id: u64,
    identity: Identity,
    links: Links,
    heard: Receiver<Event>,
}

fn identity() -> Identity {
    Identity::open(tempfile::tempdir().unwrap().path()).unwrap()
}

impl Gateway {
    fn open(store_id: u64, identity: &Identity, listen: SocketAddr) -> Gateway {
        let (hear, heard) = unbounded();
        let config = LinksConfig {
            listen,
            identity: identity.clone(),
            site_id: SITE,
            store_id,
        };
        let hear = move |event| drop(hear.try_send(event));
        let answer = |_, _, request| async { request };
        Gateway {
            store_id,
            identity: identity.clone(),
            links: Links::open(&config, hear, answer).unwrap(),
            heard,
        }
    }

    fn new(store_id: u64) -> Gateway {
        Gateway::open(store_id, &identity(), free())
    }

    /// The same key and address.
    async fn restart(self) -> Gateway {
        let listen = self.links.listen_addr();
        self.links.close().await;
        Gateway::open(self.store_id, &self.identity, listen)
    }

    fn peer(&self) -> Peer {
        peer(self.store_id, &self.identity, self.links.listen_addr())
    }

    /// The next event, which has to come.
    async fn hears(&self) -> Event {
        let event = base::within(Duration::from_secs(20), self.heard.recv()).await;
        event.expect("nothing is heard").unwrap()
    }

    /// Waits until all these are linked.
    async fn meets(&self, mut peers: Vec<u64>) {
        while !peers.is_empty() {
            match self.hears().await {
                Event::Up { peer } => peers.retain(|known| *known != peer),
                Event::Down { peer } => peers.push(peer),
                Event::Message { .. } => {}
            }
        }
    }

    /// A message goes there and arrives.
    async fn reaches(&self, other: &Gateway, lane: Lane, message: &'static str) {
        assert!(self.links.send(other.store_id, lane, message.into()));
        assert_eq!(other.hears().await, event(self.store_id, lane, message));
    }
}

fn peer(store_id: u64, identity: &Identity, at: SocketAddr) -> Peer {
    Peer {
        store_id,
        key: identity.key(),
        addresses: vec![at.to_string()],
    }
}

fn event(peer: u64, lane: Lane, message: &'static str) -> Event {
    let message = message.into();
    Event::Message {
        peer,
        lane,
        message,
    }
}

/// An address that nobody else asks for, not even while its gateway is away.
fn free() -> SocketAddr {
    let [second, third, fourth] = [(); 3].map(|()| fastrand::u8(1..255));
    ([127, second, third, fourth], 4883).into()
}

/// Gateways that start in this order, each knowing all others.
async fn site(order: &[u64]) -> Vec<Gateway> {
    let known = order.iter().map(|store_id| (*store_id, identity(), free()));
    let known: Vec<_> = known.collect();
    let peers: Vec<_> = known
        .iter()
        .map(|(id, key, at)| peer(*id, key, *at))
        .collect();
    let mut gateways = Vec::new();
    for (store_id, identity, at) in &known {
        let gateway = Gateway::open(*store_id, identity, *at);
        gateway.links.set_peers(peers.clone());
        gateways.push(gateway);
        Timer::after(Duration::from_millis(20)).await;
    }
    for gateway in &gateways {
        let others = order.iter().filter(|id| **id != gateway.store_id);
        gateway.meets(others.copied().collect()).await;
    }
    gateways
}

#[test]
fn gateways_find_each_other_whatever_the_order_of_their_start() {
    for order in [&[1, 2][..], &[2, 1], &[1, 2, 3], &[3, 2, 1]] {
        block_on(async {
            let site = site(order).await;
            for (at, one) in site.iter().enumerate() {
                for other in site.iter().skip(at + 1) {
                    one.reaches(other, Lane::Raft, "there").await;
                    other.reaches(one, Lane::Control, "and back").await;
                }
            }
        });
    }
}

#[test]
fn of_two_calls_that_cross_one_stays_and_carries_all_in_order() {
    for _ in 0..10 {
        block_on(async {
            let pair = [Gateway::new(1), Gateway::new(2)];
            pair[0].links.set_peers(vec![pair[1].peer()]);
            pair[1].links.set_peers(vec![pair[0].peer()]);
            pair[0].meets(vec![2]).await;
            pair[1].meets(vec![1]).await;
            Timer::after(Duration::from_millis(100)).await;
            let calm = pair.iter().all(|gateway| gateway.heard.is_empty());
            assert!(calm, "the link changed after both had it");
            for number in 0..1000_u32 {
                let message = Bytes::from(number.to_be_bytes().to_vec());
                assert!(pair[0].links.send(2, Lane::HandIn, message));
            }
            for number in 0..1000_u32 {
                let Event::Message { message, .. } = pair[1].hears().await else {
                    panic!("no message");
                };
                assert_eq!(*message, number.to_be_bytes());
            }
        });
    }
}

#[test]
fn a_gateway_that_restarts_is_linked_again() {
    block_on(async {
        let [one, two] = <[Gateway; 2]>::try_from(site(&[1, 2]).await).unwrap();
        let two = two.restart().await;
        assert_eq!(one.hears().await, Event::Down { peer: 2 });
        assert!(!one.links.send(2, Lane::Raft, "lost".into()));
        two.links.set_peers(vec![one.peer()]);
        one.meets(vec![2]).await;
        two.meets(vec![1]).await;
        one.reaches(&two, Lane::Raft, "again").await;
        two.reaches(&one, Lane::Raft, "and back").await;
    });
}

#[test]
fn a_member_that_is_removed_is_cut_off() {
    block_on(async {
        let site = site(&[1, 2]).await;
        site[0].links.set_peers(Vec::new());
        assert_eq!(site[0].hears().await, Event::Down { peer: 2 });
        assert_eq!(site[1].hears().await, Event::Down { peer: 1 });
        let stranger = Stranger::calls(&site[0], &site[1].identity).await;
        assert!(stranger.hears_why().await.contains("no member"));
    });
}

/// One who holds a key and says what it likes.
struct Stranger {
    port: Arc<Port>,
    connection: Connection,
}

impl Stranger {
    async fn calls(gateway: &Gateway, identity: &Identity) -> Stranger {
        Stranger::calls_from(Arc::new(Port::open_to_dial(identity).unwrap()), gateway).await
    }

    async fn calls_from(port: Arc<Port>, gateway: &Gateway) -> Stranger {
        let at = gateway.links.listen_addr().to_string();
        let key = Some(gateway.identity.key());
        let (connection, _) = port.dial(&at, LINK, key).await.unwrap();
        Stranger { port, connection }
    }

    /// A member with store 9, which greets as it should.
    async fn joins(gateway: &Gateway, identity: &Identity) -> Stranger {
        let nowhere = Vec::new();
        gateway.links.set_peers(vec![Peer {
            store_id: 9,
            key: identity.key(),
            addresses: nowhere,
        }]);
        let member = Stranger::calls(gateway, identity).await;
        crate::port::raise_receive_window(&member.connection);
        member.greets(SITE, 9).await;
        assert_eq!(gateway.hears().await, Event::Up { peer: 9 });
        member
    }

    async fn greets(&self, site_id: u128, store_id: u64) {
        let greeting = [&site_id.to_be_bytes()[..], &store_id.to_be_bytes()].concat();
        let mut stream = self.says(&greeting).await;
        stream.finish().unwrap();
    }

    async fn says(&self, bytes: &[u8]) -> quinn::SendStream {
        let mut stream = self.connection.open_uni().await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream
    }

    async fn hears_why(&self) -> String {
        let ended = base::within(Duration::from_secs(10), self.connection.closed()).await;
        ended.expect("the connection stays open").to_string()
    }
}

#[test]
fn a_foreign_key_is_refused_on_both_sides() {
    block_on(async {
        let [one, two] = [Gateway::new(1), Gateway::new(2)];
        let stranger = Stranger::calls(&one, &two.identity).await;
        assert!(stranger.hears_why().await.contains("no member"));
        let port = &one.links.own.port;
        let at = two.links.listen_addr().to_string();
        let refused = port.dial(&at, LINK, Some(one.identity.key())).await;
        assert_eq!(
            refused.unwrap_err(),
            RequestError::OtherKey(two.identity.key())
        );
    });
}

#[test]
fn a_member_of_another_site_or_with_another_store_is_refused() {
    block_on(async {
        for (site_id, store_id, why) in [(SITE + 1, 9, "another site"), (SITE, 8, "another store")]
        {
            let gateway = Gateway::new(1);
            let identity = identity();
            let named = peer(9, &identity, free());
            gateway.links.set_peers(vec![named]);
            let member = Stranger::calls(&gateway, &identity).await;
            member.greets(site_id, store_id).await;
            let heard = member.hears_why().await;
            assert!(heard.contains(why), "{heard}");
            assert!(gateway.heard.is_empty());
        }
    });
}

#[test]
fn a_peer_that_lost_its_link_replaces_it() {
    block_on(async {
        let (gateway, identity) = (Gateway::new(1), identity());
        let dead = Stranger::joins(&gateway, &identity).await;
        let early = Stranger::calls_from(dead.port.clone(), &gateway).await;
        early.greets(SITE, 9).await;
        assert!(early.hears_why().await.contains("another link"));
        Timer::after(Duration::from_millis(2100)).await;
        let alive = Stranger::calls_from(dead.port.clone(), &gateway).await;
        alive.greets(SITE, 9).await;
        assert_eq!(gateway.hears().await, Event::Down { peer: 9 });
        assert_eq!(gateway.hears().await, Event::Up { peer: 9 });
        assert!(dead.hears_why().await.contains("another link"));
    });
}

#[test]
fn only_a_newer_list_tells_a_gateway_that_it_was_removed() {
    block_on(async {
        let [one, two] = [Gateway::new(1), Gateway::new(2)];
        one.links.set_revision(7);
        two.links.set_revision(8);
        two.links.set_peers(vec![one.peer()]);
        let refusals = two.links.refusals();
        let early = base::within(Duration::from_secs(1), refusals.recv()).await;
        assert_eq!(
            early, None,
            "the first has only missed that the second joined"
        );
        one.links.set_revision(9);
        let refusal = base::within(Duration::from_secs(20), refusals.recv()).await;
        assert_eq!(refusal, Some(Ok(Refusal::Removed)));
    });
}

#[test]
fn a_peer_at_another_address_replaces_a_link_only_if_that_is_silent() {
    block_on(async {
        let site = site(&[1, 2]).await;
        let copy = Gateway::open(2, &site[1].identity, free());
        copy.links.set_peers(vec![site[0].peer()]);
        let refusals = copy.links.refusals();
        while refusals.is_empty() {
            site[1].reaches(&site[0], Lane::Control, "hello").await;
            Timer::after(Duration::from_millis(100)).await;
        }
        assert_eq!(refusals.try_recv(), Ok(Refusal::Duplicate));
        copy.meets(vec![1]).await;
    });
}

#[test]
fn a_full_lane_refuses_and_recovers_while_others_go_on() {
    block_on(async {
        let gateway = Gateway::new(1);
        let slow = Stranger::joins(&gateway, &identity()).await;
        let piece = Bytes::from(vec![7; 256 << 10]);
        let mut sent = 0;
        while gateway.links.send(9, Lane::Copy, piece.clone()) {
            sent += 1;
            if sent == 4 {
                // These fill the queue by themselves if the writer has not had its turn yet.
                let room = gateway.links.ready(9, Lane::Copy);
                base::within(Duration::from_secs(10), room).await;
            }
            // The writer fills the window of the stream, and then the queue fills.
            Timer::after(Duration::from_millis(20)).await;
        }
        assert!((5..=10).contains(&sent), "{sent} pieces");
        assert!(gateway.links.send(9, Lane::Control, "alive".into()));
        let _greeting = slow.connection.accept_uni().await.unwrap();
        let mut copy = slow.connection.accept_uni().await.unwrap();
        let mut control = slow.connection.accept_uni().await.unwrap();
        let mut heard = [0; 10];
        control.read_exact(&mut heard).await.unwrap();
        assert_eq!(heard, *b"\0\0\0\0\x05alive");
        let mut all = vec![0; 1 + sent * (4 + piece.len())];
        copy.read_exact(&mut all).await.unwrap();
        gateway.links.ready(9, Lane::Copy).await;
        assert!(gateway.links.send(9, Lane::Copy, piece));
        drop(slow);
        gateway.links.ready(9, Lane::Copy).await;
    });
}

#[test]
fn lies_end_the_link_of_the_liar_only() {
    let lies: [(&[u8], &str); 4] = [
        (&[9], "no lane 9"),
        (&[0, 0, 16, 0, 1], "1048577 bytes"),
        (&[1, 255, 255, 255, 255], "4294967295 bytes"),
        (&[4, 0, 0], "a lane ended"),
    ];
    block_on(async {
        for (lie, why) in lies {
            let ([one, two], identity) = ([1, 2].map(Gateway::new), identity());
            let liar = Stranger::joins(&one, &identity).await;
            two.links.set_peers(vec![one.peer()]);
            let named = peer(9, &identity, free());
            one.links.set_peers(vec![named, two.peer()]);
            one.meets(vec![2]).await;
            liar.says(lie).await.finish().unwrap();
            let heard = liar.hears_why().await;
            assert!(heard.contains(why), "{heard}");
            assert_eq!(one.hears().await, Event::Down { peer: 9 });
            two.meets(vec![1]).await;
            two.reaches(&one, Lane::Raft, "as before").await;
        }
    });
}

#[test]
fn a_message_that_never_ends_and_garbage_hold_up_nobody() {
    block_on(async {
        let gateway = Gateway::new(1);
        let member = Stranger::joins(&gateway, &identity()).await;
        let _endless = member.says(&[1, 0, 16, 0, 0, 7, 7, 7]).await;
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        for len in 0..1400 {
            let garbage: Vec<u8> = (0..len).map(|_| fastrand::u8(..)).collect();
            socket
                .send_to(&garbage, gateway.links.listen_addr())
                .unwrap();
        }
        let _control = member.says(b"\0\0\0\0\x05alive").await;
        assert_eq!(gateway.hears().await, event(9, Lane::Control, "alive"));
    });
}

#[test]
fn the_longest_message_arrives_whole() {
    block_on(async {
        let site = site(&[1, 2]).await;
        let len = Lane::Raft.message_bytes_max();
        let long: Bytes = (0..len).map(|at| (at / 1000) as u8).collect();
        assert!(site[0].links.send(2, Lane::Raft, long.clone()));
        let Event::Message { message, .. } = site[1].hears().await else {
            panic!("no message");
        };
        assert!(message == long);
        let longer = Bytes::from(vec![0; len + 1]);
        assert!(!site[0].links.send(2, Lane::Raft, longer));
    });
}

#[test]
fn one_socket_takes_both_kinds_of_addresses_and_requests() {
    block_on(async {
        let any = "[::]:0".parse().unwrap();
        let gateways = [1, 2, 3].map(|id| Gateway::open(id, &identity(), any));
        let port = gateways[0].links.listen_addr().port();
        for (gateway, host) in gateways.iter().skip(1).zip(["127.0.0.1", "[::1]"]) {
            let mut first = gateways[0].peer();
            first.addresses = vec!["no.such.host.invalid:1".into(), format!("{host}:{port}")];
            let mut own = gateway.peer();
            own.addresses.clear();
            gateways[0].links.set_peers(vec![own]);
            gateway.links.set_peers(vec![first]);
            gateway.meets(vec![1]).await;
        }
        let (at, asker) = (format!("localhost:{port}"), &gateways[1].identity);
        let limit = Duration::from_secs(20);
        let asked = crate::ask(&at, None, asker, JOIN, "echo".into(), limit).await;
        assert_eq!(asked, Ok((gateways[0].identity.key(), "echo".into())));
    });
}
