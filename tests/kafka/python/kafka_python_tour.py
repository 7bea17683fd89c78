"""The tour of `tours.rs` with kafka-python. Arguments: address, mechanism, user, password."""

import sys
from itertools import islice

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.admin import ConfigResource, NewTopic

address, mechanism, user, password = sys.argv[1:]
LOGIN = {
    "bootstrap_servers": address,
    "security_protocol": "SASL_PLAINTEXT",
    "sasl_mechanism": mechanism,
    "sasl_plain_username": user,
    "sasl_plain_password": password,
}
TIME_MS = 1_700_000_000_000


def produce(numbers):
    producer = KafkaProducer(**LOGIN, enable_idempotence=True, compression_type="gzip")
    sent = {n: producer.send("tour", b"v%d" % n, b"k%d" % n, [("n", b"%d" % n)], n % 3, TIME_MS + n)
            for n in numbers}
    for n, future in sent.items():
        acked = future.get(60)
        print("acked", acked.partition, acked.offset, f"v{n}")
    producer.close()


def consumer(*topics, **more):
    return KafkaConsumer(*topics, **LOGIN, **more, auto_offset_reset="earliest",
                         enable_auto_commit=False, isolation_level="read_committed")


admin = KafkaAdminClient(**LOGIN)
tour = NewTopic("tour", 3, 1, topic_configs={"retention.ms": "-1"})
admin.create_topics([tour, NewTopic("copies", 1, 1), NewTopic("scrap", 1, 1)])
admin.delete_topics(["scrap"])
described = admin.describe_configs([ConfigResource("topic", "tour")], config_filter="all")
for name, entry in described["topic"]["tour"].items():
    print("setting", name, entry["value"])

produce(range(30))
member = consumer("tour", group_id="tourists")
for m in islice(member, 30):
    print("read", m.partition, m.offset, m.key.decode(), m.value.decode(),
          dict(m.headers)["n"].decode(), m.timestamp)
member.commit()
member.close()

produce(range(30, 33))
member = consumer("tour", group_id="tourists")
for m in islice(member, 3):
    print("resumed", m.value.decode())

producer = KafkaProducer(**LOGIN, transactional_id="copier")
producer.init_transactions()
for value, partitions in [(b"first", []), (b"aborted", [2]), (b"second", [0, 1])]:
    producer.begin_transaction()
    producer.send("copies", value).get(60)
    if partitions:
        offsets = {TopicPartition("tour", p): OffsetAndMetadata(11, "", -1) for p in partitions}
        producer.send_offsets_to_transaction(offsets, member.group_metadata())
    if value == b"aborted":
        producer.abort_transaction()
    else:
        producer.commit_transaction()
producer.close()
for p in range(3):
    print("committed", p, member.committed(TopicPartition("tour", p)))
member.close()

reader = consumer()
first = TopicPartition("tour", 0)
reader.assign([first])
reader.seek(first, reader.offsets_for_times({first: TIME_MS + 10})[first].offset)
print("sought", next(reader).value.decode())
reader.close()
reader = consumer("copies")
for m in islice(reader, 2):
    print("copy", m.offset, m.value.decode())
reader.close()

for name in admin.list_topics():
    print("topic", name)
admin.close()
