"""The tour of `tours.rs` with confluent-kafka. Arguments: address, mechanism, user, password.

With GROUP_PROTOCOL=consumer the gateway assigns the partitions, and the topic is named by a pattern.
"""

import os
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

address, mechanism, user, password = sys.argv[1:]
LOGIN = {
    "bootstrap.servers": address,
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": mechanism,
    "sasl.username": user,
    "sasl.password": password,
}
TIME_MS = 1_700_000_000_000
if os.environ.get("GROUP_PROTOCOL") == "consumer":
    GROUP, TOPICS = {"group.protocol": "consumer"}, ["^to.r"]
else:
    GROUP, TOPICS = {"partition.assignment.strategy": "cooperative-sticky"}, ["tour"]


def results(futures):
    return [future.result() for future in futures.values()]


def acked(error, message):
    print("acked", error or message.partition(), message.offset(), message.value().decode())


def produce(numbers):
    producer = Producer({**LOGIN, "enable.idempotence": True, "compression.type": "zstd"})
    for n in numbers:
        producer.produce("tour", f"v{n}", f"k{n}", partition=n % 3, on_delivery=acked,
                         timestamp=TIME_MS + n, headers={"n": str(n)})
    producer.flush()


def consumer(group):
    return Consumer({**LOGIN, "group.id": group, "auto.offset.reset": "earliest",
                     "enable.auto.commit": False, **GROUP})


def read(member, count):
    messages = member.consume(count, timeout=60)
    assert not any(m.error() for m in messages), [m.error() for m in messages]
    return messages


admin = AdminClient(LOGIN)
tour = NewTopic("tour", 3, config={"retention.ms": "-1"})
results(admin.create_topics([tour, NewTopic("copies"), NewTopic("scrap")]))
results(admin.delete_topics(["scrap"]))
for name, entry in results(admin.describe_configs([ConfigResource("topic", "tour")]))[0].items():
    print("setting", name, entry.value)

produce(range(30))
member = consumer("tourists")
member.subscribe(TOPICS)
for m in read(member, 30):
    print("read", m.partition(), m.offset(), m.key().decode(), m.value().decode(),
          dict(m.headers())["n"].decode(), m.timestamp()[1])
member.commit(asynchronous=False)
member.close()

produce(range(30, 33))
member = consumer("tourists")
member.subscribe(TOPICS)
for m in read(member, 3):
    print("resumed", m.value().decode())

producer = Producer({**LOGIN, "transactional.id": "copier"})
producer.init_transactions()
for value, partitions in [("first", []), ("aborted", [2]), ("second", [0, 1])]:
    producer.begin_transaction()
    producer.produce("copies", value)
    producer.flush()
    if partitions:
        offsets = [TopicPartition("tour", p, 11) for p in partitions]
        producer.send_offsets_to_transaction(offsets, member.consumer_group_metadata())
    if value == "aborted":
        producer.abort_transaction()
    else:
        producer.commit_transaction()
for place in member.committed([TopicPartition("tour", p) for p in range(3)]):
    print("committed", place.partition, place.offset)
member.close()

reader = consumer("readers")
reader.assign(reader.offsets_for_times([TopicPartition("tour", 0, TIME_MS + 10)]))
print("sought", read(reader, 1)[0].value().decode())
reader.assign([TopicPartition("copies", 0, 0)])
for m in read(reader, 2):
    print("copy", m.offset(), m.value().decode())
reader.close()

for name in admin.list_topics().topics:
    print("topic", name)
