//! Which blocks belong to purged content, and whether these are all.

use cluster_types::Cid;
use cluster_types::integrity::StoredLinks;
use cluster_types::purge::{Links, Part};
use std::collections::BTreeMap;

/// dag-pb, dag-cbor and dag-json.
const CODECS_WITH_LINKS: [u64; 3] = [0x70, 0x71, 0x0129];

/// The known blocks of some content, with those of its shards. This takes about 150 bytes of memory for each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parts(BTreeMap<Cid, Links>);

impl Parts {
    /// Adds the root, unless it was read in either version of its CID. Stores know a block only by its hash, so a root that is
    /// named as a raw block can have links too.
    pub fn add_root(&mut self, root: Cid) {
        if root.other_version().is_none_or(|other| self.0.get(&other) != Some(&Links::Known)) {
            self.add(root, Links::Unknown);
        }
        if root.is_raw() {
            self.extend(CODECS_WITH_LINKS.map(|codec| (root.with_codec(codec), Links::Optional)));
        }
    }

    /// Takes what the members have of a part. Returns the parts that must be read next.
    pub fn supply(&mut self, part: Cid, answer: StoredLinks) -> Vec<Cid> {
        let StoredLinks::Stored(mut links) = answer else { return Vec::new() };
        self.add(part, Links::Known);
        // A raw block has no links, so nobody needs to read it.
        let known_of = |link: &Cid| if link.is_raw() { Links::Known } else { Links::Unknown };
        links.retain(|link| self.add(*link, known_of(link)) && !link.is_raw());
        links
    }

    /// All parts.
    pub fn iter(&self) -> impl Iterator<Item = Part> {
        self.0.iter().map(|(cid, links)| (*cid, *links))
    }

    /// The parts whose links are not known.
    pub fn unread(&self) -> impl Iterator<Item = Cid> {
        self.iter().filter(|(_, links)| *links != Links::Known).map(|(cid, _)| cid)
    }

    /// The others. An unread block stays, because it can become readable and show the rest.
    pub fn deletable(&self) -> impl Iterator<Item = Cid> {
        self.iter().filter(|(_, links)| *links == Links::Known).map(|(cid, _)| cid)
    }

    /// A part below which the content can have more blocks.
    #[must_use]
    pub fn unexplored(&self) -> Option<Cid> {
        self.iter().find(|(_, links)| *links == Links::Unknown).map(|(cid, _)| cid)
    }

    /// All parts as unread, and then those that were read. So wherever the writing ends, no part counts as read without its links.
    pub fn in_order_of_writing(&self) -> impl Iterator<Item = Part> {
        let read = self.iter().filter(|(cid, links)| *links == Links::Known && !cid.is_raw());
        self.iter().map(|(cid, links)| (cid, if cid.is_raw() { links } else { links.min(Links::Unknown) })).chain(read)
    }

    /// Returns whether the part is new.
    fn add(&mut self, cid: Cid, links: Links) -> bool {
        let before = self.0.get(&cid).copied();
        self.0.insert(cid, before.map_or(links, |before| before.max(links)));
        before.is_none()
    }
}

impl Extend<Part> for Parts {
    fn extend<T: IntoIterator<Item = Part>>(&mut self, parts: T) {
        for (cid, links) in parts {
            self.add(cid, links);
        }
    }
}

impl FromIterator<Part> for Parts {
    fn from_iter<T: IntoIterator<Item = Part>>(parts: T) -> Self {
        let mut all = Self::default();
        all.extend(parts);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(codec: u8, number: u8) -> Cid {
        Cid::from_bytes(&[&[1, codec, 0x12, 32][..], &[number; 32]].concat()).expect("a CID")
    }

    /// A root, a node below it, and a leaf below that.
    fn file() -> ([Cid; 3], Parts) {
        let blocks @ [root, node, leaf] = [block(0x70, 1), block(0x70, 2), block(0x55, 3)];
        let mut parts = Parts::default();
        parts.add_root(root);
        assert_eq!(parts.supply(root, StoredLinks::Stored(vec![node, node])), [node]);
        assert_eq!(parts.supply(node, StoredLinks::Stored(vec![leaf])), []);
        (blocks, parts)
    }

    #[test]
    fn a_block_that_no_member_can_read_leaves_the_content_unexplored_and_stays() {
        for answer in [StoredLinks::Absent, StoredLinks::Unproven, StoredLinks::Unknown] {
            let [root, node] = [block(0x70, 1), block(0x70, 2)];
            let mut parts = Parts::default();
            parts.supply(root, StoredLinks::Stored(vec![node]));

            parts.supply(node, answer);

            assert_eq!((parts.unexplored(), Vec::from_iter(parts.deletable())), (Some(node), vec![root]));
        }
    }

    #[test]
    fn parts_that_were_written_only_in_part_never_pass_for_all() {
        let ([root, ..], parts) = file();
        let rows = Vec::from_iter(parts.in_order_of_writing());
        for count in 0..=rows.len() {
            let mut written = Parts::from_iter(rows[..count].iter().copied());

            written.add_root(root);

            assert_eq!(written.unexplored().is_none(), written == parts, "{count}");
        }
        assert_eq!(Parts::from_iter(rows), parts);
    }

    #[test]
    fn a_root_that_was_read_counts_for_the_other_version_of_its_cid() {
        let ([root, ..], mut parts) = file();

        parts.add_root(root.other_version().expect("version 0"));

        assert_eq!(parts.unexplored(), None);
    }

    #[test]
    fn a_root_that_is_named_as_a_raw_block_is_read_with_the_other_codecs() {
        let mut parts = Parts::default();

        parts.add_root(block(0x55, 1));

        assert_eq!(parts.unexplored(), Some(block(0x55, 1)), "no member has shown it yet");
        parts.supply(block(0x55, 1), StoredLinks::Stored(Vec::new()));
        assert!(parts.unread().any(|cid| cid == block(0x70, 1)) && parts.unexplored().is_none());
        let version_0 = block(0x70, 1).other_version().expect("version 0");
        parts.add_root(version_0);
        assert_eq!(parts.unexplored(), Some(version_0));
    }

    #[test]
    fn a_missing_list_of_shards_is_no_doubt() {
        let (_, mut parts) = file();
        let list = block(0x71, 4);

        parts.extend([(list, Links::Optional)]);

        assert_eq!((Vec::from_iter(parts.unread()), parts.unexplored()), (vec![list], None));
    }
}
