//! Requests over loopback sockets.

use std::sync::atomic::{AtomicUsize, Ordering};

use smol::block_on;

use super::*;

const LIMIT: Duration = Duration::from_secs(20);

/// Counts the requests that said "wait" and have a permit. Only one test sends those.
static WAITING: AtomicUsize = AtomicUsize::new(0);

fn identity() -> Identity {
    Identity::open(tempfile::tempdir().unwrap().path()).unwrap()
}

/// A server that answers with the key of the asker, then the request. It never answers "wait", and
/// has nothing to say to "nothing".
fn server(identity: &Identity) -> String {
    let handler = RequestHandler::new(1, |key: Key, _, request: Bytes| async move {
        if request == "wait" {
            WAITING.fetch_add(1, Ordering::Relaxed);
            smol::future::pending::<()>().await;
        }
        if request == "nothing" {
            return Bytes::new();
        }
        [key.to_string().as_bytes(), &request].concat().into()
    });
    let listen = "127.0.0.1:0".parse().unwrap();
    let port = Port::open(listen, identity, &[JOIN]).unwrap();
    let address = port.listen_addr().unwrap().to_string();
    let handler = std::sync::Arc::new(handler);
    let take = move |caller| {
        let handler = handler.clone();
        async move { handler.serve(caller).await }
    };
    smol::spawn(async move { port.serve(take).await }).detach();
    address
}

async fn say(at: &str, words: &'static str, limit: Duration) -> Result<(Key, Bytes), RequestError> {
    ask(at, None, &identity(), JOIN, words.into(), limit).await
}

#[test]
fn both_sides_learn_the_key_of_the_other() {
    let [own, other] = [identity(), identity()];
    let at = server(&other);
    let asked = |expected| block_on(ask(&at, expected, &own, JOIN, "hello".into(), LIMIT));
    let answer = Bytes::from(format!("{}hello", own.key()));
    assert_eq!(asked(None), Ok((other.key(), answer.clone())));
    assert_eq!(asked(Some(other.key())), Ok((other.key(), answer)));
    assert_eq!(
        asked(Some(own.key())),
        Err(RequestError::OtherKey(other.key()))
    );
}

#[test]
fn addresses_that_do_not_answer_are_told_apart_from_wrong_ones() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap().to_string();
    let limit = Duration::from_millis(50);
    let asked = |at: &str, limit| block_on(say(at, "hello", limit)).unwrap_err();
    assert!(matches!(asked(&silent, limit), RequestError::Silent(_)));
    assert!(matches!(asked("gateway", LIMIT), RequestError::Address(_)));
}

#[test]
fn a_port_that_serves_something_else_is_explained() {
    let (at, own) = (server(&identity()), identity());
    let asked = block_on(ask(&at, None, &own, b"other", "hello".into(), LIMIT));
    let why = asked.unwrap_err().to_string();
    assert!(why.contains("the port belongs to another program"), "{why}");
}

#[test]
fn four_requests_take_all_permits_and_a_fifth_hears_so() {
    block_on(async {
        let at = server(&identity());
        let waiting = (0..4).map(|_| {
            let at = at.clone();
            smol::spawn(async move { say(&at, "wait", LIMIT).await })
        });
        let waiting: Vec<_> = waiting.collect();
        let begun = Instant::now();
        while WAITING.load(Ordering::Relaxed) < 4 {
            assert!(begun.elapsed() < 4 * LIMIT, "fewer than four have a place");
            smol::Timer::after(Duration::from_millis(5)).await;
        }
        let refused = say(&at, "hello", LIMIT).await.unwrap_err();
        assert!(
            refused.to_string().contains("others are being answered"),
            "{refused}"
        );
        drop(waiting);
    });
}

#[test]
fn an_address_that_asks_all_the_time_is_slowed_down() {
    let at = server(&identity());
    // All share one key: the allowance would grow back while sixty keys are written to the disk.
    let own = identity();
    let mut asked = (0..60).map(|_| block_on(ask(&at, None, &own, JOIN, "hello".into(), LIMIT)));
    let refused = asked.find_map(Result::err).unwrap();
    assert!(
        refused.to_string().contains("too many requests"),
        "{refused}"
    );
}

#[test]
fn a_request_that_is_too_long_is_refused() {
    let at = server(&identity());
    let asked = |len| {
        let request = Bytes::from(vec![b'x'; len]);
        block_on(ask(&at, None, &identity(), JOIN, request, LIMIT))
    };
    // The answer has the key before it.
    assert!(asked(MESSAGE_BYTES_MAX - 52).is_ok());
    let refused = asked(MESSAGE_BYTES_MAX + 1).unwrap_err();
    assert!(matches!(refused, RequestError::Refused(_)), "{refused}");
}

#[test]
fn an_empty_answer_is_none() {
    let at = server(&identity());
    let asked = block_on(say(&at, "nothing", LIMIT));
    assert!(matches!(asked, Err(RequestError::Silent(_))), "{asked:?}");
}
