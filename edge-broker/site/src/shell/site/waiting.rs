//! The `Site` methods for the door that searches the log for waiting messages (`model::waiting`).

use std::ops::Range;

use super::Site;
use crate::model::waiting::Waiting;
use crate::shell::inbox::Event;
use crate::shell::notify::Listener;

/// Tells which frames have to be searched, and takes the results.
pub struct SearchWatch {
    site: Site,
    due: Listener,
}

impl Site {
    /// Watches for frames that have to be searched.
    pub fn watch_search(&self) -> SearchWatch {
        SearchWatch {
            site: self.clone(),
            due: self.shared().search_due.listen(),
        }
    }
}

impl SearchWatch {
    /// The frames in which the waiting messages have to be known, if there are any.
    pub fn frames(&self) -> Option<Range<u64>> {
        self.site.shared().search.lock().clone()
    }

    /// Returns at least once a second while there are such frames, and once after that.
    pub async fn due(&mut self) {
        self.due.heard().await;
    }

    /// Reports all that has been found so far.
    pub fn report(&self, found: Waiting) {
        (self.site.shared().inbox).post(Event::Waiting(Box::new(found)));
    }
}
