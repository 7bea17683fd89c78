"""A worker of a queue of jobs, for paho-mqtt 2. See "Shared subscriptions" in docs/mqtt.md.

Usage: python3 worker.py NAME [HOST [PORT]]

Each worker needs a name of its own. MQTT_USER and MQTT_PASSWORD in the environment log it in, and
MQTT_CA_FILE turns TLS on.
"""

import argparse
import json
import os
import socket
import struct
import time

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

QUEUE = "$share/workers/jobs/#"
SESSION_EXPIRY_S = 7 * 24 * 3600
KEEP_ALIVE_S = 300  # No ping is sent during a job, so this has to be longer than any job.
PROBE_S = 5


def work(job):
    """Does one job. A job can come again after a failure, so doing it twice must be harmless."""
    time.sleep(job["seconds"])


def reject(client, message):
    """Sends a PUBACK with the reason code 0x80, for which paho has no function."""
    if message.qos > 0:
        client.socket().sendall(struct.pack("!BBHB", 0x40, 3, message.mid, 0x80))


def on_socket_open(_client, _userdata, connection):
    """Lets the system probe a silent connection, which it does during a job, too.

    Otherwise an idle worker learns only from its next ping that a virtual address has moved.
    """
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    # macOS has another name for this option.
    idle = getattr(socket, "TCP_KEEPIDLE", None) or socket.TCP_KEEPALIVE
    connection.setsockopt(socket.IPPROTO_TCP, idle, PROBE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, PROBE_S)


def on_connect(client, _userdata, _flags, reason, _properties):
    if reason.is_failure:
        raise SystemExit(f"the connection is refused: {reason}")
    client.subscribe(QUEUE, qos=1)


def on_subscribe(_client, _userdata, _mid, reasons, _properties):
    if reasons[0].is_failure:
        raise SystemExit(f"{QUEUE} is refused: {reasons[0]}")
    print("ready", flush=True)


def on_message(client, _userdata, message):
    print("begun", message.topic, flush=True)
    try:
        work(json.loads(message.payload))
    # No worker could do such a job. Any other error ends this worker, and another one gets the job.
    except (KeyError, TypeError, ValueError) as error:
        reject(client, message)
        print("rejected", message.topic, repr(error), flush=True)
    else:
        client.ack(message.mid, message.qos)
        print("done", message.topic, flush=True)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("name")
    parser.add_argument("host", nargs="?", default="localhost")
    parser.add_argument("port", nargs="?", default=1883, type=int)
    args = parser.parse_args()

    client = mqtt.Client(
        mqtt.CallbackAPIVersion.VERSION2, args.name, protocol=mqtt.MQTTv5, manual_ack=True
    )
    client.username_pw_set(os.getenv("MQTT_USER"), os.getenv("MQTT_PASSWORD"))
    if "MQTT_CA_FILE" in os.environ:
        client.tls_set(os.environ["MQTT_CA_FILE"])
    client.on_connect, client.on_subscribe, client.on_message = on_connect, on_subscribe, on_message
    client.on_socket_open = on_socket_open
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = SESSION_EXPIRY_S
    properties.ReceiveMaximum = 1
    client.connect(args.host, args.port, KEEP_ALIVE_S, clean_start=False, properties=properties)
    client.loop_forever()


main()
