//! For each kind of thing that a client can make the gateway keep, the gateway's count is within a
//! quarter of what the allocator handed out. The door and the site run in this process.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use door::accounts::{ANONYMOUS, Group};
use door::rights::Rules;
use edge_site::{Site, SiteConfig};
use fastrand::Rng;
use kafka_wire::Compression;
use mqtt_door::{Broker, BrokerConfig, ListenerConfig};

use crate::allocator::live_bytes;
use crate::clients::{
    TIMEOUT, certify, clean, crowd, deep_filters, dial, filters_of, hello, kept, packet,
};
use test_support::mqtt::{Hello, frame, publish, string};
use test_support::{eventually, proved, scratch_in_memory, setting};

const TOLERANCE: f64 = 0.25;

struct Bench {
    site: Site,
    broker: Broker,
    config: BrokerConfig,
    random: Rng,
    /// The clients that stay connected.
    sockets: Vec<TcpStream>,
    /// Each kind with its count divided by the truth.
    ratios: Vec<(&'static str, f64)>,
}

impl Bench {
    fn open(dir: &Path, seed: u64) -> Bench {
        let site_config = SiteConfig {
            compression: Compression::None,
            ..crate::measured_site()
        };
        let (site, _) = Site::open(&dir.join("data"), site_config).unwrap();
        let listener = |tls: bool, websocket| {
            let file = |name| tls.then(|| dir.join("tls").join(name).display().to_string());
            ListenerConfig {
                address: "127.0.0.1:0".into(),
                cert_file: file("server.crt").unwrap_or_default(),
                key_file: file("server.key").unwrap_or_default(),
                websocket,
                ..ListenerConfig::default()
            }
        };
        let mut config = BrokerConfig::default();
        let layers = [(false, false), (true, false), (false, true)];
        config.mqtt.listener = layers.map(|(tls, ws)| listener(tls, ws)).into();
        Bench {
            broker: smol::block_on(mqtt_door::start(config.clone(), site.clone())).unwrap(),
            site,
            config,
            random: Rng::with_seed(seed),
            sockets: Vec::with_capacity(10_000),
            ratios: Vec::with_capacity(100),
        }
    }

    fn address(&self, listener: usize) -> SocketAddr {
        self.broker.addresses()[listener].0
    }

    /// The truth and the count.
    fn bytes(&self) -> (f64, f64) {
        let memory = self.site.memory();
        let counted = memory.kept().bytes() + memory.connections().bytes() + memory.doors().bytes();
        (live_bytes() as f64, counted as f64)
    }

    /// Fills the site's buffers of recent frames with the same frames each time, which have their
    /// own share of the budget.
    fn flush(&self) {
        for _ in 0..220 {
            let filler = self
                .broker
                .publish("filler", vec![7; 40_000].into(), Vec::new(), false);
            smol::block_on(filler).unwrap();
        }
    }

    /// Waits until nothing is allocated or freed any more.
    fn settled_bytes(&self) -> (f64, f64) {
        let (mut last, mut since) = (self.bytes(), Instant::now());
        eventually("the gateway comes to rest", TIMEOUT, || {
            let now = self.bytes();
            if (now.0 - last.0).abs() > 10_000.0 {
                last = now;
                since = Instant::now();
            }
            (since.elapsed() > Duration::from_millis(60)).then_some(now)
        })
    }

    /// Measures what `make` leaves behind.
    fn measure(&mut self, kind: &'static str, make: impl FnOnce(&mut Bench)) {
        let before = self.settled_bytes();
        make(self);
        self.flush();
        // On a slow machine the door may still be at work.
        let until = Instant::now() + Duration::from_secs(20);
        let (truth, ratio) = loop {
            let after = self.settled_bytes();
            let (truth, counted) = (after.0 - before.0, after.1 - before.1);
            if (counted / truth - 1.0).abs() <= TOLERANCE || Instant::now() > until {
                break (truth, counted / truth);
            }
        };
        println!("{kind}: {truth} bytes, the count is {ratio:.2} of that");
        assert!(truth.abs() > 300_000.0, "too little to measure: {kind}");
        self.ratios.push((kind, ratio));
    }

