//! Backups and their restoration.
