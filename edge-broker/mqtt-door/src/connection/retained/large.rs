//! Reads a retained message from the log, and lets a large one share its payload at once.
//!
//! Reads finish faster than the connections take their results. If each result had its own copy of
//! a firmware until then, a fleet that subscribes together would fill the memory.

use std::sync::Arc;

use edge_site::RecordBatch;

use super::{Read, Reading};
use crate::delivery::admission::Admission;
use crate::hub::Hub;
use crate::message::{Delivery, LARGE_PAYLOAD_BYTES, Message};
use crate::retained::message_in;

/// Starts reading at an offset of `_retained`. A large message needs the session's `admission`.
pub(super) fn read(
    hub: &Hub,
    session: u64,
    (offset, bytes_max): (i64, usize),
    mut admission: Admission,
) -> Reading {
    let (retained, payloads) = (hub.retained.clone(), hub.sessions.payloads.clone());
    Box::pin(hub.read_in_turn(async move {
        let read = retained.read(offset, bytes_max).await;
        let first = read.as_deref().ok().and_then(<[_]>::first);
        let Some(message) = first.and_then(|batch| large_message(batch, offset)) else {
            return Read::Log(read, admission);
        };
        let mut delivery = Delivery {
            message: Arc::new(message),
            ..Delivery::default()
        };
        let is_admitted = admission.admit_to(&payloads, session, &mut delivery);
        Read::Large(is_admitted.then_some(delivery.message), admission)
    }))
}

/// The message at an offset, if both it and its batch are large.
fn large_message(batch: &RecordBatch, offset: i64) -> Option<Message> {
    if batch.bytes().len() <= LARGE_PAYLOAD_BYTES {
        return None;
    }
    message_in(batch, offset).filter(|it| it.publish.payload.len() > LARGE_PAYLOAD_BYTES)
}
