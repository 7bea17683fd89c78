//! The installation Plant: a pair behind keepalived, with Kafka as central.
