//! The memory that groups and transactional ids really take, and the user who is charged for it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Consumer, Coordinated, Generation, GroupMember, GroupState, Offsets, Transaction};
use crate::model::heap::{block_bytes, tree_bytes};

/// The user who is charged for a group or a transactional id: the first one who changed it. It is
/// a hash of the name. The default stands for all clients without a user name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner(u32);

impl Owner {
    /// The owner for a client with this user name.
    pub fn of(user: Option<&str>) -> Owner {
        Owner(user.map_or(0, |name| {
            kafka_wire::murmur2(name.as_bytes()).cast_unsigned()
        }))
    }
}

/// The owners of groups and transactional ids, by id. Only named users are listed. Stored from log
/// level 7 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owners {
    pub groups: BTreeMap<String, Owner>,
    pub transactions: BTreeMap<String, Owner>,
}

impl Coordinated {
    /// The memory of each group and each transactional id, with its owner.
    pub(crate) fn charges(&self) -> impl Iterator<Item = (Owner, usize)> {
        let groups = self.groups.iter().map(|(id, group)| {
            let (owner, owner_bytes) = owner_in(&self.owners.groups, id);
            (
                owner,
                owner_bytes + row_bytes::<GroupState>(id) + group.heap_bytes(),
            )
        });
        let transactions = self.transactions.iter().map(|(id, transaction)| {
            let (owner, owner_bytes) = owner_in(&self.owners.transactions, id);
            let rows = row_bytes::<Transaction>(id) + row_bytes::<i64>(id);
            (owner, owner_bytes + rows + transaction.heap_bytes())
        });
        groups.chain(transactions)
    }
}

/// The owner of an id, and the memory of its row.
fn owner_in(owners: &BTreeMap<String, Owner>, id: &str) -> (Owner, usize) {
    let found = owners.get(id).map(|owner| (*owner, row_bytes::<Owner>(id)));
    found.unwrap_or_default()
}

/// The memory of one entry in a large map keyed by id, without the value's heap memory.
pub(crate) fn row_bytes<Value>(id: &str) -> usize {
    const MANY: usize = 1024;
    tree_bytes::<(String, Value)>(MANY) / MANY + text_bytes(id)
}

/// The memory of a map keyed by id. `value_bytes` gives the heap memory of each value.
pub(crate) fn map_bytes<V>(map: &BTreeMap<String, V>, value_bytes: impl Fn(&V) -> usize) -> usize {
    let rows = map
        .iter()
        .map(|(id, value)| text_bytes(id) + value_bytes(value));
    tree_bytes::<(String, V)>(map.len()) + rows.sum::<usize>()
}

fn set_bytes<T>(set: &BTreeSet<T>) -> usize {
    tree_bytes::<T>(set.len())
}

fn map_nodes_bytes<K, V>(map: &BTreeMap<K, V>) -> usize {
    tree_bytes::<(K, V)>(map.len())
}

fn text_bytes(text: &str) -> usize {
    block_bytes(text.len())
}

fn offsets_bytes(offsets: &Offsets) -> usize {
    let metadata = offsets.values().map(|one| text_bytes(&one.metadata));
    map_nodes_bytes(offsets) + metadata.sum::<usize>()
}

impl GroupState {
    fn heap_bytes(&self) -> usize {
        let members = map_bytes(&self.consumers.members, Consumer::heap_bytes);
        let targets = map_bytes(&self.consumers.targets, set_bytes);
        self.generation.heap_bytes(None) + members + targets + offsets_bytes(&self.offsets)
    }
}

impl Generation {
    /// The generation's heap memory, without the metadata and assignments that it shares with
    /// `copy`.
    pub(crate) fn heap_bytes(&self, copy: Option<&Generation>) -> usize {
        let texts = [&self.protocol_type, &self.protocol, &self.leader].map(|one| text_bytes(one));
        let blobs = self.members.iter().map(|(id, member)| {
            let copied = copy.and_then(|copy| copy.members.get(id));
            let mut copied_blobs = copied.into_iter().flat_map(GroupMember::blobs);
            let unshared = member.blobs().filter(|blob| {
                copied_blobs
                    .next()
                    .is_none_or(|one| one.as_ptr() != blob.as_ptr())
            });
            unshared.map(|blob| block_bytes(blob.len())).sum::<usize>()
        });
        map_bytes(&self.members, GroupMember::heap_bytes) + blobs.chain(texts).sum::<usize>()
    }
}

impl GroupMember {
    /// The member's assignment and its metadata, whose bytes a clone shares.
    fn blobs(&self) -> impl Iterator<Item = &Bytes> {
        let metadata = self.protocols.iter().map(|(_, metadata)| metadata);
        [&self.assignment].into_iter().chain(metadata)
    }

    fn heap_bytes(&self) -> usize {
        let names = self.protocol_names().chain(self.instance.as_deref());
        let texts = names.chain([&*self.client_id, &*self.host]).map(text_bytes);
        block_bytes(size_of_val(&*self.protocols)) + texts.sum::<usize>()
    }
}

impl Consumer {
    fn heap_bytes(&self) -> usize {
        let (names, pattern) = (&self.subscription.names, &self.subscription.pattern);
        let texts =
            names
                .iter()
                .chain(&self.instance)
                .chain([&self.client_id, &self.host, pattern]);
        let tables =
            map_nodes_bytes(&self.topics) + map_nodes_bytes(&self.held) + set_bytes(&self.revoking);
        set_bytes(names) + tables + texts.map(|text| text_bytes(text)).sum::<usize>()
    }
}

impl Transaction {
    fn heap_bytes(&self) -> usize {
        set_bytes(&self.partitions) + map_bytes(&self.groups, offsets_bytes)
    }
}
