"""The MQTT clients on the floor of the plant, with paho-mqtt and the settings of the guide.

Usage: floor.py HOST PASSWORD
SIGUSR1 stops the publishers. Each line of the output begins with the name of a client:

  press1 acked ID       press1 repeated ID       press1 stopped
  fan subscribed        fan got PAYLOAD          fan lost its session
"""

import itertools
import json
import signal
import sys
import threading

import paho.mqtt.client as mqtt

KEEP_ALIVE_S = 10
host, password = sys.argv[1:]
stop = threading.Event()
lock = threading.Lock()


def say(*words):
    with lock:
        print(*words, flush=True)


def new_client(name, clean_session):
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, clean_session=clean_session)
    client.username_pw_set("sensor", password)
    client.tls_set("ca.crt")
    client.reconnect_delay_set(1, 2)
    client.connect_async(host, 8883, KEEP_ALIVE_S)
    return client


def publish(name, pause_s, messages_of):
    """Publishes one message after the other. paho sends one again after a new connection."""
    acked = threading.Semaphore(0)
    connected = threading.Event()
    client = new_client(name, True)
    client.on_publish = lambda *_: acked.release()
    client.on_connect = lambda *_: connected.set()
    client.loop_start()
    connected.wait()
    for number in itertools.count():
        identity = f"id-{name}-{number}"
        connected.clear()
        for topic, payload in messages_of(identity, number):
            client.publish(topic, payload, qos=1)
            acked.acquire()
        if connected.is_set():
            say(name, "repeated", identity)
        say(name, "acked", identity)
        if stop.wait(pause_s):
            break
    client.disconnect()
    say(name, "stopped")


def reading(identity, number):
    yield "plant/press1/state", json.dumps({"id": identity, "bar": 180 + number % 9, "on": True})


def garbled_reading(identity, _number):
    yield "plant/press2/state", f"ERR 17 {identity}"


def order(identity, number):
    message = "orders/done", json.dumps({"id": identity, "pieces": 40})
    yield message
    # Somebody scans this order twice.
    if number == 3:
        say("scanner", "repeated", identity)
        yield message


def job(identity, _number):
    yield f"jobs/{identity}", json.dumps({"seconds": 0.2})


def subscribe(name, topic):
    subscribed = threading.Event()

    def on_connect(client, _userdata, flags, reason, _properties):
        if reason.is_failure or flags.session_present:
            return
        if subscribed.is_set():
            say(name, "lost its session")
        client.subscribe(topic, qos=1)

    def on_subscribe(*_):
        subscribed.set()
        say(name, "subscribed")

    client = new_client(name, False)
    client.on_connect = on_connect
    client.on_subscribe = on_subscribe
    client.on_message = lambda _client, _userdata, it: say(name, "got", it.payload.decode())
    client.loop_start()


signal.signal(signal.SIGUSR1, lambda *_: stop.set())
subscribe("fan", "cmnd/fan/POWER")
subscribe("panel", "alarm/#")
for publisher in [
    ("press1", 0.25, reading),
    ("press2", 3, garbled_reading),
    ("scanner", 0.7, order),
    ("planner", 0.5, job),
]:
    threading.Thread(target=publish, args=publisher, daemon=True).start()
while True:
    signal.pause()
