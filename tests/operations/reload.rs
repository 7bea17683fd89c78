//! `reload`, and the last good configuration.
