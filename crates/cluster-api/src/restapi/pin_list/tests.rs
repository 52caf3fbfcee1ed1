//! Tests of all forms of lists.

use super::*;
use proptest::prelude::*;

const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// Reads a list in which `@` is a CID. Returns its lines, and then its warnings.
fn shown(list: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    let list = list.as_ref().split(|byte| *byte == b'@').collect::<Vec<_>>().join(CID.as_bytes());
    let mut lines = Vec::new();
    let notes = read(&list[..], true, &mut |Line { number, fields }| {
        lines.push(fields.map_or_else(
            |error| format!("{number}: {error}"),
            |(content, pairs)| {
                let content = match content {
                    Content::Cid(cid) => cid.to_string(),
                    Content::Path(path) => path,
                };
                pairs.iter().fold(format!("{number} {}", content.replace(CID, "@")), |all, (name, value)| {
                    format!("{all} {name}={value}")
                })
            },
        ));
        Ok(())
    });
    lines.extend(notes.map_err(|error| error.to_string())?.warnings());
    Ok(lines)
}

/// In the expected lines, `…` stands for any text.
#[track_caller]
fn check(list: &str, expected: &[&str]) {
    let mut lines = shown(list).unwrap();
    for (line, expected) in lines.iter_mut().zip(expected) {
        if expected.split_once('…').is_some_and(|(start, end)| line.starts_with(start) && line.ends_with(end)) {
            (*expected).clone_into(line);
        }
    }
    assert_eq!(lines, expected);
}

#[test]
fn every_form_of_a_list_gives_the_same_pin() {
    let utf16: Vec<u8> =
        format!("\u{feff}CID\tName\r\n{CID}\tKöln, Dom\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for list in [
        "cid,name\n@,\"Köln, Dom\"".as_bytes(),
        "\u{feff}\"Name\";\"CID\";\r\nKöln, Dom; /ipfs/@ ;\r\n;;\r\n".as_bytes(),
        b"name|cid\rK\xf6ln, Dom|@\r",
        "\n{\"cid\":{\"/\":\"@\"},\"name\":\"Köln, Dom\",\"type\":\"pin\",\"metadata\":null}".as_bytes(),
        "[\n {\n  \"Cid\": \"@\",\n  \"Name\": \"Köln, Dom\"\n }\n]".as_bytes(),
        "{\"data\": {\"files\": [\n{\"cid\":\"@\",\"name\":\"Köln, Dom\"}]}}".as_bytes(),
        "\n@\tqueued\tKöln, Dom".as_bytes(),
        &utf16,
    ] {
        assert_eq!(shown(list).unwrap(), ["2 @ name=Köln, Dom"], "{}", String::from_utf8_lossy(list));
    }
}

#[test]
fn the_records_of_a_raft_backup_are_skipped() {
    check("{\"record\":\"user/ann\",\"value\":\"e30=\"}\n{\"cid\":\"@\"}", &["2 @", "records of a raft backup…: 1"]);
}

#[test]
fn kubos_types_keep_their_meaning() {
    for list in [
        "@ direct\n@ indirect through @\n@ recursive a, cid",
        "{\"Keys\":{\"@\":{\"Type\":\"direct\",\"Name\":\"\"},\n\"@\":{\"Type\":\"indirect\"},\n\"@\":{\"Type\":\"recursive\",\"Name\":\"a, cid\"}}}",
        "{\"Cid\":\"@\",\"Type\":\"direct\"}\n{\"Cid\":\"@\",\"Type\":\"indirect\"}\n{\"Cid\":\"@\",\"Type\":\"recursive\",\"Name\":\"a, cid\"}",
    ] {
        check(list, &["1 @ mode=direct", "3 @ mode=recursive name=a, cid", "indirect pins were skipped…: 1"]);
    }
}

#[test]
fn what_a_service_has_not_pinned_is_not_pinned() {
    let xml =
        |status| format!("<RemotePinOutput><Status>{status}</Status><Cid>@</Cid><Name>&#34;a</Name></RemotePinOutput>");
    check(&(xml("pinned") + &xml("failed")), &["1 @ name=\"a", "1: the pin has failed…"]);
    check(
        "@\tpinned\tcid\n@\tfailed\t\n@\tpinning\ta\\\\n\\t\\u00a0",
        &["1 @ name=cid", "2: the pin has failed…", "3 @ name=a\\n\t\u{a0}"],
    );
    check(
        r#"{"count":5,"results":[{"status":"failed","pin":{"cid":"@"}},{"status":"pinned","pin":{"cid":"@","meta":{"K":""}}}]}"#,
        &["1: the pin has failed…", "1 @ meta-K=", "pins are missing…: 3"],
    );
    check(
        r#"{"rows":[{"ipfs_pin_hash":"@","size":2,"metadata":{"name":"a","keyvalues":{"k":1}}},{"ipfs_pin_hash":"@","date_unpinned":"2020"}]}"#,
        &["1 @ name=a meta-k=1", "ignored columns: size (…", "lines that are marked as unpinned…: 1"],
    );
}

