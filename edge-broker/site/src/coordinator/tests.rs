//! Groups and transactions, call by call.
