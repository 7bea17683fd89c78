//! The marks by which the removal of a user ends its certificates for good.
//!
//! They have a table of their own, because older versions refuse a user with an unknown field.

use door::accounts::{Removal, RemovalHistory, User};
use edge_site::{ReadError, Site, TopicError};

use crate::table::Rows;
use crate::{Table, USERS};

/// The topic of the log that holds the marks.
const REMOVALS: &str = "_edge_removals";

/// The removals of each name.
pub struct Removals(Table<RemovalHistory>);

impl Removals {
    /// The removals in the log of a site.
    pub fn of(site: &Site) -> Removals {
        Removals(Table::new(site.clone(), REMOVALS).with_stand_in(RemovalHistory::unreadable))
    }

    pub(crate) async fn all(&self) -> Result<Rows<RemovalHistory>, ReadError> {
        self.0.all().await
    }

    /// The last removal of a name, whose entry among the users is `user`.
    pub async fn last(
        &self,
        name: &str,
        user: Option<&User>,
    ) -> Result<Option<Removal>, ReadError> {
        let unmarked = user
            .filter(|it| it.is_tombstone())
            .map(|_| Removal::UNMARKED);
        Ok(self.0.get(name).await?.map(|it| it.last()).or(unmarked))
    }

    /// Stores a removal that has drawn this number. That has to come before the change of the
    /// user's entry, so that a power cut between the two lets no certificate in.
    pub async fn add(&self, name: &str, drawn: u64) -> Result<(), TopicError> {
        // Without the earlier numbers, the mark is a new one all the same.
        let before = self.0.get(name).await.unwrap_or_default();
        let mut history = before.as_deref().cloned().unwrap_or_default();
        history.drawn.insert(drawn);
        self.0.set(name, &history).await
    }
}

/// The last removal of a name, in the log of a stopped gateway.
pub async fn last_removal(site: &Site, name: &str) -> Result<Option<Removal>, ReadError> {
    let user = Table::<User>::new(site.clone(), USERS).get(name).await?;
    Removals::of(site).last(name, user.as_deref()).await
}
