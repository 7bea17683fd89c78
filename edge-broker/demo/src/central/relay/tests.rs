//! A relay in front of a broker, and an uplink that is cut under it.

use std::time::{Duration, Instant};

use base::within;
use kafka_wire::protocol::{MetadataResponse, MetadataResponseBroker};

use super::*;
use crate::central::reader::ask;
use crate::uplink::State;

const VERSION: i16 = 9;

/// A relay to a broker that answers every request with its own address.
fn relay(uplink: &Uplink) -> SocketAddr {
    let broker = |stream: smol::net::TcpStream| async move {
        let (address, mut wire) = (stream.local_addr()?, Wire::new(stream));
        let broker = MetadataResponseBroker::default()
            .with_host(address.ip().to_string().into())
            .with_port(address.port().into());
        let response = MetadataResponse::default().with_brokers(vec![broker]);
        let frame = response_frame::<MetadataRequest>(VERSION, 0, &response).unwrap();
        while wire.next().await?.is_some() {
            wire.send(&frame[SIZE_BYTES..]).await?;
        }
        Ok(())
    };
    let address = serve(broker).unwrap();
    let relays = Relays::new(uplink.clone());
    relays.to(&address.to_string()).unwrap()
}

async fn connect(relay: SocketAddr) -> Wire {
    Wire::connect(&relay.to_string()).await.unwrap()
}

/// The port of the broker in an answer.
async fn port(wire: &mut Wire) -> io::Result<i32> {
    let response = ask(wire, VERSION, &MetadataRequest::default()).await?;
    Ok(response.brokers[0].port)
}

#[test]
fn answers_about_brokers_name_relays() {
    smol::block_on(async {
        let relay = relay(&Uplink::default());
        let named = port(&mut connect(relay).await).await.unwrap();
        assert_eq!(named, i32::from(relay.port()));
    });
}

#[test]
fn an_answer_takes_a_round_trip() {
    smol::block_on(async {
        let mut wire = connect(relay(&Uplink::default())).await;
        let begun = Instant::now();
        port(&mut wire).await.unwrap();
        assert!(begun.elapsed() >= Duration::from_millis(150));
    });
}

#[test]
fn a_black_hole_swallows_requests_and_its_end_closes_connections() {
    smol::block_on(async {
        let uplink = Uplink::default();
        let relay = relay(&uplink);
        let mut wire = connect(relay).await;
        port(&mut wire).await.unwrap();
        uplink.set(State::BlackHole);
        let answer = within(Duration::from_millis(300), port(&mut wire)).await;
        assert!(answer.is_none());
        uplink.set(State::Up);
        assert!(port(&mut wire).await.is_err(), "closed");
        port(&mut connect(relay).await).await.unwrap();
    });
}

#[test]
fn a_refusal_closes_old_connections_and_new_ones() {
    smol::block_on(async {
        let uplink = Uplink::default();
        let relay = relay(&uplink);
        let mut wire = connect(relay).await;
        port(&mut wire).await.unwrap();
        uplink.set(State::Refused);
        assert!(port(&mut wire).await.is_err());
        assert!(port(&mut connect(relay).await).await.is_err());
        uplink.set(State::Up);
        port(&mut connect(relay).await).await.unwrap();
    });
}
