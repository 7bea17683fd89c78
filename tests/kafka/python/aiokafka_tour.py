"""The tour of `tours.rs` with aiokafka. Arguments: address, mechanism, user, password."""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

address, mechanism, user, password = sys.argv[1:]
LOGIN = {
    "bootstrap_servers": address,
    "security_protocol": "SASL_PLAINTEXT",
    "sasl_mechanism": mechanism,
    "sasl_plain_username": user,
    "sasl_plain_password": password,
}
TIME_MS = 1_700_000_000_000


async def topics(admin):
    tour = NewTopic("tour", 3, 1, topic_configs={"retention.ms": "-1"})
    await admin.create_topics([tour, NewTopic("copies", 1, 1), NewTopic("scrap", 1, 1)])
    await admin.delete_topics(["scrap"])
    [answer] = await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, "tour")])
    for name, value, *_ in answer.resources[0][4]:
        print("setting", name, value)


async def produce(numbers):
    async with AIOKafkaProducer(**LOGIN, enable_idempotence=True, compression_type="gzip") as to:
        sent = {n: await to.send("tour", b"v%d" % n, b"k%d" % n, n % 3, TIME_MS + n,
                                 [("n", b"%d" % n)]) for n in numbers}
        for n, future in sent.items():
            acked = await future
            print("acked", acked.partition, acked.offset, f"v{n}")


def consumer(*names, **more):
    return AIOKafkaConsumer(*names, **LOGIN, **more, auto_offset_reset="earliest",
                            enable_auto_commit=False, isolation_level="read_committed")


async def read(member, count):
    return [await member.getone() for _ in range(count)]


async def transactions():
    async with AIOKafkaProducer(**LOGIN, transactional_id="copier") as producer:
        for value, partitions in [(b"first", []), (b"aborted", [2]), (b"second", [0, 1])]:
            await producer.begin_transaction()
            await producer.send_and_wait("copies", value)
            if partitions:
                offsets = {TopicPartition("tour", p): 11 for p in partitions}
                await producer.send_offsets_to_transaction(offsets, "tourists")
            if value == b"aborted":
                await producer.abort_transaction()
            else:
                await producer.commit_transaction()


async def tour(admin):
    await topics(admin)
    await produce(range(30))
    async with consumer("tour", group_id="tourists") as member:
        for m in await read(member, 30):
            print("read", m.partition, m.offset, m.key.decode(), m.value.decode(),
                  dict(m.headers)["n"].decode(), m.timestamp)
        await member.commit()
    await produce(range(30, 33))
    async with consumer("tour", group_id="tourists") as member:
        for m in await read(member, 3):
            print("resumed", m.value.decode())
    async with consumer() as reader:
        first = TopicPartition("tour", 0)
        reader.assign([first])
        reader.seek(first, (await reader.offsets_for_times({first: TIME_MS + 10}))[first].offset)
        print("sought", (await reader.getone()).value.decode())
    await transactions()
    async with consumer("copies") as reader:
        for m in await read(reader, 2):
            print("copy", m.offset, m.value.decode())
    for place, committed in (await admin.list_consumer_group_offsets("tourists")).items():
        print("committed", place.partition, committed.offset)
    for name in await admin.list_topics():
        print("topic", name)


async def main():
    admin = AIOKafkaAdminClient(**LOGIN)
    await admin.start()
    await tour(admin)
    await admin.close()


asyncio.run(main())
