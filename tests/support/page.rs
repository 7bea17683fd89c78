//! Asks the routes of the dashboard as its page does.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

/// One tab of a browser, with its token.
#[derive(Clone)]
pub struct Tab {
    pub address: SocketAddr,
    /// The `Host` header.
    pub host: String,
    pub token: String,
}

/// An answer over HTTP/1.1.
pub struct Answer {
    pub status: u16,
    /// In lower case.
    pub head: String,
    pub body: Vec<u8>,
}

impl Tab {
    /// A tab that has not logged in.
    pub fn at(address: SocketAddr) -> Tab {
        Tab {
            address,
            host: address.to_string(),
            token: String::new(),
        }
    }

    /// Logs in with the ticket in a link of `edge-broker dashboard`.
    pub fn with_link(self, link: &str) -> Tab {
        let (_, ticket) = link.split_once("#ticket=").expect("a link with a ticket");
        self.log_in(&json!({ "ticket": ticket }))
    }

    pub fn log_in(mut self, proof: &Value) -> Tab {
        self.token = self.ok("login", proof)["token"].as_str().unwrap().into();
        self
    }

    /// The status and the JSON of the answer of `api/{route}`.
    pub fn ask(&self, route: &str, request: &Value) -> (u16, Value) {
        let answer = self.post(route, request, "");
        (answer.status, serde_json::from_slice(&answer.body).unwrap())
    }

    /// The same; insists on success.
    #[track_caller]
    pub fn ok(&self, route: &str, request: &Value) -> Value {
        let (status, answer) = self.ask(route, request);
        assert_eq!(status, 200, "{route} {request}: {answer}");
        answer
    }

    /// The times and values of a chart, oldest first, from as many answers as its range takes.
    pub fn series(&self, mut request: Value) -> Vec<(i64, f64)> {
        let mut points: Vec<(i64, f64)> = Vec::new();
        loop {
            let mut answer = self.ok("messages/series", &request);
            points.append(&mut serde_json::from_value(answer["items"].take()).unwrap());
            if answer["complete"] == true {
                points.sort_by_key(|(ms, _)| *ms);
                return points;
            }
            request["before"] = answer["before"].take();
        }
    }

    /// `headers` are whole lines.
    pub fn post(&self, route: &str, request: &Value, headers: &str) -> Answer {
        let token = &self.token;
        let own = format!("content-type: application/json\r\nx-edge-token: {token}\r\n{headers}");
        self.send(&format!("POST /api/{route}"), &own, &request.to_string())
    }

    /// Sends one request, such as `GET /`, on a connection of its own.
    pub fn send(&self, request: &str, headers: &str, body: &str) -> Answer {
        let mut stream = TcpStream::connect(self.address).unwrap();
        let timeout = Some(Duration::from_secs(60));
        stream.set_read_timeout(timeout).unwrap();
        let (host, length) = (&self.host, body.len());
        let text = format!(
            "{request} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\
             content-length: {length}\r\n{headers}\r\n{body}"
        );
        stream.write_all(text.as_bytes()).unwrap();
        let mut all = Vec::new();
        // A refusal that leaves the body unread may end with a reset.
        let _ = stream.read_to_end(&mut all);
        let end = all.windows(4).position(|it| it == b"\r\n\r\n");
        let body = all.split_off(end.expect("an answer") + 4);
        let head = String::from_utf8(all).unwrap().to_lowercase();
        let status = head[9..12].parse().unwrap();
        Answer { status, head, body }
    }
}
