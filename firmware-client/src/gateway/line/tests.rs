//! Three devices on one wire.

use std::string::String;

use super::*;
use crate::client::Topic;
use crate::{Client, Device, Level};

const KEY: [u8; 16] = [3; 16];
const ADDRESSES: [u8; 4] = [7, 8, 9, 30];

fn answer(line: &mut Line, messages: &mut Vec<(u8, Vec<u8>)>) {
    while let Some((address, output)) = line.poll_output() {
        let session = line.session(address).unwrap();
        match output {
            Output::WantKey { .. } => session.handle_key(Some(&KEY)),
            Output::Opened { name, .. } => {
                assert_eq!(name, std::format!("meter-{address}"));
                session.handle_opened(0, 0, 0);
                session.command(1, "rate", &[address]).unwrap();
            }
            Output::Message(message) => {
                session.handle_stored(message.number + 1, Level::Disk, false);
                messages.push((address, message.payload));
            }
            _ => {}
        }
    }
}

fn behind_noise(burst: &[u8]) -> Vec<u8> {
    let noise = burst.first().map(|_| 0xff);
    noise.iter().chain(burst).copied().collect()
}

#[test]
fn a_round_without_news_is_followed_by_a_pause() {
    let name = "meter-7";
    let mut client = Client::new(Device { name, key: KEY }, [7; 8]);
    client.set_address(7);
    let mut line = Line::new(LineRules::default(), &[7], [1; 8], 0);
    let mut turns = 0;
    for now_ms in 0..1000 {
        line.handle_tick(now_ms);
        let down = line.take_bytes();
        turns += usize::from(!down.is_empty());
        client.receive(&down, now_ms);
        let bytes = client.transmit(now_ms).to_vec();
        client.sent(bytes.len());
        line.handle_bytes(now_ms, &bytes);
        client.command_done();
        answer(&mut line, &mut Vec::new());
    }
    assert!(client.is_open() && turns < 60, "{turns} turns");
}

/// Three devices on one wire, and an address at which there is none. Nobody speaks while
/// another one does, and everybody gets through, although a stray byte comes before each burst, as
/// when a transceiver of RS-485 turns round.
#[test]
fn three_devices_share_a_line() {
    let names: Vec<String> = (7..10).map(|at| std::format!("meter-{at}")).collect();
    let mut clients: Vec<Client<'_>> = Vec::new();
    for (name, address) in names.iter().zip(7..) {
        let mut client = Client::new(Device { name, key: KEY }, [address; 8]);
        client.set_address(address);
        client.topic("power").unwrap();
        clients.push(client);
    }
    let mut line = Line::new(LineRules::default(), &ADDRESSES, [1; 8], 0);
    let (mut messages, mut commands) = (Vec::new(), Vec::new());
    for now_ms in 0..20_000 {
        for (client, address) in clients.iter_mut().zip(7u8..) {
            if now_ms % 500 == 0 && now_ms < 10_000 {
                let topic = Topic::by_id(0);
                client
                    .publish(topic, b"", &[address], Level::Disk, now_ms)
                    .unwrap();
            }
        }
        line.handle_tick(now_ms);
        let down = behind_noise(&line.take_bytes());
        clients
            .iter_mut()
            .for_each(|client| client.receive(&down, now_ms));
        let mut speakers = 0;
        for client in &mut clients {
            let bytes = client.transmit(now_ms).to_vec();
            client.sent(bytes.len());
            speakers += usize::from(!bytes.is_empty());
            line.handle_bytes(now_ms, &behind_noise(&bytes));
            if let Some(command) = client.command() {
                commands.push(command.payload.to_vec());
                client.command_done();
            }
        }
        assert!(speakers <= 1, "{speakers} speak at {now_ms}");
        answer(&mut line, &mut messages);
    }
    for address in 7..10 {
        let of_device = messages.iter().filter(|(from, _)| *from == address);
        assert_eq!(of_device.clone().count(), 20);
        assert!(of_device.clone().all(|(_, payload)| payload == &[address]));
    }
    commands.sort();
    assert_eq!(commands, [[7], [8], [9]]);
}
