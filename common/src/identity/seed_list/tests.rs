//! Tests of the seed list formats.

use super::lines::FIRST_LINE_HINT as HINT;
use super::*;

fn names(text: &str) -> Vec<String> {
    SeedList::parse("config", text).unwrap().seeds.iter().map(ToString::to_string).collect()
}

fn error(text: &str) -> String {
    SeedList::parse("config.csv", text).unwrap_err().to_string()
}

#[test]
fn all_list_formats_are_parsed() {
    let expected = ["127.0.0.1:5011", "127.0.0.1:5012"];
    assert_eq!(names("127.0.0.1,5011\n127.0.0.1,5012\n"), expected);
    assert_eq!(names("127.0.0.1:5011\n127.0.0.1:5012"), expected);
    assert_eq!(names("127.0.0.1:5011 127.0.0.1:5012"), expected);
    assert_eq!(names("\u{feff}# seeds\r\n\r\n127.0.0.1 , 5011\r\n127.0.0.1,5012,  # second\r\n"), expected);
    let list = r#"{"num_seeds": 2, "Seed_addresses": [{"Host": "127.0.0.1", "Port": 5011}, {"Host": "127.0.0.1", "Port": "5012"}]}"#;
    assert_eq!(names(list), expected);
    let named = r#"{"Seed_addresses": {"a": {"Host": "127.0.0.1", "Port": 5011}, "b": {"Host": "127.0.0.1", "Port": 5012}}}"#;
    assert_eq!(names(named), expected);
    assert_eq!(names("[::1]:5011 seed-2.example:1"), ["[::1]:5011", "seed-2.example:1"]);
    assert_eq!(names("::1,5011"), ["[::1]:5011"]);
}

#[test]
fn too_many_seeds_are_rejected() {
    let list = |count: usize| (1..=count).map(|port| format!("127.0.0.1:{port}\n")).collect::<String>();
    assert_eq!(names(&list(SEEDS_MAX)).len(), SEEDS_MAX);
    assert_eq!(error(&list(SEEDS_MAX + 1)), "config.csv: lists 65 seeds; the limit is 64");
}

#[test]
fn host_names_are_case_insensitive() {
    assert_eq!(names("Seed-1:5011 seed-1:5011"), ["seed-1:5011"]);
}

#[test]
fn key_column_makes_cluster_secure() {
    let key = crate::SecretKey::from_bytes([1; 32]).public();
    let list = SeedList::parse("config.csv", &format!("127.0.0.1,1,{key}\n")).unwrap();
    assert_eq!(list.seeds[0].key, Some(key));
    assert!(list.is_secure());
    let message = error(&format!("10.0.0.1,1,{key}\n10.0.0.2,2"));
    assert_eq!(
        message,
        "config.csv: 10.0.0.2:2 has no key, but other seeds do; add its public key, or run `coterie keygen` for a \
         new seed"
    );
    assert_eq!(error("10.0.0.1,1,abc"), "config.csv:1: \"abc\" is not a key; expected 64 hexadecimal digits");
}

