//! A subscriber that behaves like a client library.

use std::net::SocketAddr;
use std::time::Duration;

use test_support::eventually;
use test_support::gateways::AGREED;
use test_support::mqtt::{Client, End, Hello, Packet};

/// A subscriber at QoS 1 that connects again when the gateway closes its connection.
pub struct Reader {
    address: SocketAddr,
    hello: Hello,
    filter: &'static str,
    client: Option<Client>,
}

impl Reader {
    pub fn new(address: SocketAddr, hello: Hello, filter: &'static str) -> Reader {
        let mut reader = Reader {
            address,
            hello,
            filter,
            client: None,
        };
        reader.client();
        reader
    }

    pub fn client(&mut self) -> &mut Client {
        self.client.get_or_insert_with(|| {
            let (mut client, is_present) = eventually("a CONNACK", AGREED, || {
                Client::try_resume(self.address, &self.hello).ok()
            });
            if !is_present {
                assert_eq!(client.subscribe(&[(self.filter, 1)]), [1]);
            }
            client
        })
    }

    /// Disconnects, once the gateway has its acknowledgements.
    pub fn leave(&mut self) {
        assert!(self.client().is_alive());
        self.client.take().unwrap().disconnect();
    }

    /// The payload of the next message; that of a retained one begins with `retained`.
    pub fn next(&mut self, time: Duration) -> Option<String> {
        loop {
            match self.client().next(time) {
                Ok(Packet::Publish {
                    payload,
                    qos,
                    retain,
                    id,
                    ..
                }) => {
                    (qos == 1).then(|| self.client().ack(0x40, id));
                    let mark = if retain { "retained " } else { "" };
                    return Some(format!("{mark}{}", String::from_utf8_lossy(&payload)));
                }
                Ok(_) => {}
                Err(End::Closed) => self.client = None,
                Err(End::Silent) => return None,
            }
        }
    }

    #[track_caller]
    pub fn gets(&mut self, payloads: &[&str]) {
        for payload in payloads {
            let got = self.next(AGREED / 4);
            assert_eq!(got.as_deref(), Some(*payload), "at {}", self.hello.id);
        }
    }

    #[track_caller]
    pub fn gets_nothing(&mut self) {
        let got = self.next(Duration::from_millis(200));
        assert_eq!(got, None, "at {}", self.hello.id);
    }
}
