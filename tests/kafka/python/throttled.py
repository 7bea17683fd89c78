"""throttled.py ADDRESS: librdkafka produces and consumes 60 records of 10 kB under a quota.

Any surprise is an exception.
"""

import sys

from confluent_kafka import Consumer, Producer

RECORDS = 60
throttles = []
common = {
    "bootstrap.servers": sys.argv[1],
    "throttle_cb": lambda event: throttles.append(event.throttle_time),
}

errors = []
producer = Producer({**common, "batch.num.messages": 1})
for number in range(RECORDS):
    value = str(number).ljust(10_000)
    producer.produce("load", value, on_delivery=lambda error, _: errors.append(error))
assert producer.flush(60) == 0
assert errors == [None] * RECORDS, errors
assert max(throttles) > 0, "the producer was not told"

throttles.clear()
changes = []
consumer = Consumer(
    {
        **common,
        "group.id": "slow",
        "auto.offset.reset": "earliest",
        "session.timeout.ms": 6000,
        "heartbeat.interval.ms": 1000,
    }
)
consumer.subscribe(
    ["load"],
    on_assign=lambda *_: changes.append("assigned"),
    on_revoke=lambda *_: changes.append("revoked"),
    on_lost=lambda *_: changes.append("lost"),
)
for number in range(RECORDS):
    message = None
    while message is None:
        message = consumer.poll(1)
    assert int(message.value()) == number, message.error()
assert max(throttles) > 0, "the consumer was not told"
assert changes == ["assigned"], changes
consumer.close()
