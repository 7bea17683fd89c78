"""Stands in for the Wi-Fi of a board."""

STA_IF = 0


class WLAN:
    def __init__(self, interface):
        self.is_active = self.has_joined = False

    def active(self, is_active):
        self.is_active = is_active

    def connect(self, name, password):
        self.has_joined = self.is_active

    def isconnected(self):
        return self.has_joined
