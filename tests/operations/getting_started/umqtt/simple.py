"""Stands in for the calls of umqtt.simple that the sensor makes."""

import socket


class MQTTException(Exception):
    pass


def word(number):
    return number.to_bytes(2, "big")


def fields(*values):
    return b"".join(word(len(value)) + value for value in values)


class MQTTClient:
    def __init__(self, client_id, server, *, user, password, keepalive):
        self.name, self.server, self.keepalive = client_id, server, keepalive
        self.login = fields(user.encode(), password.encode())
        self.flags, self.will, self.sock, self.pid = 0b11000010, b"", None, 0

    def set_last_will(self, topic, msg, retain, qos):
        self.flags |= 4 + 8 * qos + 32 * retain
        self.will = fields(topic, msg)

    def exchange(self, kind, body):
        assert len(body) < 128
        self.sock.sendall(bytes([kind, len(body)]) + body)
        return b"".join(self.sock.recv(1) for _ in range(4))

    def connect(self, *, timeout):
        self.sock = socket.socket()
        self.sock.settimeout(timeout)
        self.sock.connect((self.server, 1883))
        head = fields(b"MQTT") + bytes([4, self.flags]) + word(self.keepalive)
        code = self.exchange(0x10, head + fields(self.name) + self.will + self.login)[3]
        if code:
            raise MQTTException(code)

    def publish(self, topic, msg, retain, qos):
        self.pid += 1
        answer = self.exchange(0x30 + 2 * qos + retain, fields(topic) + word(self.pid) + msg)
        if answer != word(0x4002) + word(self.pid):
            raise OSError("no PUBACK")
