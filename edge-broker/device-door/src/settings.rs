//! Settings of the device door: `[device]` and `[[device.serial]]`.

use settings::{choice, settings};

settings! {
    /// `[device]`
    pub struct DeviceSettings {
        listener: String = String::new(), AddressOrOff,
            r#"for devices with firmware-client over TCP, such as ":7883"; "" = off"#;
        socket: String = String::new(), Text,
            r#"the same over a Unix socket: its path, or "@name" for one without a file; "" = off"#;
        #[serde(with = "settings::text")]
        seal: Seal = Seal::Tcp, Choice(Seal::NAMES),
            "hide messages from the network: tcp = over TCP, not on serial lines | none = nowhere";
        connections_max: usize = 10_000, Int(1, 1_000_000),
            "most devices connected at the same time";
        ..
        /// The `[[device.serial]]` sections.
        serial: Vec<SerialSettings> = Vec::new();
    }
}

settings! {
    /// One `[[device.serial]]` section.
    pub struct SerialSettings {
        path: String = String::new(), Text,
            r#"serial port with a device at its other end, such as "/dev/ttyAMA0"; "" = none"#;
        baud: u32 = 115_200, Int(300, 4_000_000),
            "bits per second, 8N1";
        addresses: Vec<u8> = Vec::new(), Numbers(1, 254),
            "of devices that share the line (RS-485), such as [1, 2]; [] = it has one device";
        answer_ms: u64 = 50, Int(1, 10_000),
            "time in which a device on a shared line has to answer; more than its main loop takes";
        keep_dtr: bool = false, Bool,
            "leave DTR on when the port is closed, so that a restart does not reset the board";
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
