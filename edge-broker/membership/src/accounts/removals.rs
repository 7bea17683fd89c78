//! Brings the removals of users into the site that a gateway joins, so that none is undone.
//!
//! The gateway goes on trusting its authority, so they have to count whatever else it leaves
//! behind. They are therefore saved apart from the old log, which `--forget` drops unread.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use door::accounts::{Removal, RemovalHistory, User};
use edge_site::{AckLevel, AppendRequest, OnDamage, Record, Site, TopicError};
use host::failure::Failure;

use super::each_row;
use crate::protocol::{decode, encode};
use crate::swap;

/// The topic that holds them.
pub const TOPIC: &str = "_edge_removals";

/// The removals of each name.
pub type Removals = BTreeMap<String, RemovalHistory>;

/// The removals in a log. A user that an older version has removed has only its tombstone.
pub async fn read(log: &Site, on_damage: OnDamage) -> Result<Removals, Failure> {
    let mut removals = Removals::new();
    let mut take_user = |name, json: Option<&[u8]>| {
        let user = json.and_then(|json| serde_json::from_slice::<User>(json).ok());
        if user.is_some_and(|it| it.is_tombstone()) {
            removals.insert(name, RemovalHistory::of(Removal::UNMARKED.mark));
        } else {
            removals.remove(&name);
        }
    };
    each_row(log, "_users", on_damage, &mut take_user).await?;
    let mut take_history = |name, json: Option<&[u8]>| {
        let history = serde_json::from_slice(json.unwrap_or_default());
        removals.insert(
            name,
            history.unwrap_or_else(|_| RemovalHistory::unreadable()),
        );
    };
    each_row(log, TOPIC, on_damage, &mut take_history).await?;
    Ok(removals)
}

/// The rows that the site needs in order to have all of `own`, too.
pub fn missing(own: &Removals, site: &Removals) -> Removals {
    let mut rows = Removals::new();
    for (name, history) in own {
        let mut joined = site.get(name).cloned().unwrap_or_default();
        joined.drawn.extend(&history.drawn);
        if site.get(name) != Some(&joined) {
            rows.insert(name.clone(), joined);
        }
    }
    rows
}

/// Stores one row, ahead of the appends that wait for the backfill.
pub async fn store(site: &Site, name: &str, history: &RemovalHistory) -> Result<(), TopicError> {
    let topic = site.ensure_topic(TOPIC).await?;
    let record = Record {
        timestamp_ms: base::wall_ms(),
        key: Some(name.to_owned().into()),
        value: Some(serde_json::to_vec(history).unwrap_or_default().into()),
        headers: Vec::new(),
    };
    let request = AppendRequest::records(vec![(topic.partition(0), record)], AckLevel::Disk);
    site.append_ahead(request)?.await?;
    Ok(())
}

fn path(data: &Path) -> PathBuf {
    swap::site(data).join("removals")
}

/// Saves removals for the time after the restart. Without any, it removes the file. Blocks.
pub fn save(data: &Path, removals: &Removals) -> io::Result<()> {
    if removals.is_empty() {
        return swap::unless_missing(std::fs::remove_file(path(data)));
    }
    swap::write(&path(data), &encode(removals))
}

/// The removals that [`save`] has saved. Blocks.
pub fn saved(data: &Path) -> Removals {
    decode(&std::fs::read(path(data)).unwrap_or_default()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(drawn: &[u64]) -> Removals {
        let drawn = drawn.iter().copied().collect();
        Removals::from([("press".to_owned(), RemovalHistory { drawn })])
    }

    #[test]
    fn a_mark_stays_valid_only_if_its_log_knew_every_removal() {
        assert_eq!(missing(&of(&[1]), &Removals::new()), of(&[1]));
        // A member that returns knows nothing new, and neither does a second run.
        assert_eq!(missing(&of(&[1]), &of(&[1, 2])), Removals::new());
        assert_eq!(missing(&of(&[1, 2]), &of(&[1])), of(&[1, 2]));
        let sides = [of(&[1, 2]), of(&[1, 4])];
        let joined = missing(&sides[0], &sides[1])["press"].last();
        assert!(sides.iter().all(|it| it["press"].last() != joined));
    }
}
