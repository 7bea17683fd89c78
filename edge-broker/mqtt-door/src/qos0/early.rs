//! Tells the readers of last values what subscribers get from memory.

use std::sync::Arc;

use history::{Early, History, Mark};

use crate::codec::packet::Publish;
use crate::message::AsRecord;
use crate::spool::Spool;

#[derive(Clone)]
pub(crate) struct EarlyValues {
    history: History,
    spool: Arc<Spool>,
}

impl EarlyValues {
    pub(crate) fn new(history: &History, spool: &Arc<Spool>) -> EarlyValues {
        EarlyValues {
            history: history.clone(),
            spool: spool.clone(),
        }
    }

    #[inline]
    pub(crate) fn note(&self, publish: &Publish, client_id: &[u8], arrival_ms: i64) {
        let after = Mark {
            frame: self.history.site().committed_index(),
            proposal: self.spool.dispatched(),
        };
        let write = |to: &mut Vec<u8>| {
            if publish.topic.len() + publish.payload.len() <= Early::MESSAGE_BYTES_MAX {
                AsRecord::of_client(publish, b"", client_id).parts().put(to);
            }
        };
        (self.history.early()).note((after, arrival_ms), &publish.topic, write);
    }
}
