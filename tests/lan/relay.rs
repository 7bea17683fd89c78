//! A router before each gateway that passes UDP on, late. Not every kernel has `netem`.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use smol::net::UdpSocket;
use smol::{Executor, Timer};

use test_support::lan::{CLIENTS, Lan};

/// The relay. Dropped, it ends.
pub struct Relay {
    _runs: smol::channel::Sender<()>,
}

impl Relay {
    /// A line of `[site]`: the gateways are reached by way of the relay.
    pub fn setting() -> String {
        format!("addresses = [\"{}:500{{place}}\"]\n", Lan::address(CLIENTS))
    }

    /// Delays each packet to and from so many gateways.
    pub fn start(lan: &Lan, gateways: u8, delay: Duration) -> Relay {
        let (runs, ended) = smol::channel::bounded(1);
        let enter = lan.entrance(CLIENTS);
        std::thread::spawn(move || {
            enter();
            let tasks = Executor::new();
            (1..=gateways).for_each(|place| tasks.spawn(pass(place, delay)).detach());
            let _ = smol::block_on(tasks.run(ended.recv()));
        });
        Relay { _runs: runs }
    }
}

fn bind(port: u16) -> UdpSocket {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port));
    socket.unwrap().try_into().unwrap()
}

/// Each caller gets a socket of its own towards the gateway, on which the answers come.
async fn pass(place: u8, delay: Duration) {
    let (front, mut packet) = (bind(5000 + u16::from(place)), [0; 2048]);
    let gateway = SocketAddr::from((Lan::address(place), 4883));
    let mut callers = HashMap::new();
    while let Ok((bytes, caller)) = front.recv_from(&mut packet).await {
        let (back, _answers) = callers.entry(caller).or_insert_with(|| {
            let back = bind(0);
            let answers = answer(back.clone(), front.clone(), caller, delay);
            (back, smol::spawn(answers))
        });
        send_late(back, &packet[..bytes], gateway, delay);
    }
}

async fn answer(back: UdpSocket, front: UdpSocket, caller: SocketAddr, delay: Duration) {
    let mut packet = [0; 2048];
    while let Ok((bytes, _)) = back.recv_from(&mut packet).await {
        send_late(&front, &packet[..bytes], caller, delay);
    }
}

fn send_late(by: &UdpSocket, packet: &[u8], to: SocketAddr, delay: Duration) {
    let (by, packet, due) = (by.clone(), packet.to_vec(), Timer::after(delay));
    let send = async move {
        due.await;
        by.send_to(&packet, to).await
    };
    smol::spawn(send).detach();
}
