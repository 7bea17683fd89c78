//! A Kafka client that sends what it is told and nothing else: no retry, no choice of versions.
//!
//! [`topics`] has the requests about records, [`groups`] those about groups and transactions.
//! The bench uses it, too. Real clients are in the group `kafka`.

pub mod groups;
pub mod topics;

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use kafka_wire::Bytes;
use kafka_wire::protocol::*;

/// An answer may take so long before a test gives up.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// One connection.
pub struct Client {
    stream: TcpStream,
    /// Correlation ids of the last request and of the last answer.
    sent: i32,
    answered: i32,
}

/// The reason why no frame came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Closed,
    Silent,
}

/// A string of the protocol.
pub fn text(text: &str) -> KafkaString {
    text.to_owned().into()
}

/// These bytes with their size in front.
pub fn framed(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// A whole request, with its size.
pub fn frame_of<R: Request>(version: i16, request: &R) -> Vec<u8> {
    request_frame(version, 0, Some("raw"), request)
        .unwrap()
        .into()
}

impl Client {
    pub fn connect(address: SocketAddr) -> Client {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT).expect("the Kafka door");
        stream.set_nodelay(true).unwrap();
        Client {
            stream,
            sent: 0,
            answered: 0,
        }
    }

    /// Logs in by PLAIN, and insists on being accepted.
    pub fn log_in(mut self, user: &str, password: &str) -> Client {
        let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
        self.ask(1, &handshake);
        let login = format!("\0{user}\0{password}");
        let login = SaslAuthenticateRequest::default().with_auth_bytes(login.into());
        assert_eq!(self.ask(2, &login).error_code, 0);
        self
    }

    /// Sends a request and waits for its answer.
    #[track_caller]
    pub fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.send(version, request);
        self.receive::<R>(version)
    }

    /// Sends a request; [`Client::receive`] takes its answer.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) {
        self.sent += 1;
        let frame = request_frame(version, self.sent, Some("raw"), request).unwrap();
        self.send_bytes(&frame, TIMEOUT);
    }

    /// The answer to the oldest request that has none yet.
    #[track_caller]
    pub fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        let what = format!("{:?} v{version}", R::KEY);
        let frame = self.frame(TIMEOUT).expect(&what);
        let (correlation_id, response) = parse_response::<R>(version, frame).expect(&what);
        self.answered += 1;
        assert_eq!(correlation_id, self.answered, "{what}: out of order");
        response
    }

    /// Sends any bytes; false if the door closed, or took none of them for that long.
    pub fn send_bytes(&mut self, bytes: &[u8], time: Duration) -> bool {
        self.stream.set_write_timeout(Some(time)).unwrap();
        self.stream.write_all(bytes).is_ok()
    }

    /// The next frame without its size.
    pub fn frame(&mut self, time: Duration) -> Result<Bytes, End> {
        let mut size = [0; 4];
        self.read(&mut size, time)?;
        let mut frame = vec![0; u32::from_be_bytes(size) as usize];
        self.read(&mut frame, TIMEOUT)?;
        Ok(frame.into())
    }

    /// Whether nothing comes for a moment, and the connection stays open.
    pub fn is_waiting(&mut self) -> bool {
        self.frame(Duration::from_millis(200)) == Err(End::Silent)
    }

    fn read(&mut self, to: &mut [u8], time: Duration) -> Result<(), End> {
        self.stream.set_read_timeout(Some(time)).unwrap();
        self.stream
            .read_exact(to)
            .map_err(|error| match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => End::Silent,
                _ => End::Closed,
            })
    }
}
