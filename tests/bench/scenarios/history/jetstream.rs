//! Asks the same questions of a NATS stream with the same messages.

use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use super::cold_and_warm;
use super::plant::{HOUR_MESSAGES, SENSORS, payload, sensor_topic};
use crate::Options;
use crate::peers::{Peer, nats};

pub struct JetStream {
    peer: Peer,
    connection: Connection,
    messages: i64,
}

struct Connection {
    reader: BufReader<TcpStream>,
    writer: BufWriter<TcpStream>,
    consumers: usize,
}

fn subject(number: i64) -> String {
    sensor_topic(number).replace('/', ".")
}

impl JetStream {
    pub fn with(options: &Options, messages: i64) -> io::Result<JetStream> {
        let (peer, address) = nats::start_unsynced(options)?;
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        let mut connection = Connection {
            reader: BufReader::new(socket.try_clone()?),
            writer: BufWriter::new(socket),
            consumers: 0,
        };
        connection.write("CONNECT {\"verbose\":false}\r\nSUB answer 1\r\n");
        let stream = json!({ "name": "plant", "subjects": ["plant.>"], "storage": "file" });
        connection.request("$JS.API.STREAM.CREATE.plant", &stream.to_string());
        for number in 0..messages {
            let (subject, text) = (subject(number), payload(number));
            if (number + 1) % 100 == 0 {
                connection.request(&subject, &text);
            } else {
                connection.write(&format!("PUB {subject} {}\r\n{text}\r\n", text.len()));
            }
        }
        Ok(JetStream {
            peer,
            connection,
            messages,
        })
    }

    /// The warm costs of the last values and of one subject's last hour.
    pub fn costs(mut self) -> [Duration; 2] {
        let last = json!({ "deliver_policy": "last_per_subject", "filter_subject": "plant.>" });
        let hour = json!({
            "deliver_policy": "by_start_sequence",
            "opt_start_seq": self.messages - HOUR_MESSAGES + 1,
            "filter_subject": subject(7),
        });
        [(last, SENSORS), (hour, HOUR_MESSAGES / SENSORS)].map(|(config, count)| {
            let consume = || self.connection.consume(config.clone(), count);
            cold_and_warm(&self.peer.server, consume).1
        })
    }
}

impl Connection {
    fn write(&mut self, text: &str) {
        self.writer.write_all(text.as_bytes()).unwrap();
    }

    fn request(&mut self, subject: &str, text: &str) {
        self.write(&format!(
            "PUB {subject} answer {}\r\n{text}\r\n",
            text.len()
        ));
        self.receive();
    }

    fn receive(&mut self) {
        let mut line = String::new();
        while !line.starts_with("MSG ") {
            if line.starts_with("PING") {
                self.write("PONG\r\n");
            }
            line.clear();
            self.writer.flush().unwrap();
            assert!(self.reader.read_line(&mut line).unwrap() > 0);
        }
        self.reader.read_line(&mut line).unwrap();
        assert!(!line.contains("\"error\""), "{line}");
    }

    /// Reads through a consumer that keeps its state in memory and takes no acknowledgements.
    fn consume(&mut self, mut config: Value, count: i64) {
        self.consumers += 1;
        let inbox = format!("inbox{}", self.consumers);
        self.write(&format!("SUB {inbox} {}\r\n", self.consumers + 1));
        config["deliver_subject"] = inbox.into();
        config["ack_policy"] = "none".into();
        config["mem_storage"] = true.into();
        let request = json!({ "stream_name": "plant", "config": config });
        self.request("$JS.API.CONSUMER.CREATE.plant", &request.to_string());
        (0..count).for_each(|_| self.receive());
    }
}