#[test]
fn our_own_text_is_read_with_a_warning_about_what_it_lacks() {
    let rest =
        "Repl. Factor: 1--2 | Allocations: [] | Direct | Metadata: yes | Exp: 2031-01-02 03:04:05 | Added: unknown";
    let pin = "1 @ name=a | b mode=direct replication-min=1 replication-max=2 expire-at=2031-01-02T03:04:05Z";
    check(
        &format!("@ | a | b | PIN-DIRECT | {rest}\n@ |  | META-PIN | {rest}"),
        &[pin, "2: this form lacks…", "pins lose their metadata…"],
    );
    check(
        "@ | a:\n    > p : UNPINNED | x\n    > q : PIN_ERROR: y | x\n@:\n    > p : UNPINNED | x\n",
        &["1 @ name=a", "lines of `status`…: 2", "lines that are marked as unpinned…: 1"],
    );
}

#[test]
fn a_path_never_stands_for_its_root() {
    check(
        "https://@.ipfs.x.example/\nhttps://gateway.ipfs.io/ipfs/@?filename=a\nx.example/ipfs/@",
        &["1 @", "2 @", "3 @"],
    );
    for list in ["@/a b", "/ipfs/@/a b/", "ipfs://@/a%20b", "ipfs://ipfs/@/a b", "http://@.ipfs.localhost:8080/a%20b#c"]
    {
        check(list, &["1 /ipfs/@/a b"]);
    }
    check("@/ipfs/bafkqaaa", &["1 /ipfs/@/ipfs/bafkqaaa"]);
    check(r#"{"cid":"@","files":[{"cid":"bafkqaaa"}]}"#, &["1 @", "ignored columns: files (…"]);
}

#[test]
fn a_sheet_can_have_titles_and_other_columns() {
    check(
        "[Draft] Maps,,\n\n#,CID,URL,Type\n1,@,x,image\n2,,ipfs://@,\n#,CID,URL,Type\n3,@,y,image",
        &["4 @", "5: the line has no CID", "7 @", "ignored columns: #, type, url (…", "lines above the header…: 1"],
    );
}

#[test]
fn a_value_is_understood_or_refused() {
    check(
        "cid,replication,expire-at\n@,-1E+00,2031-02-01 03:04+0530",
        &["2 @ replication=-1 expire-at=2031-02-01T03:04:00+05:30"],
    );
    for date in ["2031-02-01", "2031/2/1 0:00", "01.02.2031", "2031-02-01 00:00:00 UTC"] {
        check(&format!("cid,expire-at\n@,{date}"), &["2 @ expire-at=2031-02-01T00:00:00Z"]);
    }
    for (name, value) in
        [("expire-at", "01/02/2031"), ("mode", "drect"), ("replication", "1.000"), ("user-allocations", "x")]
    {
        check(&format!("cid,{name}\n@,{value}"), &[&format!("2: invalid {name} {value:?}: …")]);
    }
}

#[test]
fn errors_have_the_numbers_of_their_lines() {
    check("# x\n@\n\nnone\nipfs://@", &["2 @", "4: \"none\" is not a CID", "5 @"]);
    check(
        "sep=;\r\ncid;Meta_Team\r\n\r\n@;\"a\r\nb\"\r\n;x\r\n@;a;b\r\n@;\"open\r\n@;c",
        &["4 @ meta-Team=a\nb", "6: the line has no CID", "7: the line has more…", "8: a quote is not closed…"],
    );
    check(
        "{\"cid\":\"Qm\n{\"cid\":\"@\",\n{\"cid\":\"@\"}\nx\n# y",
        &["1: invalid JSON…", "2: invalid JSON…", "3 @", "4: each entry…"],
    );
}

#[test]
fn an_oversized_entry_is_refused() {
    let long = "0,".repeat(600_000);
    check(&format!("{{\"cid\":\"@\",\"name\":[{long}0]}}\n\"@\""), &["1: the entry has more than…", "2 @"]);
    check(&format!("@\n{long}\n@"), &["1 @", "2: the line is longer…", "3 @"]);
    check(&format!("cid\n@\n{long}\n@"), &["2 @", "3: …were not read"]);
}

#[test]
fn a_list_that_cannot_be_used_is_refused_as_a_whole() {
    for (list, cause) in [
        ("", "empty"),
        ("[\"@\",", "cut off"),
        (r#"{"files":["@"],"cid":"@"}"#, "both"),
        ("@,x", "must name"),
        ("cid,CID", "twice"),
        (&format!("cid{}\n@", ",a".repeat(1_000)), "1000 columns"),
        (&format!("cid{}\n@", ",meta-a".repeat(300_000)), "1000 columns"),
        ("PK\x03\x04\0", "not a text"),
    ] {
        assert!(shown(list).unwrap_err().contains(cause), "{cause}");
    }
}

#[test]
fn fuzz_lists() {
    cluster_testkit::mutate::fuzz("the reader of lists", &fuzzing::samples(), fuzzing::check);
}

proptest! {
    #[test]
    fn any_text_gives_lines_in_ascending_order(list in "(cid,name\n)?(cid|meta-|sep=|[ä,;:\"{}\\[\\]#\r\n\t ]){0,40}") {
        fuzzing::check(list.as_bytes());
    }
}
