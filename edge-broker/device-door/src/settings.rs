//! Settings of the device door: `[device]` and `[[device.serial]]`.

use settings::{choice, settings};

settings! {
    /// `[device]`
    pub struct DeviceSettings {
        listener: String = String::new(), AddressOrOff,
            "The TCP address on which devices with firmware-client connect, such as \":7883\". If \
             it is empty, they cannot connect over TCP.";
        socket: String = String::new(), Text,
            "The path of a Unix socket on which programs with firmware-client connect. \"@name\" \
             gives an abstract socket, which has no file. If it is empty, there is no socket.";
        #[serde(with = "settings::text")]
        seal: Seal = Seal::Tcp, Choice(Seal::NAMES),
            "Which connections of devices are encrypted. \"tcp\" encrypts those over TCP, but not \
             serial lines. \"none\" encrypts nothing.";
        connections_max: usize = 10_000, Int(1, 1_000_000),
            "The number of devices that may be connected at the same time.";
        ..
        /// The `[[device.serial]]` sections.
        serial: Vec<SerialSettings> = Vec::new();
    }
}

settings! {
    /// One `[[device.serial]]` section.
    pub struct SerialSettings {
        path: String = String::new(), Text,
            "The serial port to which a device is attached, such as \"/dev/ttyAMA0\". If it is \
             empty, no port is opened.";
        baud: u32 = 115_200, Int(300, 4_000_000),
            "The speed of the line in bits per second. The format is always 8N1.";
        addresses: Vec<u8> = Vec::new(), Numbers(1, 254),
            "The addresses of the devices that share this line over RS-485, such as [1, 2]. Leave \
             the list empty if the line has only one device.";
        answer_ms: u64 = 50, Int(1, 10_000),
            "The time within which a device on a shared line has to answer. Make it longer than \
             one pass of the device's main loop.";
        keep_dtr: bool = false, Bool,
            "With true, DTR stays on when the port is closed, so that a restart of the gateway \
             does not reset the board.";
    }
}

choice! {
    /// Which connections have their frames encrypted.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Seal {
        /// TCP connections only.
        Tcp = "tcp",
        /// No connections.
        None = "none",
    }
}
