//! The packets of the tests' MQTT client on asynchronous sockets, of which a load has thousands.

use std::io;
use std::net::SocketAddr;

use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::TcpStream;
use test_support::mqtt::{self, Hello, split_frame};

/// Connects and waits for the welcome.
pub async fn connect(address: SocketAddr, client_id: &str) -> io::Result<TcpStream> {
    open(address, Hello::v3(client_id)).await
}

/// The same with a session that outlives the connection.
pub async fn resume(address: SocketAddr, client_id: &str) -> io::Result<TcpStream> {
    open(address, Hello::v3(client_id).persistent()).await
}

async fn open(address: SocketAddr, mut hello: Hello) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    hello.keep_alive_s = 600;
    stream.write_all(&hello.packet()).await?;
    let mut welcome = [0; 4];
    stream.read_exact(&mut welcome).await?;
    let [0x20, 2, _, 0] = welcome else {
        return Err(io::Error::other(format!("not a welcome: {welcome:02x?}")));
    };
    Ok(stream)
}

/// Subscribes to one filter and waits for the answer. Messages may come before it (MQTT 3.1.1
/// §3.8.4): NATS still has some of the load before this one.
pub async fn subscribe(stream: &mut TcpStream, filter: &str, qos: u8) -> io::Result<()> {
    let mut out = mqtt::subscribe(4, 1, &[(filter, qos)]);
    loop {
        stream.write_all(&std::mem::take(&mut out)).await?;
        let packet = read_packet(stream).await?;
        match split_frame(&packet) {
            Some((0x90, [_, _, 0..=2], _)) => return Ok(()),
            Some((0x32 | 0x3A, ..)) => _ = acknowledge(&packet, &mut out),
            _ => return Err(io::Error::other(format!("not subscribed: {packet:02x?}"))),
        }
    }
}

/// One packet, and no byte of the next one.
async fn read_packet(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; 2];
    stream.read_exact(&mut packet).await?;
    while split_frame(&packet).is_none() {
        packet.push(0);
        let last = packet.len() - 1;
        stream.read_exact(&mut packet[last..]).await?;
    }
    Ok(packet)
}

/// A PUBLISH at QoS 1.
pub fn publish(topic: &str, payload: &[u8], packet_id: u16) -> Vec<u8> {
    mqtt::publish(4, topic, payload, 1, false, packet_id)
}

/// Appends a PUBACK for each whole PUBLISH at QoS 1, and says how many bytes it has read.
pub fn acknowledge(bytes: &[u8], acks: &mut Vec<u8>) -> usize {
    let mut unread = bytes;
    while let Some((first, body, rest)) = split_frame(unread) {
        unread = rest;
        if let (0x32, [high, low, body @ ..]) = (first & 0xF6, body) {
            // The packet id stands behind the topic.
            let at = usize::from(u16::from_be_bytes([*high, *low]));
            acks.extend_from_slice(&[0x40, 2, body[at], body[at + 1]]);
        }
    }
    bytes.len() - unread.len()
}
