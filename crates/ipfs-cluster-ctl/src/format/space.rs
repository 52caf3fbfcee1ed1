//! The text of `du`, and of pins with their sizes: exact numbers for scripts, and tables for terminals.

use super::text::one_line;
use super::users::{share, table};
use super::{Text, human};
use cluster_types::space::{PeerSpace, Pinned, SizedPin, SpaceReport};

impl Text for SizedPin {
    fn text(&self) -> String {
        format!("{} | Size: {}\n", self.pin.text().trim_end(), exact(self.size_bytes))
    }

    fn row(&self, columns: usize) -> String {
        super::table::pin(&self.pin, Some(rounded(self.size_bytes)), columns)
    }
}

impl Text for SpaceReport {
    fn text(&self) -> String {
        let sum = |Pinned { pins, bytes, pins_without_size, .. }: Pinned| {
            format!("pins: {pins} | pinned bytes: {bytes} | pins without size: {pins_without_size}")
        };
        let line = |it: &PeerSpace| {
            let [total, used, garbage] = [it.total_bytes, it.used_bytes, it.garbage_bytes].map(exact);
            let space = format!("total bytes: {total} | used bytes: {used} | garbage bytes: {garbage}");
            one_line(&format!("{} | {} | {space} | {}", it.peer, it.peername, sum(it.pinned)))
        };
        let peers = self.peers.iter().map(line);
        peers.chain([format!("one copy | {}\n", sum(self.pinned))]).chain(self.largest.iter().map(Text::text)).collect()
    }

    fn fitted(&self, columns: usize) -> String {
        let names = || self.peers.iter().map(|peer| &*peer.peername);
        let row = |it: &PeerSpace| {
            let used =
                it.used_bytes.map_or_else(|| "no answer".into(), |used| share(used, it.total_bytes, human::bytes));
            let name = human::peer(&it.peer.to_string(), &it.peername, names());
            [name, used, it.pinned.pins.to_string(), human::bytes(it.pinned.bytes), rounded(it.garbage_bytes)]
        };
        let mut out = table(["PEER", "USED", "PINS", "PINNED", "GARBAGE"], self.peers.iter().map(row));
        let Pinned { pins, bytes, pins_without_size, .. } = self.pinned;
        out += &format!("\nOne copy of {}: {}\n", human::count(pins, "pin"), human::bytes(bytes));
        if pins_without_size > 0 {
            let pins = human::count(pins_without_size, "pin");
            out += &format!("Without a size yet: {pins}, whose blocks count as garbage here\n");
        }
        if !self.largest.is_empty() {
            out += "\nLargest pins:\n";
            out.extend(self.largest.iter().map(|pin| pin.row(columns)));
        }
        out
    }
}

fn exact(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "unknown".into(), |bytes| bytes.to_string())
}

fn rounded(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "-".into(), human::bytes)
}
