//! The dashboard, by HTTP and in a browser.
