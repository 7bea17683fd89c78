"""Stands in for the temperature sensor of a Pico W."""


class ADC:
    def __init__(self, channel):
        assert channel == 4

    def read_u16(self):
        return 14150  # 23.2 degrees
