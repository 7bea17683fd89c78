"""A temperature sensor for MicroPython on an ESP32 or a Pico W. See docs/getting-started.md.

It publishes with QoS 1, and repeats a reading until the gateway has acknowledged it. Its will sets
the retained status to "offline" when it disappears.
"""

import time

import machine
import network
from umqtt.simple import MQTTClient, MQTTException

WIFI_NAME = "my-network"
WIFI_PASSWORD = "my-wifi-password"
GATEWAY = "192.168.1.20"
USER = "sensor"
PASSWORD = "PASSWORD"
NAME = "kitchen"  # Each board needs its own, because this is also the client id.
INTERVAL_S = 10

TIMEOUT_S = 20
TOPIC = "home/" + NAME


def temperature():
    """Returns the chip's own temperature in Celsius. Read your real sensor here."""
    try:
        import esp32
    except ImportError:
        volts = machine.ADC(4).read_u16() * 3.3 / 65535
        return 27 - (volts - 0.706) / 0.001721
    if hasattr(esp32, "mcu_temperature"):
        return esp32.mcu_temperature()
    return (esp32.raw_temperature() - 32) / 1.8


def join_wifi():
    wifi = network.WLAN(network.STA_IF)
    wifi.active(True)
    if not wifi.isconnected():
        wifi.connect(WIFI_NAME, WIFI_PASSWORD)
    for _ in range(TIMEOUT_S):
        if wifi.isconnected():
            return
        time.sleep(1)
    wifi.disconnect()
    raise OSError("cannot join " + WIFI_NAME)


def publish(client, name, text, retain=False):
    # umqtt clears the timeout after each packet, and lets its packet id grow beyond 16 bits.
    client.sock.settimeout(TIMEOUT_S)
    client.pid %= 65535
    client.publish((TOPIC + "/" + name).encode(), text.encode(), retain, 1)


def main():
    keepalive = INTERVAL_S + TIMEOUT_S
    client = MQTTClient(NAME.encode(), GATEWAY, user=USER, password=PASSWORD, keepalive=keepalive)
    client.set_last_will((TOPIC + "/status").encode(), b"offline", retain=True, qos=1)
    reading = None
    while True:
        try:
            join_wifi()
            client.connect(timeout=TIMEOUT_S)
            publish(client, "status", "online", retain=True)
            while True:
                reading = reading or f"{temperature():.1f}"
                publish(client, "temp", reading)
                print("sent", reading)
                reading = None
                time.sleep(INTERVAL_S)
        except MQTTException as error:
            print("refused with code", error, "- check USER and PASSWORD")
        # umqtt raises the last three when the connection ends in the middle of a packet.
        except (OSError, AssertionError, IndexError, TypeError) as error:
            print("reconnecting after", repr(error))
        if client.sock:
            client.sock.close()
        time.sleep(min(INTERVAL_S, 10))


main()