#[test]
fn errors_name_file_line_and_value() {
    assert_eq!(error(""), "config.csv: lists no seeds; add one `ip,port` line per seed");
    assert_eq!(error("# nothing\n\n"), "config.csv: lists no seeds; add one `ip,port` line per seed");
    assert_eq!(
        error("127.0.0.1,1\nnonsense"),
        "config.csv:2: \"nonsense\" mixes `ip,port` and `ip:port` in one file; use one format"
    );
    assert_eq!(error("nonsense"), format!("config.csv:1: \"nonsense\" is not `ip:port`; {HINT}"));
    assert_eq!(error("127.0.0.1,0"), "config.csv:1: port 0 is not between 1 and 65535");
    assert_eq!(error("\n127.0.0.1:70000"), "config.csv:2: port 70000 is not between 1 and 65535");
    assert_eq!(error("127.0.0.1,x"), "config.csv:1: \"x\" is not a port between 1 and 65535");
    assert_eq!(error("300.0.0.1,5"), "config.csv:1: \"300.0.0.1\" is not an IP address or a host name");
    assert_eq!(
        error("0.0.0.0,5"),
        "config.csv:1: \"0.0.0.0\" is a wildcard address, which other nodes cannot connect to"
    );
    assert_eq!(
        error("a,b,c,d"),
        format!("config.csv:1: \"a,b,c,d\" is not `ip,port` or `ip,port,key`; {HINT}")
    );
    assert_eq!(
        error(r#"{"num_seeds": 3, "Seed_addresses": [{"Host": "a", "Port": 1}]}"#),
        "config.csv: num_seeds is 3, but Seed_addresses lists 1"
    );
    assert_eq!(
        error(
            "{\"Seed_addresses\": [\n{\"Host\": \"a\", \"Port\": 70000},\n\n{\"Host\": \"b\", \"Port\": 1}\n]}"
        ),
        "config.csv:2: port 70000 is not between 1 and 65535"
    );
    assert_eq!(
        error(r#"{"Seed_addresses": "a:1"}"#),
        "config.csv:1: invalid type: string \"a:1\", expected a list or an object of seeds, each with Host and Port"
    );
    assert_eq!(error(r#"{"Seed_addresses": [{"Port": 1}]}"#), "config.csv:1: missing field `Host`");
    assert_eq!(error("{\"Seed_addresses\": ["), "config.csv:1: Unterminated array");
}

#[test]
fn duplicate_seed_is_ignored_with_warning() {
    let list = SeedList::parse("config.csv", "127.0.0.1,1\n127.0.0.1,1\n").unwrap();
    assert_eq!(list.seeds.len(), 1);
    assert_eq!(list.warnings, ["config.csv:2: seed 127.0.0.1:1 is listed twice; ignoring the duplicate"]);
}

#[derive(serde::Deserialize)]
struct Cases {
    /// A list, and its seeds in the inline format.
    accepted: Vec<(String, String)>,
    /// A list, the line of its error, and a part of the message.
    rejected: Vec<(String, Option<usize>, String)>,
}

fn cases() -> Cases {
    serde_json::from_str(include_str!("../../../tests/seed_lists.json")).unwrap()
}

fn key(number: u8) -> PublicKey {
    crate::SecretKey::from_bytes([number; 32]).public()
}

/// Returns `text` in UTF-8 and in both forms of UTF-16, each with a byte order mark.
fn with_marks(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{text}");
    let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
    [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

#[test]
fn saved_lists_give_the_seeds_of_a_clean_list() {
    for (text, expected) in cases().accepted {
        let expected = SeedList::parse_inline("expected", &expected).unwrap().seeds;
        for bytes in with_marks(&text).into_iter().chain([text.clone().into_bytes()]) {
            let list = SeedList::parse_bytes("list", &bytes);
            assert_eq!(list.map(|list| list.seeds).as_ref(), Ok(&expected), "{text:?} as {bytes:?}");
        }
    }
}

#[test]
fn ambiguous_lists_are_rejected_with_line_and_cause() {
    for (text, line, cause) in cases().rejected {
        let error = SeedList::parse("list", &text).expect_err(&text);
        assert!(error.line == line && error.problem.contains(&cause), "{text:?}: {error}");
    }
}

#[test]
fn code_page_is_read_only_in_ignored_text() {
    let list = SeedList::parse_bytes("list", b"Seeds in Z\xfcrich\r\na,1 # S\xfcd\r\n").unwrap();
    assert_eq!(list.seeds, SeedList::parse_inline("expected", "a:1").unwrap().seeds);
    let error = |bytes| SeedList::parse_bytes("list", bytes).unwrap_err().to_string();
    assert!(error(b"a,\xa01\r\n").ends_with("save it as UTF-8"));
    assert!(error(b"PK\x03\x04\x14\0").contains("like a workbook"));
    assert!(error(b"a\0,\x001\0").contains("UTF-16 without a byte order mark"));
    let error = set_keys("list".as_ref(), b"a,1 # S\xfcd", &BTreeMap::new()).unwrap_err();
    assert_eq!(error.to_string(), "list: is not UTF-8 or UTF-16 text; save it as UTF-8");
}

#[test]
fn inline_entries_may_carry_keys() {
    let list = SeedList::parse_inline("--seeds", &format!("{}@A.:1,\n {}@[::1]:2,", key(1), key(2))).unwrap();
    let seed = |host: &str, port, key| SeedEntry { host: host.to_owned(), port, key: Some(key) };
    assert_eq!(list.seeds, [seed("a", 1, key(1)), seed("::1", 2, key(2))]);
    let error = |text: &str| SeedList::parse_inline("--seeds", text).unwrap_err().to_string();
    assert_eq!(error("a:1,b"), "--seeds: \"b\" is not `ip:port`");
    assert!(error(&format!("{}@a:1,b:2", key(1))).starts_with("--seeds: b:2 has no key"));
}

#[test]
fn setting_keys_keeps_everything_else() {
    let keys = BTreeMap::from([("a:1".to_owned(), key(1))]);
    for (before, after) in [
        ("# ours\r\nA.,1  # here\r\n\r\n\"b\", 2", "# ours\r\nA.,1,KEY  # here\r\n\r\n\"b\", 2"),
        ("sep=;\rSeeds in Zürich\r;a;1;;\r;;\r", "sep=;\rSeeds in Zürich\r;a;1;KEY;\r;;\r"),
        ("port\thost\tnote\n1\ta\n", "port\thost\tnote\tkey\n1\ta\t\tKEY\n"),
        ("key,ip,port,note\nOLD,a,1,\"#3\"\n", "key,ip,port,note\nKEY,a,1,\"#3\"\n"),
        ("note,ip,port\n\"x\r\ny\",a,1\n,b,2", "note,ip,port,key\n\"x\r\ny\",a,1,KEY\n,b,2"),
        ("ip,port,note\nb,2,\"x\ny\"\na,1", "ip,port,note,key\nb,2,\"x\ny\"\na,1,,KEY"),
        ("a,1\na,1", "a,1,KEY\na,1,KEY"),
    ] {
        let [before, after] = [before, after]
            .map(|text| text.replace("KEY", &key(1).to_string()).replace("OLD", &key(2).to_string()));
        let set = |bytes: &[u8]| set_keys("list".as_ref(), bytes, &keys).unwrap();
        let (bytes, list) = set(before.as_bytes());
        assert_eq!(String::from_utf8(bytes).unwrap(), after);
        assert!(list.seeds.iter().any(|seed| seed.key == Some(key(1))));
        for bytes in with_marks(&before) {
            assert_eq!(String::from_utf8(set(&bytes).0).unwrap(), format!("\u{feff}{after}"));
        }
    }
}

#[test]
fn every_saved_csv_list_takes_keys() {
    let mut changed = 0;
    for (text, _) in cases().accepted {
        let mut seeds = SeedList::parse("list", &text).unwrap().seeds;
        seeds.iter_mut().for_each(|seed| seed.key = Some(key(3)));
        let keys = seeds.iter().map(|seed| (seed.to_string(), key(3))).collect();
        match set_keys("list".as_ref(), text.as_bytes(), &keys) {
            Ok((_, list)) => {
                assert_eq!(list.seeds, seeds, "{text:?}");
                changed += 1;
            }
            Err(error) => assert!(error.problem.contains("cannot hold keys"), "{text:?}: {error}"),
        }
    }
    assert!(changed > 0);
}

proptest::proptest! {
    /// Generates the line formats of the first release, with hosts and comments that resemble headers and titles.
    #[test]
    fn released_line_formats_give_the_same_seeds(
        is_csv: bool,
        rows in proptest::collection::vec(
            (
                "host|port|key|ip|name|seeds|sep|[a-z][a-z0-9_-]{0,5}|10\\.0\\.0\\.[1-9]|fd00::[1-9]",
                "\\+?0?",
                "[ \t\u{a0}]{0,2}",
                ",?",
                "(#(host,port|sep=;|[ -~]{0,8}))?\r?\n(#[ -~]{0,8}\n|\n)?",
            ),
            1..6,
        ),
    ) {
        let (mut text, mut expected) = (String::new(), Vec::new());
        for (port, (host, sign, pad, comma, ending)) in (1..).zip(rows) {
            let seed = SeedEntry { host, port, key: None };
            let row = if is_csv { format!("{}{pad},{pad}{sign}{port}{comma}", seed.host) } else { seed.to_string() };
            text += &format!("{pad}{row}{pad}{ending}");
            expected.push(seed);
        }
        proptest::prop_assert_eq!(SeedList::parse("list", &text).map(|list| list.seeds), Ok(expected));
    }
}
