//! The client against servers that answer early, close their connections, or say too much.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::{self, JoinHandle};

use super::*;
use crate::Label;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

fn serve<T: Send + 'static>(
    work: impl FnOnce(TcpListener) -> T + Send + 'static,
) -> (Client, JoinHandle<T>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let dialer = Dialer::new(
        Label::new("web", edge_site::CursorKind::Http),
        None,
        Arc::default(),
    );
    let url = Url::of_http(&url, "").unwrap();
    let client = Client::new(dialer, url, Duration::from_secs(30));
    (client, thread::spawn(move || work(listener)))
}

fn read_head(socket: &mut TcpStream) {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        socket.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
}

fn post(bytes: usize) -> Request {
    Request {
        body: vec![7; bytes].into(),
        ..Request::new("POST", "/")
    }
}

#[test]
fn a_success_counts_only_when_the_server_has_the_whole_body() {
    const BYTES: usize = 16 << 20;
    let (mut client, server) = serve(|listener| {
        let mut socket = listener.accept().unwrap().0;
        read_head(&mut socket);
        socket.write_all(OK).unwrap();
        thread::sleep(Duration::from_millis(200));
        socket.read_exact(&mut vec![0; BYTES]).is_ok()
    });
    assert!(smol::block_on(client.send(&post(BYTES))).is_ok());
    drop(client);
    assert!(server.join().unwrap());
}

#[test]
fn a_request_that_was_cut_before_its_end_cannot_arrive() {
    let (mut client, _) = serve(|listener| read_head(&mut listener.accept().unwrap().0));
    let cut = smol::block_on(client.send(&post(64 << 20))).err().unwrap();
    assert!(cut.has_begun && !cut.may_arrive, "{cut:?}");
}

#[test]
fn a_kept_connection_that_the_server_closes_is_replaced_at_once() {
    let (mut client, _) = serve(|listener| {
        let mut first = listener.accept().unwrap().0;
        read_head(&mut first);
        first.write_all(OK).unwrap();
        read_head(&mut first);
        drop(first);
        let mut second = listener.accept().unwrap().0;
        read_head(&mut second);
        second.write_all(OK).unwrap();
    });
    for _ in 0..2 {
        assert_eq!(smol::block_on(client.send(&post(0))).unwrap().status(), 200);
    }
}

#[test]
fn an_endless_response_is_cut_and_its_wait_counts_by_the_servers_clock() {
    let (mut client, _) = serve(|listener| {
        let mut socket = listener.accept().unwrap().0;
        read_head(&mut socket);
        let head = "HTTP/1.1 503 Busy\r\ndate: Fri, 02 Jan 1970 00:00:01 GMT\r\n\
                    retry-after: Fri, 02 Jan 1970 00:02:01 GMT\r\n\r\n";
        socket.write_all(head.as_bytes()).unwrap();
        while socket.write_all(&[b'x'; 4096]).is_ok() {}
    });
    let response = smol::block_on(client.send(&post(0))).unwrap();
    assert_eq!((response.body.len(), response.is_whole), (64 << 10, false));
    assert_eq!(response.date_s(), Some(86_401));
    assert_eq!(response.retry_after_s(), Some(120));
}

#[test]
fn a_body_that_is_cut_or_never_ends_matters_only_if_it_is_needed() {
    for (is_needed, stays_open) in [(true, false), (false, false), (false, true)] {
        let (mut client, _server) = serve(move |listener| {
            let mut socket = listener.accept().unwrap().0;
            read_head(&mut socket);
            let cut = b"HTTP/1.1 200 OK\r\ncontent-length: 50\r\n\r\nok";
            socket.write_all(cut).unwrap();
            stays_open.then_some(socket)
        });
        let mut request = post(0);
        request.needs_response_body = is_needed;
        assert_eq!(smol::block_on(client.send(&request)).is_err(), is_needed);
    }
}
