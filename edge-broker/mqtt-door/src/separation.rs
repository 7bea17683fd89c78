//! Decides what happens to messages that were accepted out of the order of the log, as at a gateway
//! that is separated from its site. Subscribers have to end on the newest message of each topic.
//!
//! ```text
//! session   what a client has had early, and what it must get again
//! topic     which value of a topic is the newest: logged, spooled, at QoS 0, or a will
//! ```
//! Both are cores, which `delivery::simulation` runs. The tasks pass events in, and send what they
//! poll. Which of two messages is newer is decided by [`edge_site::Recency`].

pub(crate) mod session;
pub(crate) mod topic;
