//! Collects what each setting means from the comments of the structs in `crates/*/src`, for the reference page of all
//! keys.

use std::fs;
use std::path::{Path, PathBuf};

fn main() {
    let mut files = Vec::new();
    collect(Path::new(".."), &mut files);
    files.sort();
    let mut fields = String::from("&[\n");
    for file in files {
        let text = fs::read_to_string(&file).unwrap_or_default();
        if text.contains("Deserialize") && (file.ends_with("config.rs") || text.contains("ComponentConfig for")) {
            println!("cargo::rerun-if-changed={}", file.display());
            read(&text, &mut fields);
        }
    }
    fields.push(']');
    let out = std::env::var_os("OUT_DIR").expect("cargo sets it");
    fs::write(Path::new(&out).join("fields.rs"), fields).expect("the output folder can be written");
}

/// Finds the source files of all crates.
fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() && !path.ends_with("tests") {
            collect(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// Appends a row for each public field: its struct, its name, its type, and its comment. The layout is that of rustfmt.
/// For a struct around another one, such as `MapTrackerConfig(StatelessConfig)`, and for a flattened field, the name
/// is empty.
fn read(text: &str, fields: &mut String) {
    let mut within = None;
    let mut comment = Vec::new();
    let mut is_flattened = false;
    for line in text.lines() {
        if let Some(text) = line.trim_start().strip_prefix("///") {
            comment.push(text.trim());
            continue;
        }
        if line.trim_start().starts_with("#[") {
            is_flattened |= line.trim() == "#[serde(flatten)]";
            continue;
        }
        if let Some(rest) = line.strip_prefix("pub struct ") {
            let name = rest.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
            within = Some(name);
            if let Some((_, inner)) = rest.split_once("(pub ") {
                let row = (name, "", inner.trim_end_matches(");"), "");
                fields.push_str(&format!("{row:?},\n"));
            }
        } else if line == "}" {
            within = None;
        } else if let (Some(name), Some((field, kind))) =
            (within, line.strip_prefix("    pub ").and_then(|rest| rest.split_once(": ")))
        {
            let row = (name, if is_flattened { "" } else { field }, kind.trim_end_matches(','), comment.join(" "));
            fields.push_str(&format!("{row:?},\n"));
        }
        comment.clear();
        is_flattened = false;
    }
}
