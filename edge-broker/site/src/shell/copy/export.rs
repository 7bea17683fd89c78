//! The other side of a copy: pieces of what is committed here.
//!
//! The log is read where it lies, one piece at a time: appends wait for none of it. Nothing is
//! remembered but a checkpoint of several pieces.

use super::{CopyAnswer, CopyRequest, checkpoint, piece_of, starts};
use crate::core::copy::PIECE_BYTES;
use crate::shell::site::Site;

impl Site {
    /// Answers a gateway that copies the log. While it asks, the log stays whole for raft from here
    /// on, within `copy_keep_bytes_max`. Safe to drop.
    pub async fn copy_piece(&self, request: CopyRequest) -> CopyAnswer {
        let answer = self.find_piece(request).await;
        answer.unwrap_or(CopyAnswer::NotNow)
    }

    async fn find_piece(&self, request: CopyRequest) -> Option<CopyAnswer> {
        let (shared, id) = (self.shared(), self.shared().open.store_id);
        // One piece at a time, whoever asks.
        let mut kept = shared.copied.lock().await;
        shared.inbox.post(crate::shell::inbox::Event::CopyServed);
        match request {
            CopyRequest::Checkpoint { index, from_byte } => {
                if index == 0 {
                    let asked = self.ask(move |state| checkpoint(state, id));
                    *kept = asked.await.ok()?;
                }
                let found = kept.as_ref();
                let found = found.filter(|found| index == 0 || found.index == index)?;
                let answer = piece_of(found, from_byte);
                if from_byte as usize + PIECE_BYTES >= found.data.len() {
                    *kept = None;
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
