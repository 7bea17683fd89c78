"""paho_fleet.py PORT PASSWORD: paho-mqtt watches the presence of a client that is throttled.

The user anna may send 20 messages in a second. Any surprise is an exception.
"""

import json
import queue
import sys
import time

import paho.mqtt.client as mqtt

PORT, PASSWORD = int(sys.argv[1]), sys.argv[2]
MESSAGES = 120
RATE = 20


def connect(name, protocol, user=None, keepalive=60):
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, protocol=protocol)
    client.events = queue.Queue()
    client.on_connect = lambda c, *_: c.events.put("up")
    client.on_subscribe = lambda c, *_: c.events.put("subscribed")
    client.on_disconnect = lambda c, *_: c.events.put("down")
    client.on_message = lambda c, _, message: c.events.put(json.loads(message.payload))
    if user:
        client.username_pw_set(user, PASSWORD)
    client.connect("127.0.0.1", PORT, keepalive)
    client.loop_start()
    assert client.events.get(timeout=20) == "up"
    return client


watcher = connect("watcher", mqtt.MQTTv5)
watcher.subscribe("presence/press-7", qos=1)
assert watcher.events.get(timeout=20) == "subscribed"

for protocol in (mqtt.MQTTv311, mqtt.MQTTv5):
    press = connect("press-7", protocol, "anna", keepalive=3)
    online = watcher.events.get(timeout=20)
    assert (online["online"], online["user"]) == (True, "anna"), online
    begun = time.monotonic()
    sent = [press.publish("plant/press", str(n), qos=1) for n in range(MESSAGES)]
    sent[-1].wait_for_publish(timeout=60)
    assert all(one.is_published() for one in sent)
    assert time.monotonic() - begun >= (MESSAGES - RATE - 1) / RATE
    assert press.events.empty(), "it lost its connection while it was throttled"
    press.disconnect()
    offline = watcher.events.get(timeout=20)
    assert (offline["online"], offline["reason"]) == (False, "disconnect"), offline
