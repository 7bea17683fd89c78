//! `doctor` and its bundle.
