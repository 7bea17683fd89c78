//! Names the clients that the first user will disconnect, before it is added.

use admin::api::{Guests, path};
use admin::client::Gateway;
use host::failure::Failure;

use super::confirm::{confirm, has_terminal};
use super::tell;

/// The most clients that are named. Further ones are counted.
const NAMED_MAX: usize = 20;

/// Warns if a new user will disconnect clients. With `may_ask` and a terminal, it then asks, and
/// returns false if the owner declines.
pub fn announce(gateway: &Gateway, may_ask: bool) -> Result<bool, Failure> {
    // If the gateway does not answer, the request that adds the user reports that.
    let guests: Guests = gateway.ask(path::GUESTS, &()).unwrap_or_default();
    if guests == Guests::default() {
        return Ok(true);
    }
    tell(&warning(&guests));
    Ok(!may_ask || !has_terminal() || confirm("disconnect them?")?)
}

fn warning(guests: &Guests) -> String {
    let mut text =
        "warning: the first user disconnects these clients, which have no login:\n".to_owned();
    for (door, id) in guests.here.iter().take(NAMED_MAX) {
        text += &format!("  {id:?} ({door})\n");
    }
    if guests.here.len() > NAMED_MAX {
        let more = guests.here.len() - NAMED_MAX;
        text += &format!("  and {more} more; see edge-broker clients --all\n");
    }
    for name in &guests.gateways {
        let name = base::escape(name);
        text += &format!("  any local ones at {name}; see edge-broker clients --all there\n");
    }
    text + "Each needs a user of its own, or allow_anonymous = \"loopback\" in its listener.\n\
            Set that only if no proxy or tunnel connects there, as their clients count as local.\n"
}
