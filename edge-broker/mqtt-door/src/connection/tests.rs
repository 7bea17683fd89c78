//! A connection without a socket: what its task leaves behind when a mistake of ours ends it.

use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use smol::future::FutureExt;
use smol::io::{AsyncRead, AsyncWrite};

use test_support::assert_mean_below;

use crate::tests::backpressure::soon;

use super::Connection;
use crate::codec::packet::{
    Connect, ConnectProperties, Publish, PublishProperties, QoS, Version, Will,
};
use crate::message::unpinned;
use crate::protocol::{Limits, Opened, Protocol, Session};
use crate::retained::{Moment, Source};
use crate::session::SessionRequest;
use crate::tests::client::{Door, publish, subscribe};

/// A stream that brings some bytes and then panics in its reader.
struct Broken(Vec<u8>);

impl AsyncRead for Broken {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        assert!(!self.0.is_empty(), "a mistake of ours");
        let bytes = std::mem::take(&mut self.0);
        into[..bytes.len()].copy_from_slice(&bytes);
        Poll::Ready(Ok(bytes.len()))
    }
}

impl AsyncWrite for Broken {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context, from: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(from.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn opened(connect: Connect, limits: Limits) -> Protocol {
    let session = Session::new(connect.client_id.clone(), 0);
    Protocol::open(connect, Opened::new(session), false, limits, 0)
}

/// A connection behind its CONNECT, on any stream.
fn connected<S>(door: &Door, connect: Connect, stream: S) -> Box<Connection<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (hub, client_id) = (door.broker.hub.clone(), connect.client_id.clone());
    let registered = hub
        .clients
        .register(&client_id, door.address(), Default::default());
    let registered = smol::block_on(registered).unwrap();
    let limits = Limits::of(&hub.config.get().mqtt);
    let found = smol::block_on(hub.sessions.open(&client_id, SessionRequest::default())).unwrap();
    let now_ms = hub.monitor.now_ms();
    let protocol = Protocol::open(connect, found.opened, false, limits, now_ms);
    let mailbox = found.mailbox;
    Connection::new(hub, stream, protocol, registered, mailbox, &[], None)
}

fn with_will(id: &'static str) -> Connect {
    let publish = Publish {
        topic: Bytes::from_static(b"state"),
        payload: Bytes::from_static(b"gone"),
        qos: QoS::AtLeastOnce,
        ..Default::default()
    };
    Connect {
        version: Version::V4,
        is_bridge: false,
        client_id: Bytes::from_static(id.as_bytes()),
        clean: true,
        keep_alive_s: 60,
        will: Some(Will {
            owner: None,
            heard: None,
            delay_s: 0,
            publish,
        }),
        user: None,
        password: None,
        properties: ConnectProperties::default(),
    }
}

#[test]
fn a_task_that_panics_leaves_nothing_behind_but_its_will() {
    assert_mean_below(Duration::from_secs(3), time_to_clean_up_after_a_panic);
}

fn time_to_clean_up_after_a_panic() -> Duration {
    let door = Door::open();
    let mut watcher = door.subscriber("watcher", "state", 1);
    smol::block_on(door.broker.publish("else", "x".into(), Vec::new(), true)).unwrap();
    let hub = door.broker.hub.clone();
    let (connect, begun) = (with_will("dev7"), Instant::now());
    let received = [
        subscribe(4, 1, "a/#", 1),
        subscribe(4, 2, "b", 0),
        publish(4, 0x33, "kept", 3, b"x"),
        publish(4, 0x30, "half a packet", 0, &[b'x'; 500])[..200].to_vec(),
    ];
    let stream = Broken(received.concat());
    let connection = connected(&door, connect, stream);
    let ended = smol::block_on(AssertUnwindSafe(connection.run()).catch_unwind());
    assert!(ended.is_err(), "it did not panic");

    assert_eq!(door.broker.stats().subscriptions, 1);
    assert_eq!(watcher.message().2, "gone");
    soon("its id is free", || door.broker.stats().connected == 1);
    drop(watcher);
    soon("its memory is given back", || {
        let memory = hub.site.memory();
        memory.doors().bytes() + memory.connections().bytes() == 0
    });
    soon("its retained publish has ended", || {
        hub.retained.index().find(b"kept", Moment::MAX) == Some(Source::Logged(1))
    });
    door.client("dev7").expect_alive();
    begun.elapsed()
}

/// A slice of what was read would keep all of it in memory, for a few bytes of it.
#[test]
fn a_message_that_is_kept_is_a_copy() {
    let read = Bytes::from(vec![b'x'; 1000]);
    let publish = Publish {
        topic: read.slice(..1),
        payload: read.slice(1..2),
        properties: Some(Box::new(PublishProperties {
            correlation_data: Some(read.slice(2..3)),
            ..Default::default()
        })),
        ..Default::default()
    };
    let kept = unpinned(&publish, &Bytes::new(), 0);
    assert_eq!(kept.publish, publish);
    drop(publish);
    assert!(read.is_unique());

    let mut connect = with_will("dev7");
    if let Some(will) = &mut connect.will {
        will.publish.topic = read.slice(..5);
        will.publish.payload = read.slice(5..9);
    }
    let mut protocol = opened(connect, Limits::of(&Default::default()));
    assert!(read.is_unique());
    assert_eq!(protocol.take_will().unwrap().publish.topic, "xxxxx");
}

/// A stream whose client is quiet until it is told to ping.
#[derive(Clone, Default)]
struct Pinging(Arc<AtomicBool>);

impl AsyncRead for Pinging {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self.0.swap(false, Ordering::Relaxed) {
            true => {
                into[..2].copy_from_slice(&[0xc0, 0]);
                Poll::Ready(Ok(2))
            }
            false => Poll::Pending,
        }
    }
}

impl AsyncWrite for Pinging {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context, from: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(from.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// A gateway that stood still closed all who had pinged meanwhile, and sent their wills.
#[test]
fn who_pinged_while_the_gateway_stood_still_was_not_silent() {
    let door = Door::open();
    let mut connect = with_will("dev7");
    connect.keep_alive_s = 1;
    let stream = Pinging::default();
    let mut connection = connected(&door, connect, stream.clone());
    let mut cx = Context::from_waker(Waker::noop());
    assert!(connection.poll(&mut cx).is_pending());
    stream.0.store(true, Ordering::Relaxed);
    std::thread::sleep(Duration::from_millis(1600));
    assert!(connection.poll(&mut cx).is_pending(), "closed for silence");
    std::thread::sleep(Duration::from_millis(1600));
    assert!(connection.poll(&mut cx).is_ready(), "this time it was");
}
