"""reader.py CLIENT ADDRESS COUNT: prints so many values of the topic `mqtt`, with the defaults."""

import asyncio
import sys

import aiokafka
import kafka


def read_with_kafka_python(address, count):
    consumer = kafka.KafkaConsumer(
        "mqtt", bootstrap_servers=address, auto_offset_reset="earliest"
    )
    for _ in range(count):
        print(next(consumer).value.decode())
    consumer.close()


async def read_with_aiokafka(address, count):
    async with aiokafka.AIOKafkaConsumer(
        "mqtt", bootstrap_servers=address, auto_offset_reset="earliest"
    ) as consumer:
        for _ in range(count):
            print((await consumer.getone()).value.decode())


if sys.argv[1] == "aiokafka":
    asyncio.run(read_with_aiokafka(sys.argv[2], int(sys.argv[3])))
else:
    read_with_kafka_python(sys.argv[2], int(sys.argv[3]))
