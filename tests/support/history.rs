//! Asks an HTTP listener for history and last values.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use data_encoding::BASE64;
use serde_json::Value;

/// A client with a login.
pub struct Asker {
    address: SocketAddr,
    login: String,
}

/// A whole response.
pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl Asker {
    pub fn new(address: SocketAddr, user: &str, password: &str) -> Asker {
        let credentials = BASE64.encode(format!("{user}:{password}").as_bytes());
        let login = format!("Authorization: Basic {credentials}\r\n");
        Asker { address, login }
    }

    /// Sends a request such as `GET /last/a`, and reads nothing.
    pub fn begin(&self, request: &str, headers: &str) -> TcpStream {
        let mut socket = TcpStream::connect(self.address).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(120)))
            .unwrap();
        let request = format!("{request} HTTP/1.1\r\n{}{headers}\r\n", self.login);
        socket.write_all(request.as_bytes()).unwrap();
        socket
    }

    /// Sends a request and reads its response. A chunked body has to end with its last chunk.
    pub fn send(&self, request: &str, headers: &str) -> Response {
        let socket = self.begin(request, headers);
        let (mut socket, mut head, mut body) = (BufReader::new(socket), String::new(), Vec::new());
        while socket.read_line(&mut head).unwrap() > 2 {}
        while head.contains("chunked") {
            let mut line = String::new();
            socket.read_line(&mut line).unwrap();
            let length = u64::from_str_radix(line.trim_end(), 16).unwrap();
            (&mut socket).take(length).read_to_end(&mut body).unwrap();
            socket.read_line(&mut line).unwrap();
            if length == 0 {
                break;
            }
        }
        socket.read_to_end(&mut body).unwrap();
        let (status, body) = (
            head[9..12].parse().unwrap(),
            String::from_utf8(body).unwrap(),
        );
        Response { status, head, body }
    }

    /// The body of an answer that must succeed.
    pub fn text(&self, target: &str) -> String {
        let response = self.send(&format!("GET {target}"), "");
        assert_eq!(response.status, 200, "{target}: {}", response.body);
        response.body
    }

    /// The elements of a JSON answer.
    pub fn rows(&self, target: &str) -> Vec<Value> {
        serde_json::from_str(&self.text(target)).unwrap()
    }
}
