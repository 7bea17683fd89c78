//! Messages from the spool to the client, while the log does not have them.

use std::task::Context;

use smol::io::{AsyncRead, AsyncWrite};

use super::Connection;
use crate::mailbox::Contents;

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Has a reader for as long as the spool has something for the client. Returns whether that is
    /// in the middle of a parcel.
    pub(super) fn look_at_spool(&mut self, contents: &Contents) -> bool {
        let is_delivering = self.spool.as_ref().is_some_and(|one| one.is_delivering());
        match is_delivering || contents.first_spooled().is_some() {
            true => _ = self.spool.get_or_insert_default(),
            false => self.spool = None,
        }
        is_delivering
    }

    /// Takes one step in the spool, and delivers what is found.
    pub(super) fn poll_spool(&mut self, cx: &mut Context) -> bool {
        let Some(mut reader) = self.spool.take_if(|_| self.catch_up.is_none()) else {
            return false;
        };
        let session = self.conversation.session();
        let may_want = |topic: &[u8]| session.may_want(topic);
        let step = reader.poll_step(&self.hub, &self.mailbox, may_want, cx);
        let mut progress = step.is_ready();
        while self.is_live_turn()
            && let Some(qos) = reader.next_qos()
            && self.conversation.has_place_for(qos)
            && let Some(mail) = reader.pop()
        {
            let session = self.conversation.session();
            match session.may_read(&mail.message.publish.topic) {
                true => self.deliver_live_one(mail),
                false => self.withhold(&mail),
            }
            progress = true;
        }
        self.spool = Some(reader);
        progress
    }
}
