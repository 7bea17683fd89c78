"""failover.py CLIENT ADDRESSES TOPIC [SETTING=NUMBER ...]: produces and consumes for ever.

It sends the numbers from 0 on, each until it is acknowledged, and reads them in a group that has
the name of the topic. It prints `acked N` and `read N`. `failover.py groups ADDRESSES -` lists the
groups instead.
"""

import asyncio
import itertools
import sys
import threading
import time

client, addresses, topic = sys.argv[1:4]
settings = {name: int(value) for name, value in (one.split("=") for one in sys.argv[4:])}
PAUSE_S = 0.05


def say(word, value):
    sys.stdout.write(f"{word} {value}\n")


def produce(send):
    for number in itertools.count():
        while True:
            time.sleep(PAUSE_S)
            try:
                send(str(number).encode())
                break
            except Exception as error:  # noqa: BLE001 - each client library has its own errors
                say("failed", repr(error))
        say("acked", number)


def with_kafka_python():
    import kafka

    options = dict(settings, bootstrap_servers=addresses.split(","))
    producer = kafka.KafkaProducer(**options)

    def send(value):
        return producer.send(topic, value).get()

    threading.Thread(target=produce, args=[send], daemon=True).start()
    consumer = kafka.KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **options)
    while True:
        try:
            for record in itertools.chain(*consumer.poll(1000).values()):
                say("read", record.value.decode())
        except kafka.errors.KafkaConnectionError as error:
            # It passes on a failed refresh of its metadata while it looks for its coordinator.
            say("failed", repr(error))


async def with_aiokafka():
    import aiokafka

    options = dict(settings, bootstrap_servers=addresses.split(","), client_id="press")
    loop = asyncio.get_running_loop()
    async with aiokafka.AIOKafkaProducer(**options) as producer:

        def send(value):
            sent = producer.send_and_wait(topic, value)
            return asyncio.run_coroutine_threadsafe(sent, loop).result()

        threading.Thread(target=produce, args=[send], daemon=True).start()
        async with aiokafka.AIOKafkaConsumer(
            topic, group_id=topic, auto_offset_reset="earliest", **options
        ) as consumer:
            async for record in consumer:
                say("read", record.value.decode())


def with_librdkafka():
    import confluent_kafka

    options = {**settings, "bootstrap.servers": addresses}
    producer = confluent_kafka.Producer(options)

    def send(value):
        errors = []
        producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        if errors[0]:
            raise confluent_kafka.KafkaException(errors[0])

    threading.Thread(target=produce, args=[send], daemon=True).start()
    group = {"group.id": topic, "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer({**options, **group})
    consumer.subscribe([topic])
    while True:
        record = consumer.poll(1)
        if record is not None and not record.error():
            say("read", record.value().decode())


def list_groups():
    import kafka

    for group in kafka.KafkaAdminClient(bootstrap_servers=addresses.split(",")).list_groups():
        say("group", group["group_id"])


{
    "kafka-python": with_kafka_python,
    "aiokafka": lambda: asyncio.run(with_aiokafka()),
    "librdkafka": with_librdkafka,
    "groups": list_groups,
}[client]()
