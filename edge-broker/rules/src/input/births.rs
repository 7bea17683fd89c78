//! Gives a new rule the Sparkplug births that the log has from before its first message.

use std::collections::HashMap;

use base::wall_ms;
use edge_site::Site;
use history::{Filter, Snapshot, Stopping, Update};
use kafka_wire::Bytes;

use crate::engine::Engine;
use crate::sparkplug::{Address, Kind};

/// Passes the last birth of each node, and then those that its devices have had since.
pub async fn load(snapshot: &Snapshot, site: &Site, engine: &mut Engine) -> Result<(), Stopping> {
    let mut nodes_born_at = HashMap::new();
    for is_of_node in [true, false] {
        let is_wanted =
            move |it: Address<'_>| it.kind == Kind::Birth && it.is_of_node() == is_of_node;
        let filter = Filter::new(move |topic| Address::parse(topic).is_some_and(is_wanted));
        let mut values = snapshot.last_values(filter, Bytes::new());
        while !values.is_done() {
            let site = site.clone();
            for birth in values.next(move |found| Update::of(found, &site)).await? {
                let Some(address) = Address::parse(&birth.topic) else {
                    continue;
                };
                let born_at = (birth.arrival_ms, birth.position);
                if is_of_node {
                    nodes_born_at.insert(address.node_name(), born_at);
                }
                if nodes_born_at.get(&address.node_name()) <= Some(&born_at) {
                    engine.handle_birth(&address, &birth.payload, (birth.arrival_ms, wall_ms()));
                }
            }
        }
    }
    Ok(())
}