    /// Clients that stay connected; gives them back for more.
    fn connect(
        &mut self,
        count: usize,
        mut client: impl FnMut(usize, &mut Rng) -> (Hello, Vec<String>),
    ) -> &mut [TcpStream] {
        let (address, first) = (self.address(0), self.sockets.len());
        let client = |number| client(first + number, &mut self.random);
        self.sockets.extend(crowd(count, || dial(address), client));
        &mut self.sockets[first..]
    }

    /// So many of the last clients go, and their sessions stay.
    fn leave(&mut self, count: usize) {
        let away = self.broker.stats().sessions_away + count as u64;
        self.sockets.truncate(self.sockets.len() - count);
        let are_away = || (self.broker.stats().sessions_away == away).then_some(());
        eventually("they are away", TIMEOUT, are_away);
    }

    /// Sessions whose clients are away.
    fn absent(&mut self, count: usize, mut filters: impl FnMut(usize, &mut Rng) -> Vec<String>) {
        let first = self.broker.stats().sessions as usize;
        for first in (first..first + count).step_by(100) {
            let mut numbers = first..;
            self.connect(count.min(100), |_, random| {
                let number = numbers.next().unwrap();
                (kept("absent", number), filters(number, random))
            });
            self.leave(count.min(100));
        }
    }
}

fn plain(number: usize) -> Hello {
    clean("client", number)
}

fn text(random: &mut Rng, lengths: std::ops::Range<usize>) -> String {
    let length = random.usize(lengths);
    std::iter::repeat_with(|| random.alphanumeric())
        .take(length)
        .collect()
}

#[test]
fn the_count_is_within_a_quarter_of_the_truth_for_every_kind() {
    crate::in_own_process(measure_all);
}

fn measure_all() {
    let (dir, seed) = (scratch_in_memory(), setting("EDGE_SEED", 24));
    let dial_tls = certify(dir.path());
    let mut bench = Bench::open(dir.path(), seed);
    bench.connect(1, |number, _| (plain(number), Vec::new()));
    bench.flush();
    connections(&mut bench);
    bench.measure("TLS connections", |bench| {
        let address = bench.address(1);
        let clients = crowd(100, || dial_tls(address), |n| (clean("tls", n), vec![]));
        bench.sockets.extend(clients.map(|one| one.sock));
    });
    // Their number nearly doubles, so the growth of the tables that they share is always included.
    bench.measure("WebSocket connections", |bench| {
        for number in 0..1000 {
            bench.sockets.push(websocket(bench.address(2), number));
        }
    });
    subscriptions(&mut bench);
    sessions(&mut bench);
    buffers(&mut bench);
    bench.measure("ended sessions", |bench| {
        smol::block_on(bench.broker.kick("absent-*", true));
    });
    rights(&mut bench);
    let is_off = |(_, ratio): &&(_, f64)| (ratio - 1.0).abs() > TOLERANCE;
    let off: Vec<_> = bench.ratios.iter().filter(is_off).collect();
    assert!(off.is_empty(), "EDGE_SEED={seed}: {off:?}");
    let kinds = bench.ratios.len();
    proved!("{kinds} kinds of memory are counted within 25 % of the truth");
}

fn connections(bench: &mut Bench) {
    bench.measure("connections", |bench| {
        bench.connect(400, |number, _| (plain(number), Vec::new()));
    });
    bench.measure("long client ids", |bench| {
        bench.connect(200, |_, random| {
            (hello(&text(random, 900..1024), false), Vec::new())
        });
    });
    // Storing wills also leaves up to a megabyte allocated that does not grow with their number.
    bench.measure("wills", |bench| {
        bench.connect(600, |number, random| {
            let will = text(random, 5000..30_000);
            (plain(number).will("gone", &will, 0, false), Vec::new())
        });
    });
}

fn websocket(address: SocketAddr, number: usize) -> TcpStream {
    let mut socket = dial(address);
    let request = "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
                   Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
                   Sec-WebSocket-Protocol: mqtt\r\n\r\n";
    socket.write_all(request.as_bytes()).unwrap();
    let mut answer = [0; 512];
    assert!(socket.read(&mut answer).unwrap() > 0 && answer.starts_with(b"HTTP/1.1 101"));
    let connect = clean("browser", number).packet();
    let head = [0x82, 0x80 | connect.len() as u8, 0, 0, 0, 0];
    socket.write_all(&[&head[..], &connect].concat()).unwrap();
    assert_eq!(packet(&mut socket), (0x82, vec![0x20, 2, 0, 0]));
    socket
}

fn subscriptions(bench: &mut Bench) {
    bench.measure("filters of their own", |bench| {
        bench.connect(60, |n, random| {
            (plain(n), filters_of(n, random.usize(50..150)))
        });
    });
    bench.measure("the same filters", |bench| {
        bench.connect(100, |number, _| (plain(number), filters_of(0, 100)));
    });
    bench.measure("shared groups that are served", |bench| {
        let group = |number, at| format!("$share/g{number}-{at}/jobs/{at}");
        bench.connect(10, |n, _| {
            (plain(n), (0..50).map(|at| group(n, at)).collect())
        });
    });
    bench.measure("retained topics", |bench| {
        let topics: Vec<_> = (0..10_000)
            .map(|_| text(&mut bench.random, 20..60))
            .collect();
        let socket = &mut bench.sockets[0];
        for some in topics.chunks(1000) {
            let ids = (1..).zip(some);
            let all = ids.flat_map(|(id, topic)| publish(4, topic, b"1", 1, true, id));
            socket.write_all(&all.collect::<Vec<_>>()).unwrap();
            some.iter().for_each(|_| assert_eq!(packet(socket).0, 0x40));
        }
    });
}

fn sessions(bench: &mut Bench) {
    bench.measure("empty sessions", |bench| {
        bench.absent(1000, |_, _| Vec::new())
    });
    bench.measure("ordinary sessions", |bench| {
        bench.absent(300, |number, random| {
            filters_of(number, random.usize(1..30))
        });
    });
    bench.measure("deep filters", |bench| {
        bench.absent(2, |number, random| {
            deep_filters(number, random.usize(2000..3400))
        });
    });
    bench.measure("long filters", |bench| {
        bench.absent(5, |_, random| {
            (0..10).map(|_| text(random, 10_000..20_000)).collect()
        });
    });
    bench.measure("shared groups that wait", |bench| {
        bench.absent(10, |n, _| {
            (0..60).map(|at| format!("$share/w{n}-{at}/jobs")).collect()
        });
    });
    bench.measure("delayed wills", |bench| {
        for number in 0..50 {
            let will = text(&mut bench.random, 5000..30_000);
            bench
                .sockets
                .push(with_delayed_will(bench.address(0), number, &will));
        }
        bench.leave(50);
    });
    bench.measure("marks of QoS 2", |bench| {
        for socket in bench.connect(5, |n, _| (kept("marks", n), Vec::new())) {
            for first in (1..14_000).step_by(500) {
                let all = (first..first + 500).flat_map(|id| publish(4, "q", b"", 2, false, id));
                socket.write_all(&all.collect::<Vec<_>>()).unwrap();
                (0..500).for_each(|_| assert_eq!(packet(socket).0, 0x50));
            }
        }
        bench.leave(5);
    });
    bench.measure("unacknowledged messages", |bench| {
        let client = |n, _: &mut Rng| (kept("mute", n), vec!["mute".into()]);
        let sockets = bench.connect(40, client);
        let all = (1..=250).flat_map(|id| publish(4, "mute", b"", 1, false, id));
        sockets[0].write_all(&all.collect::<Vec<_>>()).unwrap();
        for socket in sockets {
            let packets = std::iter::repeat_with(|| packet(socket).0);
            assert_eq!(
                packets.filter(|first| *first == 0x32).take(250).count(),
                250
            );
        }
        bench.leave(40);
        // The open messages reach the site's state a moment later, and belong to this kind.
        let are_noted = |state: &edge_site::state::State| {
            let sessions = state.clients.iter();
            sessions.filter(|(_, it)| it.deliveries.is_some()).count() >= 40
        };
        eventually("the log has them", TIMEOUT, || {
            smol::block_on(bench.site.ask(are_noted))
                .unwrap()
                .then_some(())
        });
    });
    bench.measure("backlogs", |bench| {
        bench.absent(200, |_, _| vec!["news".into()]);
        for _ in 0..bench.random.usize(70..120) {
            smol::block_on(bench.broker.publish("news", "x".into(), Vec::new(), false)).unwrap();
        }
    });
}

/// A client of MQTT 5 whose session and will wait for an hour.
fn with_delayed_will(address: SocketAddr, number: usize, will: &str) -> TcpStream {
    let hour = |property: u8| [5, property, 0, 0, 0x0e, 0x10];
    let (id, topic) = (string(&format!("dying-{number}")), string("gone"));
    let head = [&string("MQTT")[..], &[5, 0x04, 0, 0], &hour(0x11), &id].concat();
    let body = [&head[..], &hour(0x18), &topic, &string(will)].concat();
    let mut socket = dial(address);
    socket.write_all(&frame(0x10, &body)).unwrap();
    assert_eq!(packet(&mut socket).1[1], 0);
    socket
}

fn buffers(bench: &mut Bench) {
    bench.measure("topic aliases", |bench| {
        let topic = text(&mut bench.random, 5000..20_000);
        let client = |number, _: &mut Rng| {
            (
                Hello {
                    version: 5,
                    ..plain(number)
                },
                Vec::new(),
            )
        };
        for socket in bench.connect(20, client) {
            for alias in 1..=10 {
                let body = [&string(&topic)[..], &[0, alias, 3, 35, 0, alias]].concat();
                socket.write_all(&frame(0x32, &body)).unwrap();
                assert_eq!(packet(socket).0, 0x40);
            }
        }
    });
    bench.measure("routes of a client's topics", |bench| {
        for socket in bench.connect(60, |number, _| (plain(number), Vec::new())) {
            let topics = (1..).zip(filters_of(99_999, 60));
            let all = topics.flat_map(|(id, topic)| publish(4, &topic, b"1", 1, false, id));
            socket.write_all(&all.collect::<Vec<_>>()).unwrap();
            (0..60).for_each(|_| assert_eq!(packet(socket).0, 0x40));
        }
    });
    bench.measure("half-sent packets", |bench| {
        let whole = publish(4, "half", &vec![0; 900_000], 1, false, 1);
        for _ in 0..20 {
            let sent = bench.random.usize(50_000..400_000);
            let socket = &mut bench.connect(1, |number, _| (plain(number), Vec::new()))[0];
            socket.write_all(&whole[..sent]).unwrap();
        }
    });
}

fn rights(bench: &mut Bench) {
    let own = (0..40).map(|at| format!("plant/%c/signal-{at}/#"));
    let rules = Rules {
        publish: own.clone().collect(),
        subscribe: own.collect(),
        ..Rules::default()
    };
    let group = Group {
        rules,
        ..Group::default()
    };
    let groups = [(ANONYMOUS.to_owned(), group.into())];
    let (accounts, before) = (&bench.config.accounts, bench.settled_bytes().0);
    accounts.update(|tables| tables.groups = std::sync::Arc::new(groups.into()));
    // The door wakes all connected clients for the new rules, and serves a new one after them.
    let has_begun = || (bench.bytes().0 > before + 1e6).then_some(());
    eventually("the clients get the new rules", TIMEOUT, has_begun);
    bench.connect(1, |number, _| (plain(number), Vec::new()));
    bench.measure("rights", |bench| {
        bench.connect(200, |number, _| (plain(number), Vec::new()));
    });
}
