//! Files as people have them, and files with mistakes.

use super::*;

#[test]
fn an_access_file_is_read_as_mosquitto_does() {
    let file = "\
# Clients without a name.
topic read $SYS/#
topic  public

user roger
topic foo/bar
topic read house/living room/+
topic deny foo/secret
user anna k
topic readwrite #
user roger
topic write again
pattern write $SYS/broker/connection/%c/state
";
    let file = AccessFile::read(file).unwrap();
    assert_eq!(file.anonymous.subscribe, ["$SYS/#", "public"]);
    assert_eq!(file.anonymous.publish, ["public"]);
    let roger = &file.users["roger"];
    assert_eq!(roger.subscribe, ["foo/bar", "house/living room/+"]);
    assert_eq!(roger.publish, ["foo/bar", "again"]);
    assert_eq!(roger.deny_publish, ["foo/secret"]);
    assert_eq!(roger.deny_subscribe, ["foo/secret"]);
    assert_eq!(file.users["anna k"].publish, ["#"]);
    assert_eq!(file.patterns.publish, ["$SYS/broker/connection/%c/state"]);
}

#[test]
fn every_mistake_in_an_access_file_has_its_line() {
    let text = "topic\nuser\ntopic read\ntopic rad a/b\ntopic deny a/#/b\ntopci read a\n";
    let mistakes = AccessFile::read(text).unwrap_err();
    let lines: Vec<usize> = mistakes.iter().map(|mistake| mistake.line).collect();
    // Line 3 is a topic called read, as in Mosquitto.
    assert_eq!(lines, [1, 2, 4, 5, 6], "{mistakes:?}");
}

#[test]
fn a_password_file_names_the_lines_that_it_cannot_use() {
    let good = "$7$101$c29tZXNhbHQ$HASH".replace("HASH", &"A".repeat(86));
    let text =
        format!("# users\n\nanna:{good}\r\nbert:secret\n:x\ncarl\nanna:{good}\ndora: {good}\n");
    let (users, mistakes) = read_passwords(&text);
    assert_eq!(users.keys().collect::<Vec<_>>(), ["anna", "dora"]);
    let lines: Vec<usize> = mistakes.iter().map(|mistake| mistake.line).collect();
    assert_eq!(lines, [4, 5, 6, 7]);
}

#[test]
fn a_user_with_two_passwords_has_none() {
    let line = |letter: &str| format!("anna:$7$101$c29tZXNhbHQ${}A\n", letter.repeat(85));
    assert_eq!(read_passwords(&line("B")).0.len(), 1);
    let (users, mistakes) = read_passwords(&[line("A"), line("B"), line("A")].concat());
    assert!(users.is_empty());
    assert_eq!(mistakes.len(), 2);
}

#[test]
fn a_tab_or_a_hard_space_grants_no_more_than_in_mosquitto() {
    let text = "user bob\u{a0}\ntopic read\ta/b\ntopic read c\u{a0}\ntopic deny\td\n";
    let rules = &AccessFile::read(text).unwrap().users["bob\u{a0}"];
    assert_eq!(rules.subscribe, ["read\ta/b", "c\u{a0}"]);
    assert_eq!(rules.deny_subscribe, ["d"]);
}

#[test]
fn a_file_without_line_feeds_is_not_taken_for_one_comment() {
    let mistakes = AccessFile::read("# rights\rtopic a\r").unwrap_err();
    assert_eq!(mistakes[0].what, NO_LINE_FEED);
    assert_eq!(read_passwords("# users\ranna:x\r").1, mistakes);
}

#[test]
fn whatever_stands_in_the_files_is_read_without_a_crash() {
    const PIECES: [&str; 14] = [
        "user", "topic", "pattern", "read", "deny", " ", "\t", "\n", "#", "+", "/", "%u", ":",
        "$7$",
    ];
    let mut random = fastrand::Rng::with_seed(3);
    for _ in 0..20_000 {
        let pieces = (0..random.usize(..12)).map(|_| PIECES[random.usize(..PIECES.len())]);
        let text: String = pieces.collect();
        let _ = AccessFile::read(&text);
        read_passwords(&text);
    }
}

#[test]
fn a_slip_in_an_access_file_is_named() {
    let clean = "# Süd\nuser anna\ntopic read a b/#\ntopic #\npattern deny\t%c\n";
    let marked = format!("\u{feff}{}", clean.replace('\n', " \r\n"));
    assert_eq!(AccessFile::read(&marked), AccessFile::read(clean));
    assert_eq!(AccessFile::doubts(&marked), []);
    for (line, is_refused, words) in [
        ("topic read a/# # all", true, "no remark"),
        ("topic a #b", true, "no remark"),
        ("topic\u{a0}a", true, "U+00A0"),
        ("t\0o\0p\0", true, "UTF-16"),
        ("user anna # boss", false, "no remark"),
        ("topic deny a ; b", false, "no remark"),
        ("topic deny s\u{fffd}d", false, "not in UTF-8"),
        ("topic deny a\u{200b}", false, "U+200B"),
        ("topic deny \"a\"", false, "quotation marks"),
        ("topic read dev/%u", false, "only `pattern`"),
        ("topic read\ta", false, "the tab"),
        ("# topic #", false, "no rule"),
        ("topic deny", false, "no topic follows"),
    ] {
        let read = AccessFile::read(line);
        assert_eq!(read.is_err(), is_refused, "{line}");
        let told = read.err().unwrap_or_else(|| AccessFile::doubts(line));
        assert!(told[0].what.contains(words), "{line}: {told:?}");
    }
}

#[test]
fn a_slip_in_a_password_file_is_named() {
    let text = |form: &str| form.replace('H', &format!("$7$101$c29tZXNhbHQ${}", "A".repeat(86)));
    for same in [
        "anna:H:the boss",
        "anna::H",
        "\u{feff}# users\r\n anna : H ",
    ] {
        assert_eq!(read_passwords(&text(same)), read_passwords(&text("anna:H")));
    }
    for (form, words) in [
        ("\u{feff}anna:H", "byte order mark"),
        ("anna:H # boss", "no remark"),
        ("anna:H\u{a0}", "U+00A0"),
        ("anna H", "a colon"),
        ("a\0:\0H", "UTF-16"),
    ] {
        let (users, mistakes) = read_passwords(&text(form));
        assert!(
            users.is_empty() && mistakes[0].what.contains(words),
            "{form}"
        );
    }
    let doubts = doubt_passwords(&text("anna:H\nj\u{fffd}rg:H"));
    assert!(doubts[0].line == 2 && doubts[0].what.contains("UTF-8"));
}
