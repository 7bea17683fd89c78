//! The `Site` methods for the door that searches the log for waiting messages (`model::waiting`).

use std::ops::Range;

use super::Site;
use crate::model::waiting::Findings;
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
    /// The frames that have to be searched next, if there are any.
    pub fn frames(&self) -> Option<Range<u64>> {
        self.site.shared().search.lock().clone()
    }

    /// Returns after a report, and at least once a second while there are such frames.
    pub async fn due(&mut self) {
        self.due.heard().await;
    }

    /// Reports what was found in the first of these frames.
    pub fn report(&self, found: Findings) {
        (self.site.shared().inbox).post(Event::Findings(Box::new(found)));
    }
}
