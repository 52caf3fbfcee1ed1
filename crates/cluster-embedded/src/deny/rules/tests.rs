//! Each kind of rule, in the forms in which people write it.

use super::*;

fn cid(codec: u64, data: &str) -> Cid {
    Naming { version_1: true, ..Naming::default() }.cid(codec, data.as_bytes())
}

fn rules(text: &str) -> Rules {
    Rules::parse(text.as_bytes(), &mut |line, reason| panic!("line {line}: {reason}")).expect("a list")
}

fn denies(rules: &Rules, root: &Root, names: &str) -> bool {
    rules.of_path(root, names).is_some_and(|verdict| !verdict.allows)
}

#[test]
fn a_cid_is_denied_in_every_form_however_the_rule_and_its_file_are_written() {
    let v1 = cid(dag::DAG_PB, "a");
    let raw = cid(dag::RAW, "a");
    let v0 = Cid::new_v0(*v1.hash()).expect("SHA2-256");
    let double =
        |hash, text: String| *Naming { version_1: true, hash, inline: None }.cid(dag::RAW, text.as_bytes()).hash();
    let base58 = |hash| Base::Base58Btc.encode(double(hash, v0.to_string()).to_bytes());
    let older = data_encoding::HEXUPPER.encode(double(HashFunction::Sha2_256, format!("{v1}/")).digest());
    let lines = [
        format!("/ipfs/{v0}"),
        format!("  /ipfs/{v1}/ gateway_status:410 reason=abuse"),
        format!("/ipfs/{raw}/* # why"),
        format!("{v1} reported by mail"),
        format!("ipfs://{v1}"),
        format!("//{}", base58(HashFunction::Sha2_256)),
        format!("//{}", base58(HashFunction::Blake3)),
        format!("//{older}"),
    ];
    for line in lines {
        let text = format!("version: 1\r\nname: a\r\nhints:\r\n  a: b\r\n---\r\n\r\n# text\r\n{line}");
        let encodings = |text: String| {
            let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<u8>>();
            [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), text.into_bytes()]
        };
        let texts = [format!("\u{feff}{text}"), text, format!("\u{feff}{line}\n"), format!("{line}\n")];
        for bytes in texts.into_iter().flat_map(encodings) {
            let rules = Rules::parse(&bytes[..], &mut |_, reason| panic!("{line}: {reason}")).expect("a list");
            let denied = [v0, v1, raw, cid(dag::RAW, "b")].map(|cid| rules.of_block(&cid).is_some());
            assert_eq!(denied, [true, true, true, false], "{line}");
        }
    }
}

#[test]
fn lines_in_utf8_and_in_windows_1252_can_be_mixed() {
    let list = ["/Köln\n".as_bytes(), b"/Z\xfcrich\n"].concat();
    let rules = Rules::parse(&list[..], &mut |line, reason| panic!("line {line}: {reason}")).expect("a list");
    let root = Root::Content(cid(dag::DAG_PB, "a"));

    assert_eq!(["Köln", "Zürich", "Bern"].map(|name| denies(&rules, &root, name)), [true, true, false]);
}

#[test]
fn the_last_matching_rule_decides_about_a_path() {
    let top = cid(dag::DAG_PB, "a");
    let list = format!(
        "/ipfs/{top}/a/*\n!/ipfs/{top}/ab\n!/ipfs/{top}/c\n/ipfs/{top}/c/\n/ipfs/{top}/d+e%21\n/ipfs/{top}/f g\n/x/y"
    );
    let rules = rules(&list);
    let root = Root::Content(top);

    for names in ["a", "a/b", "abc", "/c//", "c/d", "d+e!", "d e!", "f g", "x/y"] {
        assert!(denies(&rules, &root, names), "{names}");
    }
    for names in ["", "ab", "b", "cd", "x"] {
        assert!(!denies(&rules, &root, names), "{names}");
    }
}

