//! The installation Home: one gateway with rules, InfluxDB and a bridge to Mosquitto.
