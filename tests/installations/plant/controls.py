"""The MQTT clients that give commands, report their state, or watch both, with paho-mqtt.

Usage: controls.py HOST PASSWORD CA_FILE NAME...
A name begins with one of the kinds in KINDS, or is "operator". SIGUSR1 pauses the operator until
SIGUSR2. Each line of the output has the machine's uptime in milliseconds, the name of a client, and
one of these:

  sends NUMBER       acked NUMBER from-log       acked NUMBER from-spool       acked NUMBER twice
  subscribes         subscribed                  got TOPIC PAYLOAD
"""

import contextlib
import itertools
import signal
import sys
import threading
import time
import uuid
from typing import NamedTuple

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

KEEP_ALIVE_S = 10
COMMANDS = "cmnd/gate/OPEN"
EVERYTHING = (COMMANDS, "alarm/oven", "plant/+/status")


class Kind(NamedTuple):
    # "{random}" is new at each connection.
    client_id: str
    persistent: bool = False
    filters: tuple = EVERYTHING
    # The QoS of its retained "online". Without one, it has no will either.
    birth_qos: int | None = None


KINDS = {
    # Like mosquitto_sub.
    "display": Kind(""),
    # Like Node-RED.
    "flows": Kind("flows-{random}", birth_qos=1),
    # Like Tasmota.
    "plug": Kind("{name}", birth_qos=0),
    "guest": Kind("guest-{random}"),
    "group": Kind("{name}", filters=(f"$share/{{name}}/{COMMANDS}",)),
    "session": Kind("{name}", persistent=True),
}

host, password, ca_file, *names = sys.argv[1:]
lock = threading.Lock()
at_work = threading.Event()


def say(*words):
    with lock:
        print(time.monotonic_ns() // 1_000_000, *words, flush=True)


def new_client(client_id, **settings):
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, **settings)
    client.username_pw_set("sensor", password)
    client.tls_set(ca_file)
    return client


def operate(name):
    """Gives numbered commands. A PUBACK has an offset only if the command is in the site's log."""
    acked = threading.Semaphore(0)
    connected = threading.Event()
    sources = []

    def on_publish(_client, _userdata, _mid, reason, properties):
        if reason.is_failure:
            say(name, "is refused", reason)
        has_offset = "edge-offset" in dict(getattr(properties, "UserProperty", []))
        sources.append("from-log" if has_offset else "from-spool")
        acked.release()

    client = new_client(name, protocol=mqtt.MQTTv5)
    client.on_publish = on_publish
    client.on_connect = lambda *_: connected.set()
    client.reconnect_delay_set(1, 2)
    properties = Properties(PacketTypes.CONNECT)
    properties.RequestProblemInformation = 1
    client.connect_async(host, 8883, KEEP_ALIVE_S, properties=properties)
    client.loop_start()
    connected.wait()
    for number in itertools.count():
        at_work.wait()
        connected.clear()
        say(name, "sends", number)
        client.publish(COMMANDS, number, qos=1)
        acked.acquire()
        say(name, "acked", number, "twice" if connected.is_set() else sources[-1])
        time.sleep(0.5)


def connect_once(name, kind):
    """Subscribes, and returns when the connection has ended."""
    status = f"plant/{name}/status"

    def on_connect(client, _userdata, _flags, reason, _properties):
        if reason.is_failure:
            return
        if kind.birth_qos is not None:
            client.publish(status, "online", qos=kind.birth_qos, retain=True)
        say(name, "subscribes")
        client.subscribe([(it.format(name=name), 1) for it in kind.filters])

    client_id = kind.client_id.format(name=name, random=uuid.uuid4().hex[:8])
    client = new_client(client_id, clean_session=not kind.persistent, reconnect_on_failure=False)
    if kind.birth_qos is not None:
        client.will_set(status, "offline", qos=1, retain=True)
    client.on_connect = on_connect
    client.on_subscribe = lambda *_: say(name, "subscribed")
    client.on_message = lambda _client, _data, it: say(name, "got", it.topic, it.payload.decode())
    client.connect(host, 8883, KEEP_ALIVE_S)
    client.loop_forever()


def watch(name):
    while True:
        with contextlib.suppress(OSError):
            connect_once(name, KINDS[name.split("-")[0]])
        time.sleep(1)


at_work.set()
signal.signal(signal.SIGUSR1, lambda *_: at_work.clear())
signal.signal(signal.SIGUSR2, lambda *_: at_work.set())
for each in names:
    threading.Thread(target=operate if each == "operator" else watch, args=[each]).start()
while True:
    signal.pause()
