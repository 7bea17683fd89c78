//! An HTTP server whose answers a test decides, for the uplinks that send requests.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::spawn;

use flate2::read::GzDecoder;

/// A request that has arrived whole.
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub method: String,
    /// With its query.
    pub path: String,
    /// The names are in small letters.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// The status, whole lines of headers, and the body.
pub struct Response(pub u16, pub &'static str, pub Vec<u8>);

impl Request {
    pub fn header(&self, name: &str) -> Option<&str> {
        let header = self.headers.iter().find(|(known, _)| known == name);
        header.map(|(_, value)| &**value)
    }

    /// The body, without gzip if it has that.
    pub fn text(&self) -> String {
        match self.body.starts_with(&[0x1f, 0x8b]) {
            true => io::read_to_string(GzDecoder::new(&*self.body)).unwrap(),
            false => String::from_utf8_lossy(&self.body).into_owned(),
        }
    }
}

impl Response {
    /// One without headers or body.
    pub fn of(status: u16) -> Response {
        Response(status, "", Vec::new())
    }
}

/// Serves until the process ends. Each connection has a thread, so `answer` may block.
pub fn serve(answer: impl Fn(Request) -> Response + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, answer) = (listener.local_addr().unwrap(), Arc::new(answer));
    spawn(move || {
        for stream in listener.incoming().flatten() {
            let answer = answer.clone();
            spawn(move || talk(&stream, &*answer));
        }
    });
    address
}

fn talk(mut stream: &TcpStream, answer: &dyn Fn(Request) -> Response) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let Response(status, headers, body) = answer(read(&mut reader)?);
        let length = body.len();
        let head = format!("HTTP/1.1 {status} -\r\n{headers}Content-Length: {length}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), &body].concat())?;
    }
}

fn read(reader: &mut impl BufRead) -> io::Result<Request> {
    let mut next_line = || (reader.by_ref().lines().next()).ok_or(io::ErrorKind::UnexpectedEof)?;
    let first = next_line()?;
    let mut words = first.split(' ').map(str::to_owned);
    let mut request = Request {
        method: words.next().unwrap_or_default(),
        path: words.next().unwrap_or_default(),
        ..Request::default()
    };
    while let Some((name, value)) = next_line()?.split_once(':') {
        (request.headers).push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let length = request
        .header("content-length")
        .and_then(|it| it.parse().ok());
    request.body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut request.body)?;
    Ok(request)
}
