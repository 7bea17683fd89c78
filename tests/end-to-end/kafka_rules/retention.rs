//! Retention by time at a gateway that fills no slice. Its hours and days are in the simulation.

use kafka_wire::protocol::ErrorCode;

use test_support::gateway::Setup;
use test_support::raw_kafka::TIMEOUT;
use test_support::raw_kafka::topics::{batch, fetching, offset_at};
use test_support::{reserved_address, wait_until};

#[test]
fn a_record_expires_in_the_open_slice_unless_an_uplink_holds_it() {
    let setup = Setup::fresh().central(&reserved_address().to_string());
    let gateway = setup.start();
    let (mut client, short) = (gateway.kafka(), ("retention.ms", "100"));
    client.create("held", 1, &[short, ("edge.forward", "true")]);
    client.create("week", 1, &[]);
    client.create("short", 1, &[short]);
    for topic in ["held", "week", "short"] {
        assert_eq!(client.produce(topic, &batch(&["old"])), Ok(0));
    }
    wait_until("the record has expired", TIMEOUT, || {
        client.listed(&offset_at("short", -2)).0 == 1
    });
    let code = ErrorCode(client.fetched(&fetching("short", 0)).error_code);
    assert_eq!(code, ErrorCode::OFFSET_OUT_OF_RANGE);
    gateway.kill9();

    let gateway = setup.start();
    let counts = ["held", "week", "short"].map(|topic| gateway.values(topic).len());
    assert_eq!(counts, [1, 1, 0]);
    gateway.expect_counted("retention", 0);
}
