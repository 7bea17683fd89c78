//! The installation Fleet: three sites that report to one Kafka.
