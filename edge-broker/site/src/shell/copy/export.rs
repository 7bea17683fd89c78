//! Serves pieces of the committed log to a gateway that is copying it.
//!
//! The log is read directly from the store, one piece at a time, without blocking appends. The only
//! state between requests is a checkpoint that takes several pieces.

use super::{CopyAnswer, CopyRequest, checkpoint, piece_of, starts};
use crate::core::copy::PIECE_BYTES;
use crate::shell::site::Site;

impl Site {
    /// Answers a request from a gateway that is copying the log. While requests keep coming, new
    /// entries stay intact for Raft, up to `copy_keep_bytes_max`. This method is cancel-safe.
    pub async fn copy_piece(&self, request: CopyRequest) -> CopyAnswer {
        let answer = self.find_piece(request).await;
        answer.unwrap_or(CopyAnswer::NotNow)
    }

    async fn find_piece(&self, request: CopyRequest) -> Option<CopyAnswer> {
        let (shared, id) = (self.shared(), self.shared().open.store_id);
        // Serve one piece at a time across all requesters.
        let mut cached = shared.copied.lock().await;
        shared.inbox.post(crate::shell::inbox::Event::CopyServed);
        match request {
            CopyRequest::Checkpoint { index, from_byte } => {
                if index == 0 {
                    let query = self.ask(move |state| checkpoint(state, id));
                    *cached = query.await.ok()?;
                }
                let found = cached.as_ref();
                let found = found.filter(|found| index == 0 || found.index == index)?;
                let answer = piece_of(found, from_byte);
                if from_byte as usize + PIECE_BYTES >= found.data.len() {
                    *cached = None;
                }
                Some(answer)
            }
            CopyRequest::Frames { from, to } => {
                let starts = self.ask(move |state| starts(state, id, to)).await.ok()??;
                let reader = shared.reader()?;
                Some(smol::unblock(move || reader.copy(from, to, &starts)).await)
            }
        }
    }
}
