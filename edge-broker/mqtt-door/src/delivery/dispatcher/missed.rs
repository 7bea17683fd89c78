//! Stops the dispatcher before the frames that this gateway has missed. `cluster::missed` lets it
//! go on.

use std::sync::Arc;

use edge_site::{CommittedFrame, FrameReadError, FrameReader};

use super::Dispatcher;
use crate::hub::Hub;

impl Dispatcher {
    /// Waits for the next frame that may be delivered. This method is cancel-safe.
    pub(super) async fn next(
        &mut self,
        hub: &Hub,
        frames: &mut FrameReader,
    ) -> Result<Arc<CommittedFrame>, FrameReadError> {
        loop {
            if self.missed.is_none() {
                self.missed = Some(frames.next().await?);
            }
            let after = hub.site.missed_after();
            match self.take_unless_missed(after) {
                Some(frame) => return Ok(frame),
                None => hub.site.missed_changed(after).await,
            }
        }
    }

    /// Returns the next frame if it is committed and may be delivered.
    pub(super) async fn next_committed(
        &mut self,
        hub: &Hub,
        frames: &mut FrameReader,
    ) -> Result<Option<Arc<CommittedFrame>>, FrameReadError> {
        if self.missed.is_none() {
            self.missed = frames.next_committed().await?;
        }
        Ok(self.take_unless_missed(hub.site.missed_after()))
    }

    fn take_unless_missed(&mut self, after: Option<u64>) -> Option<Arc<CommittedFrame>> {
        (self.missed).take_if(|frame| after.is_none_or(|after| frame.index <= after))
    }
}