#[test]
fn names_are_denied_in_every_form() {
    let key = libp2p_identity::Keypair::generate_ed25519().public().to_peer_id();
    let as_cid = Cid::new_v1(peer_id::LIBP2P_KEY, *key.as_ref());
    let newer = |text: &str| format!("//{}", Base::Base58Btc.encode(cid(dag::RAW, text).hash().to_bytes()));
    let older = |text: &str| format!("//{}", data_encoding::HEXLOWER.encode(cid(dag::RAW, text).hash().digest()));

    for rule in
        [format!("/ipns/{key}"), format!("/ipns/{as_cid}"), newer(&key.to_string()), older(&format!("{as_cid}/"))]
    {
        let base36 = as_cid.to_string_of_base(Base::Base36Lower).expect("version 1");
        assert!(denies(&rules(&rule), &Root::named(&base36), ""), "{rule}");
    }
    for rule in ["/ipns/Example.org/a".into(), newer("/ipns/example.org/a"), older("example.org/a")] {
        let denied = ["a", ""].map(|names| denies(&rules(&rule), &Root::named("EXAMPLE.org."), names));
        assert_eq!(denied, [true, false], "{rule}");
    }
}

#[test]
fn invalid_lines_are_reported_and_empty_content_cannot_be_denied() {
    let empty = cid(dag::RAW, "");
    let other = cid(dag::RAW, "a");
    let list = format!("/ipfs/{other}\n---\n/ipfs/Qm\n//xyz\nexample.org\n/ipfs/{empty}");
    let mut lines = Vec::new();

    let rules = Rules::parse(list.as_bytes(), &mut |line, _| lines.push(line)).expect("a list");

    assert_eq!(lines, [3, 4, 5]);
    assert_eq!([other, empty].map(|cid| rules.of_block(&cid)), [Some(Verdict { line: 1, allows: false }), None]);
}

#[test]
fn a_rule_counts_in_upper_case_before_dashes_and_between_carriage_returns() {
    let denied = cid(dag::RAW, "a");

    for text in [format!("/IPFS/{denied}"), format!("{denied}\n---\n"), format!("# why\r/ipfs/{denied}\r\n")] {
        assert!(denies(&rules(&text), &Root::Content(denied), ""), "{text:?}");
    }
}

#[test]
fn the_hash_of_a_folder_denies_the_paths_below_it() {
    let root = cid(dag::DAG_PB, "a");
    let rules =
        rules(&format!("//{}", data_encoding::HEXLOWER.encode(cid(dag::RAW, &format!("{root}/a/b")).hash().digest())));

    assert_eq!(
        ["a/b", "a/b/c/d", "a/bc", "a"].map(|names| denies(&rules, &Root::Content(root), names)),
        [true, true, false, false]
    );
}

#[test]
fn an_exception_is_found_in_each_spelling_of_what_it_allows() {
    let new = Naming { version_1: true, ..Naming::default() }.cid(dag::DAG_PB, b"a");
    let old = Cid::new_v0(*new.hash()).unwrap();
    let hash = format!("//{}", "ab".repeat(32));
    for (exception, denial, wins) in [
        (format!("!{old}"), format!("/ipfs/{new}"), true),
        (format!("!/ipfs/{old}/a*"), format!("/ipfs/{new}/ab*"), true),
        ("!/a%20b".into(), format!("/ipfs/{new}/a%20b/"), true),
        (format!("!{hash}"), hash.to_uppercase(), true),
        (format!("!/ipfs/{old}/a"), format!("/ipfs/{old}/a*"), false),
        (format!("!/ipfs/{old}/a"), "/a".into(), false),
        (format!("!/ipfs/{old}"), format!("!/ipfs/{old}"), false),
    ] {
        let rules = Rules::parse(exception.as_bytes(), &mut |_, why| panic!("{why}")).unwrap();
        assert_eq!(rules.allows_subject_of(&denial), wins, "{exception} {denial}");
    }
}
