//! Checks that hold for the reader of imports, whatever bytes it reads.

use super::{INPUT_BYTES, PinReader};
use cluster_component::text::utf8_reader;

/// Pins as lines and as an array, in UTF-8 and in UTF-16.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let pin = r#"{"name":"Köln \u00e4","max_depth":-1,"type":"pin","metadata":{"k":"v"},"x":[-1.5e+3,true,null],"cid":"bafkqaaa"}"#;
    let utf16 = format!("\u{feff}{pin}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let backup =
        format!(r#"{{"record":"k","value":"AQ=="}} {{"cid":"bafkqaaa","requests":[{{"owner":"o","pin":{pin}}}]}}"#);
    vec![backup.into_bytes(), format!("{pin}\n{pin}\n").into_bytes(), format!("[{pin},\r\n{pin}]").into_bytes(), utf16]
}

/// # Panics
/// When the result depends on where the buffer ends.
pub fn check(bytes: &[u8]) {
    assert_eq!(pins(bytes, INPUT_BYTES), pins(bytes, 1 + bytes.len() / 7));
}

fn pins(bytes: &[u8], step_bytes: usize) -> Option<Vec<Vec<u8>>> {
    let mut reader = PinReader { step_bytes: step_bytes as u64, ..PinReader::new(utf8_reader(bytes).ok()?) };
    let mut pins = Vec::new();
    while reader.next_pins(&mut |pin| pins.push(pin.to_proto())).ok()? {}
    Some(pins)
}

#[test]
fn fuzz_imports() {
    cluster_testkit::mutate::fuzz("the reader of imports", &samples(), check);
}
