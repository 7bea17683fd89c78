//! Streams on the thread of the doors: no byte, end or wake is lost between two edges.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{spawn, within};
use smol::io::{AsyncReadExt, AsyncWriteExt};

use super::EMPTY_TIME_MAX;
use crate::Stream;

fn pair() -> (Stream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let stream = Stream::try_from(listener.accept().unwrap().0).unwrap();
    (stream, client)
}

/// The limit is kept outside of the task: its timer must not stand in for a lost wake.
fn finish<T>(task: smol::Task<T>) -> T {
    smol::block_on(within(Duration::from_secs(30), task)).expect("a wake was lost")
}

#[test]
fn the_end_is_read_when_it_comes_together_with_the_last_bytes() {
    let (mut stream, mut client) = pair();
    client.write_all(b"last").unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    let all = finish(spawn(async move {
        let mut all = Vec::new();
        stream.read_to_end(&mut all).await.unwrap();
        assert!(matches!(stream, Stream::Layer(_)), "smol still has it");
        all
    }));
    assert_eq!(all, b"last");
}

#[test]
fn an_echo_is_whole_through_full_buffers_and_reads_of_any_size() {
    let (mut stream, mut client) = pair();
    let mut rng = fastrand::Rng::with_seed(1);
    let sent: Vec<u8> = (0..12 << 20).map(|n: u32| (n % 251) as u8).collect();
    let echo = spawn(async move {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let bytes_max = rng.usize(1..=buffer.len());
            match stream.read(&mut buffer[..bytes_max]).await.unwrap() {
                0 => return stream.close().await.unwrap(),
                count => stream.write_all(&buffer[..count]).await.unwrap(),
            }
        }
    });
    let mut writer = client.try_clone().unwrap();
    let mut echoed = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            writer.write_all(&sent).unwrap();
            writer.shutdown(Shutdown::Write).unwrap();
        });
        std::thread::sleep(Duration::from_millis(100));
        let timeout = Some(Duration::from_secs(30));
        client.set_read_timeout(timeout).unwrap();
        client.read_to_end(&mut echoed).unwrap();
    });
    finish(echo);
    assert!(echoed == sent);
}

/// Sends bytes to a drained socket, calls `between`, and reads before the reactor has its turn.
fn assert_unseen_bytes_are_read(between: fn()) {
    let (mut stream, mut client) = pair();
    let read = finish(spawn(async move {
        let mut buffer = [0; 8];
        let nothing = smol::future::poll_once(stream.read(&mut buffer)).await;
        assert!(nothing.is_none());
        client.write_all(b"ping").unwrap();
        between();
        smol::future::poll_once(stream.read(&mut buffer)).await
    }));
    assert_eq!(read.unwrap().unwrap(), 4);
}

#[test]
fn a_task_that_stood_still_finds_bytes_whose_event_is_not_seen_yet() {
    assert_unseen_bytes_are_read(|| std::thread::sleep(EMPTY_TIME_MAX));
}

#[test]
fn a_recheck_finds_bytes_whose_event_is_not_seen_yet() {
    assert_unseen_bytes_are_read(super::recheck_sockets);
}

#[test]
fn a_task_that_never_rests_does_not_keep_sockets_waiting() {
    let (mut stream, mut client) = pair();
    let is_waiting = Arc::new(AtomicBool::new(false));
    let told = is_waiting.clone();
    let read = spawn(async move {
        told.store(true, Ordering::SeqCst);
        stream.read_exact(&mut [0; 4]).await
    });
    let _busy = spawn(async move {
        while !is_waiting.load(Ordering::SeqCst) {
            smol::future::yield_now().await;
        }
        client.write_all(b"ping").unwrap();
        loop {
            smol::future::yield_now().await;
        }
    });
    finish(read).unwrap();
}

#[test]
fn every_task_from_another_thread_ends_the_wait_for_sockets() {
    for number in 0..5000 {
        assert_eq!(finish(spawn(async move { number })), number);
    }
}
