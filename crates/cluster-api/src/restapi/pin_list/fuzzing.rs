//! Invariants of the reader of lists for any input. Tests check them, and so do the programs in `fuzz/`.

/// Valid lists.
#[must_use]
pub fn samples() -> Vec<&'static [u8]> {
    vec![
        b"<RemotePinOutput><Status>pinned</Status><Cid>bafkqaaa</Cid><Name>&#34;</Name></RemotePinOutput>",
        b"# x\nbafkqaaa\nhttps://bafkqaaa.ipfs.x/a%20b?c\nbafkqaaa direct a\nbafkqaaa\tpinned\ta\\u00a0\\n\n",
        b"bafkqaaa | a:\n    > p : PINNED | x\nbafkqaaa | a | PIN | Repl. Factor: 1--2 | Allocations: [] | Direct | \
          Metadata: no | Exp: 2031-01-02 03:04:05 | Added: unknown",
        b"sep=;\r\nTitle\r\ncid;name;meta-k;expire at;x\r\nbafkqaaa;\"a\nb\";c;1.2.2031 3:04;y\r\n",
        br#"{"cid":{"/":"bafkqaaa"},"metadata":{"k":[1]},"peer_map":{"p":{"status":"pinned"}},"requests":[]}"#,
        br#"{"Keys":{"bafkqaaa":{"Type":"direct"}}} ["bafkqaaa"] {"count":2,"results":[{"pin":{"cid":"bafkqaaa"}}]}"#,
    ]
}

/// Reads a list, and checks the result.
///
/// # Panics
/// When the lines are out of order, an error is long, or a warning cannot be a header.
pub fn check(list: &[u8]) {
    let mut last = 1;
    let notes = super::read(list, true, &mut |line| {
        assert!(line.number >= std::mem::replace(&mut last, line.number));
        assert!(line.fields.err().is_none_or(|error| error.len() < 1_000));
        Ok(())
    });
    for warning in notes.iter().flat_map(super::Notes::warnings) {
        assert!(warning.len() < 2_000 && http::HeaderValue::try_from(warning).is_ok());
    }
}
