//! Files as editors and shells on Windows save them.

use crate::peer::{CtlRun, service};
use crate::place::SECRET;

#[test]
fn proc_a_peer_reads_its_files_in_every_encoding() {
    let home = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| {
        let run = CtlRun::of(service().current_dir(home.path()).args(["-c", "."]).args(args));
        assert_eq!(run.code, 0, "{args:?}: {run:?}");
        run.stdout
    };
    let encodings: [fn(&str) -> Vec<u8>; 4] = [
        |text| format!("\u{feff}{text}").into_bytes(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        |text| text.chars().map(|c| u8::try_from(c).unwrap()).collect(),
    ];
    for encode in encodings {
        let save = |name: &str, text: &str| {
            std::fs::write(home.path().join(name), encode(&text.replace('\n', "\r\n"))).unwrap()
        };
        let _missing = std::fs::remove_file(home.path().join("identity.json"));
        save("secret", &format!("{} \n", SECRET.to_uppercase()));
        run(&["init", "-f", "--secret-file", "secret"]);
        for name in ["service.json", "identity.json"] {
            save(name, &std::fs::read_to_string(home.path().join(name)).unwrap().replace("\"default\"", "\"Köln\""));
        }
        save("pins", "[\n{\"cid\": \"bafkqaaa\", \"name\": \"Köln\", \"type\": \"PIN\"}\n]\n");

        run(&["state", "import", "-f", "pins"]);

        assert_eq!(run(&["config", "secret"]).trim(), SECRET);
        assert!(run(&["config", "show"]).contains("Köln"));
        let pin: serde_json::Value = serde_json::from_str(&run(&["state", "export"])).unwrap();
        assert_eq!([&pin["name"], &pin["type"]], ["Köln", "pin"]);
    }
}
