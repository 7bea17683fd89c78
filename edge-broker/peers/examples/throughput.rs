//! Measures the throughput of a link between two gateways in one process, and the latency of the
//! control lane under that load.
//!
//! ```text
//! SMOL_THREADS=2 cargo run --release -p peers --example throughput [SECONDS] [MESSAGE_BYTES]
//! ```
#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use peers::{Event, Identity, Lane, Links, LinksConfig, Peer};
use smol::channel::bounded;

fn main() {
    let arg = |n, default| {
        std::env::args()
            .nth(n)
            .map_or(default, |a| a.parse().unwrap())
    };
    let (seconds, message_bytes) = (arg(1, 5), arg(2, 256 << 10));
    let folder = std::env::temp_dir().join(format!("throughput-{}", std::process::id()));
    let identities = [1, 2].map(|id| Identity::open(&folder.join(id.to_string())).unwrap());
    std::fs::remove_dir_all(&folder).unwrap();

    // The second gateway counts the bytes on the Raft lane. Control messages go in both directions.
    let received = Arc::new(AtomicU64::new(0));
    let [(up, is_up), (answered, answers)] = [bounded(2), bounded(2)];
    let open = |store_id: u64| {
        let (received, up, answered) = (received.clone(), up.clone(), answered.clone());
        let hear = move |event| match event {
            Event::Up { .. } => drop(up.try_send(())),
            Event::Down { .. } => println!("the link has ended"),
            Event::Message {
                lane: Lane::Raft,
                message,
                ..
            } => {
                received.fetch_add(message.len() as u64, Relaxed);
            }
            Event::Message { .. } => drop(answered.try_send(())),
        };
        let config = LinksConfig {
            listen: "127.0.0.1:0".parse().unwrap(),
            identity: identities[store_id as usize - 1].clone(),
            site_id: 1,
            store_id,
        };
        Links::open(&config, hear, |_, _, request| async { request }).unwrap()
    };
    let links = [open(1), open(2)];
    for (own, other) in [(0, 1), (1, 0)] {
        links[own].set_peers(vec![Peer {
            store_id: other as u64 + 1,
            key: identities[other].key(),
            addresses: vec![links[other].listen_addr().to_string()],
        }]);
    }

    smol::block_on(async {
        is_up.recv().await.unwrap();
        is_up.recv().await.unwrap();
        let (begun, message) = (Instant::now(), Bytes::from(vec![7; message_bytes]));
        let time = Duration::from_secs(seconds as u64);
        let load = async {
            while begun.elapsed() < time {
                if !links[0].send(2, Lane::Raft, message.clone()) {
                    links[0].ready(2, Lane::Raft).await;
                }
            }
        };
        let ping = async {
            let mut round_trips = Vec::new();
            while begun.elapsed() < time {
                let sent = Instant::now();
                for (own, other) in [(0, 2), (1, 1)] {
                    links[own].send(other, Lane::Control, Bytes::from_static(&[7; 40]));
                    answers.recv().await.unwrap();
                }
                round_trips.push(sent.elapsed());
                smol::Timer::after(Duration::from_millis(5)).await;
            }
            round_trips.sort();
            round_trips
        };
        let ((), round_trips) = smol::future::zip(load, ping).await;
        let rate = received.load(Relaxed) as f64 / 1e6 / begun.elapsed().as_secs_f64();
        let p = |percent: usize| round_trips[round_trips.len() * percent / 100];
        println!("raft lane: {rate:.0} MB/s");
        println!("control lane, round trip: p50 {:?}, p99 {:?}", p(50), p(99));
    });
}
