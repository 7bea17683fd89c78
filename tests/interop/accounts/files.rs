//! Draws Mosquitto's three kinds of file from a seed, clean and as people save them.

use std::net::SocketAddr;
use std::path::Path;

use fastrand::Rng;
use test_support::tools;

pub const USERS: [&str; 4] = ["anna", "bert", "anna/tv", "my client"];
pub const PASSWORDS: [&str; 2] = ["first", "second"];

const FILTERS: &str = "# a/# a/b +/b a/+/c dev/# dev/anna/# dev/%c dev/%u/# $app/# %u";
const PATTERNS: &str = "dev/%u/# dev/%c dev/%c/# %u +/%u/x a/b a/# dev/%u/%c $app/%c";

/// A line of a password file for each user and each password, made by `mosquitto_passwd`.
pub fn hash_passwords(dir: &Path) -> [Vec<String>; 2] {
    let hashes = [("first", "sha512-pbkdf2"), ("second", "sha512")];
    hashes.map(|(password, hash)| {
        let file = dir.join(password);
        std::fs::write(&file, "").unwrap();
        for user in USERS {
            let args = ["-H", hash, "-b", file.to_str().unwrap(), user, password];
            tools::output_of("mosquitto_passwd", &args);
        }
        let text = std::fs::read_to_string(file).unwrap();
        text.lines().map(str::to_owned).collect()
    })
}

/// The files of one Mosquitto. The first one is `mosquitto.conf`.
pub struct Files {
    /// Each with its name and its lines.
    files: Vec<(String, Vec<String>)>,
    /// The number of its listeners.
    pub listeners: usize,
}

/// The texts of the files, each with its name.
pub type Texts = Vec<(String, String)>;

pub fn pick<'a>(random: &mut Rng, words: &'a str) -> &'a str {
    random.choice(words.split(' ').collect::<Vec<_>>()).unwrap()
}

impl Files {
    /// In the files, `HERE` stands for their folder.
    pub fn draw(random: &mut Rng, addresses: &[SocketAddr], hashed: &[Vec<String>; 2]) -> Files {
        let listeners = random.usize(1..=addresses.len());
        let (main, included) = configuration(random, &addresses[..listeners]);
        let mut files = vec![
            ("mosquitto.conf".to_owned(), main),
            ("conf.d/more.conf".to_owned(), included),
        ];
        for number in 0..2 {
            let users = (0..USERS.len()).filter_map(|user| {
                let lines = hashed.get(random.usize(..3))?;
                Some(lines[user].clone())
            });
            files.push((format!("passwd{number}"), users.collect()));
            files.push((format!("acl{number}"), rights(random)));
        }
        Files { files, listeners }
    }

    pub fn clean(&self) -> Texts {
        let text = |(name, lines): &(String, Vec<String>)| (name.clone(), lines.join("\n") + "\n");
        self.files.iter().map(text).collect()
    }

    /// The same with remarks, spaces and other line ends, none of which changes their meaning.
    pub fn dressed(&self, random: &mut Rng) -> Texts {
        let text = |(name, lines): &(String, Vec<String>)| {
            let end = pick(random, "\n \n \r\n");
            let lines = lines.iter().map(|line| dress(random, name, line, end));
            let text = lines.collect::<Vec<_>>().join(end);
            (name.clone(), text + if random.bool() { end } else { "" })
        };
        self.files.iter().map(text).collect()
    }
}

/// The lines of the main file, and those of an included one, which may have the last listener.
fn configuration(random: &mut Rng, addresses: &[SocketAddr]) -> (Vec<String>, Vec<String>) {
    let per_listener = random.u8(..3) > 0;
    let mut main = vec![
        format!("per_listener_settings {per_listener}"),
        "user root".to_owned(),
        "set_tcp_nodelay true".to_owned(),
        format!("max_inflight_messages {}", pick(random, "0 20 1000")),
        format!("message_size_limit {}", pick(random, "0 5000")),
    ];
    if !per_listener {
        main.extend(security(random));
    }
    let mut included = Vec::new();
    for (at, address) in addresses.iter().enumerate() {
        let is_included = at + 1 == addresses.len() && random.bool();
        let lines = if is_included {
            &mut included
        } else {
            &mut main
        };
        lines.push(format!("listener {} {}", address.port(), address.ip()));
        lines.push("protocol mqtt".to_owned());
        if per_listener {
            lines.extend(security(random));
        }
    }
    main.push("include_dir HERE/conf.d".to_owned());
    (main, included)
}

fn security(random: &mut Rng) -> Vec<String> {
    let mut lines = vec![
        format!("allow_anonymous {}", pick(random, "true true 1 false")),
        format!("password_file HERE/passwd{}", random.u8(..2)),
        format!("acl_file HERE/acl{}", random.u8(..2)),
    ];
    lines.retain(|line| random.u8(..6) > if line.starts_with("pass") { 2 } else { 0 });
    random.shuffle(&mut lines);
    lines
}

fn rights(random: &mut Rng) -> Vec<String> {
    let count = random.usize(6..20);
    let line = |_| match random.u8(..20) {
        0..4 => format!("user {}", random.choice(USERS).unwrap()),
        4..6 => format!("topic {}", pick(random, FILTERS)),
        6..15 => {
            let access = pick(random, "read write readwrite readwrite deny");
            format!("topic {access} {}", pick(random, FILTERS))
        }
        _ if random.u8(..16) == 0 => format!("pattern deny {}", pick(random, PATTERNS)),
        _ => {
            let access = pick(random, "read write readwrite");
            format!("pattern {access} {}", pick(random, PATTERNS))
        }
    };
    (0..count).map(line).collect()
}

fn dress(random: &mut Rng, file: &str, line: &str, end: &str) -> String {
    let takes_remark = file.ends_with(".conf") && !line.contains("HERE") && line != "user root";
    match random.u8(..8) {
        0 => format!("# topic deny #{end}{end}{line}"),
        1 | 2 if takes_remark => format!("{line} # false 0 websockets"),
        3 if file.starts_with("passwd") => format!("{line}:a remark"),
        4 if !line.starts_with("include_dir") => format!("{line}  "),
        5 if !line.starts_with("include_dir") => format!("  {line}"),
        _ => line.to_owned(),
    }
}

/// Changes one file in a way that Mosquitto refuses or misreads. Gives the words by which the
/// import names it, where it does not take the file as it was meant.
pub fn spoil(random: &mut Rng, texts: &mut Texts) -> &'static str {
    let at = random.choice([0, 2, 3, 4, 5]).unwrap();
    let (name, text) = &mut texts[at];
    let (spoilt, words) = match random.u8(..3) {
        0 => (format!("\u{feff}{text}"), "byte order mark"),
        1 if name != "mosquitto.conf" => {
            let one_line = text.replace("\r\n", "\n").replace('\n', "\r");
            (one_line, "carriage return")
        }
        _ => {
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            let is_value = |line: &&mut String| line.contains(['/', '$']) || line.contains("anna");
            let values: Vec<_> = lines.iter_mut().filter(is_value).collect();
            if let Some(line) = random.choice(values) {
                line.push_str(" # a remark");
            }
            (lines.join("\n"), "no remark behind a value")
        }
    };
    *text = spoilt;
    words
}
