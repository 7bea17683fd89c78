//! Proxies a Kafka cluster with one relay per broker, each reached through a link that the demo can
//! cut.
//!
//! ```text
//!  gateway ──▶ relay of broker 1 ──▶ broker 1       answers to Metadata name brokers: their
//!          ──▶ relay of broker 2 ──▶ broker 2       addresses are replaced by those of relays
//! ```
//!
//! All other traffic passes unchanged, one request at a time per connection. TLS is not supported,
//! because a relay has to read the responses.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kafka_wire::protocol::{
    ApiKey, KafkaString, MetadataRequest, parse_request_header, parse_response, response_frame,
};
use load_generator::lock;

use super::link;
use super::wire::{SIZE_BYTES, Wire, serve};
use crate::uplink::Uplink;

/// All relays.
#[derive(Clone)]
pub struct Relays {
    uplink: Uplink,
    /// The address of each relay, keyed by its broker's `host:port`.
    addresses: Arc<Mutex<HashMap<String, SocketAddr>>>,
}

impl Relays {
    /// Creates an empty set of relays.
    pub fn new(uplink: Uplink) -> Relays {
        let addresses = Arc::default();
        Relays { uplink, addresses }
    }

    /// Returns the address of the relay for `broker`, starting it on first use.
    pub fn to(&self, broker: &str) -> io::Result<SocketAddr> {
        let mut addresses = lock(&self.addresses);
        if let Some(address) = addresses.get(broker) {
            return Ok(*address);
        }
        let (relays, to) = (self.clone(), broker.to_owned());
        let relay = serve(move |near| relays.clone().proxy(Wire::new(near), to.clone()))?;
        let address = link::start(relay, self.uplink.clone())?;
        addresses.insert(broker.to_owned(), address);
        Ok(address)
    }

    async fn proxy(self, mut near: Wire, broker: String) -> io::Result<()> {
        let mut far = Wire::connect(&broker).await?;
        while let Some(request) = near.next().await? {
            far.send(&request).await?;
            let answer = far.next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            let header = parse_request_header(&mut request.clone()).map_err(io::Error::other)?;
            let answer = match header.api_key == ApiKey::Metadata as i16 {
                true => self.redirect(header.api_version, answer)?,
                false => answer,
            };
            near.send(&answer).await?;
        }
        Ok(())
    }

    /// Rewrites a response so that it names relays instead of brokers.
    fn redirect(&self, version: i16, answer: Bytes) -> io::Result<Bytes> {
        let parsed = parse_response::<MetadataRequest>(version, answer);
        let (id, mut response) = parsed.map_err(io::Error::other)?;
        for broker in &mut response.brokers {
            let relay = self.to(&format!("{}:{}", broker.host, broker.port))?;
            broker.host = KafkaString::from(relay.ip().to_string());
            broker.port = i32::from(relay.port());
        }
        let frame = response_frame::<MetadataRequest>(version, id, &response);
        Ok(frame
            .map_err(io::Error::other)?
            .freeze()
            .slice(SIZE_BYTES..))
    }
}

#[cfg(test)]
mod tests;
