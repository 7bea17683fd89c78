//! A queue of control entries that wait for a frame. Entries are merged where possible, so that
//! counts of three and of four shed records become one count of seven.

use std::collections::BTreeMap;

use crate::model::control::Control;

/// Control entries in order of arrival.
#[derive(Default)]
pub(crate) struct NoteQueue {
    entries: Vec<Control>,
    /// The positions of each MQTT client's entries, because thousands of clients come and go
    /// together.
    by_client: BTreeMap<String, Vec<usize>>,
    /// The positions of all other entries.
    others: Vec<usize>,
}

impl NoteQueue {
    /// Merges an entry into the newest compatible one, or else appends it.
    pub fn push(&mut self, entry: Control) {
        let positions = match &entry {
            Control::Client { client, .. } => self.by_client.entry(client.clone()).or_default(),
            _ => &mut self.others,
        };
        let mut newest_first = positions.iter().rev();
        if !newest_first.any(|&at| self.entries[at].join(&entry)) {
            positions.push(self.entries.len());
            self.entries.push(entry);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn into_entries(self) -> Vec<Control> {
        self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::LossCause;
    use crate::model::clients::ClientChange::{self, Kept, Left};

    fn of(client: &str, changes: &[ClientChange]) -> Control {
        Control::Client {
            client: client.into(),
            changes: changes.to_vec(),
        }
    }

    fn shed(count: u64) -> Control {
        Control::Shed {
            cause: LossCause::QueueLimit,
            topic: None,
            count,
        }
    }

    #[test]
    fn entries_are_joined_past_those_of_other_clients_and_keep_their_order() {
        let mut queue = NoteQueue::default();
        let first = [of("b", &[Kept(60)]), shed(3), of("a", &[Left])];
        for entry in first.into_iter().chain([shed(4), of("b", &[Left])]) {
            queue.push(entry);
        }
        assert_eq!(
            queue.into_entries(),
            [of("b", &[Kept(60), Left]), shed(7), of("a", &[Left])]
        );
    }
}
