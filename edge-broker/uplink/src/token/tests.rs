//! Tokens from a stand-in server and from commands: when they are asked for, and what errors say.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tempfile::NamedTempFile;

use super::*;
use crate::Label;

const SECRET: &str = "s+cr/t=&";

/// A client of a server that gives these responses in turn, and the requests that it gets.
fn served(responses: &[(u16, &str)]) -> (Tokens, mpsc::Receiver<String>, NamedTempFile) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/token", listener.local_addr().unwrap());
    let chunked = |(status, body): &(u16, &str)| {
        let length = body.len();
        format!(
            "HTTP/1.1 {status} X\r\ntransfer-encoding: chunked\r\n\r\n\
             {length:x}\r\n{body}\r\n0\r\n\r\n"
        )
    };
    let responses: Vec<_> = responses.iter().map(chunked).collect();
    let (tell, requests) = mpsc::sync_channel(8);
    std::thread::spawn(move || {
        for response in responses {
            let mut socket = BufReader::new(listener.accept().unwrap().0);
            let _ = tell.send(request_from(&mut socket));
            let _ = socket.get_mut().write_all(response.as_bytes());
        }
    });
    let mut file = NamedTempFile::new().unwrap();
    write!(file, "{SECRET}\r\n").unwrap();
    let mut client = ClientCredentials::new(&url, false).unwrap();
    (client.client_id, client.scope) = ("gw 1".into(), "a b".into());
    client.secret_file = file.path().to_str().unwrap().into();
    (Tokens::new(TokenSource::Server(client)), requests, file)
}

fn request_from(socket: &mut impl BufRead) -> String {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        socket.read_line(&mut request).unwrap();
    }
    let length = request
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = socket.take(length.unwrap().parse().unwrap());
    body.read_to_string(&mut request).unwrap();
    request
}

fn get(tokens: &Tokens) -> Result<String, String> {
    let dialer = Dialer::new(Label::central(), None, Arc::default());
    let token = smol::block_on(tokens.get(&dialer, "kafka:9093"));
    token.map_err(|error| format!("{}: {error}; {}", error.alarm_code(), error.hint()))
}

#[test]
fn a_token_is_kept_until_it_is_old_or_refused() {
    let token = |name| format!(r#"{{"access_token": "{name}", "expires_in": 3600}}"#);
    let (a, b, c) = (token("a"), token("b"), token("c"));
    let (tokens, requests, _file) = served(&[(200, &a), (200, &b), (503, "x"), (200, &c)]);
    assert_eq!(
        [get(&tokens), get(&tokens)],
        [Ok("a".into()), Ok("a".into())]
    );
    let request = requests.recv().unwrap();
    let login = data_encoding::BASE64.encode(b"gw%201:s%2Bcr%2Ft%3D%26");
    assert!(request.contains(&format!("Basic {login}\r\n")), "{request}");
    assert!(request.ends_with("\r\ngrant_type=client_credentials&scope=a%20b"));
    smol::block_on(tokens.discard("a"));
    assert_eq!(get(&tokens), Ok("b".into()));
    tokens.cached.lock_blocking().as_mut().unwrap().renew_at = Instant::now();
    assert_eq!(get(&tokens), Ok("b".into()), "the old one serves meanwhile");
    assert_eq!(get(&tokens), Ok("c".into()));
}

#[test]
fn a_server_that_wants_the_secret_in_the_body_gets_it_there() {
    let (tokens, requests, _file) = served(&[(401, "{}"), (200, r#"{"access_token": "a"}"#)]);
    assert_eq!(get(&tokens), Ok("a".into()));
    let second = requests.iter().nth(1).unwrap();
    assert!(second.ends_with("&client_id=gw%201&client_secret=s%2Bcr%2Ft%3D%26"));
    assert!(!second.contains("Basic"));
}

#[test]
fn further_parameters_are_encoded_into_the_request() {
    let (tokens, requests, _file) = served(&[(200, r#"{"access_token": "a"}"#)]);
    let TokenSource::Server(mut client) = tokens.source else {
        unreachable!("it has a server")
    };
    client.parameters = vec!["audience=https://k?a=b&c".into()];
    assert_eq!(
        get(&Tokens::new(TokenSource::Server(client))),
        Ok("a".into())
    );
    assert!(
        requests
            .recv()
            .unwrap()
            .ends_with("&audience=https%3A%2F%2Fk%3Fa%3Db%26c")
    );
}

#[test]
fn a_refusal_has_the_reason_and_not_the_secret() {
    let body = format!(r#"{{"error": "invalid_client", "error_description": "{SECRET}\r\nno"}}"#);
    let told = get(&served(&[(401, &body), (401, &body)]).0).unwrap_err();
    assert!(told.starts_with("central.auth: kafka:9093: no login: no token from http://"));
    assert!(
        told.contains("401 Unauthorized: invalid_client: [left out]\\r\\nno; check"),
        "{told}"
    );
    let huge = "a".repeat(response::BYTES_MAX + 1);
    assert!(
        get(&served(&[(200, &huge)]).0)
            .unwrap_err()
            .contains("limit")
    );
}

#[test]
fn a_secret_goes_readable_to_this_machine_only() {
    assert!(ClientCredentials::new("http://login.example.com/token", false).is_err());
    assert!(ClientCredentials::new("http://localhost/token", true).is_err());
    assert!(ClientCredentials::new("https://login.example.com/token", true).is_ok());
}

#[test]
fn a_command_gives_a_token_or_its_last_words() {
    let shell = |script: &str| ["sh", "-c", script].map(String::from).to_vec();
    let run = |script| get(&Tokens::new(TokenSource::Command(shell(script))));
    assert_eq!(run("echo warning >&2; echo abc"), Ok("abc".into()));
    let told = run("echo one >&2; echo not logged in >&2; exit 3").unwrap_err();
    assert!(
        told.contains("exit status: 3: not logged in; run"),
        "{told}"
    );
    assert!(run("yes").unwrap_err().contains("more than 65536 bytes"));
    let late = smol::block_on(command::output(&shell("sleep 60 & wait"), Duration::ZERO));
    assert_eq!(late, Err("it has not ended within 0 s".into()));
}
