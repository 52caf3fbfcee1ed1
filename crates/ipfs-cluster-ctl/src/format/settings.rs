//! The text of `config`, `deny` and `peers invite`.

use super::Text;
use super::text::one_line;
use super::users::table;
use cluster_types::settings::{MemberValue, Setting, SettingsReport};
use serde_json::{Value, json};

impl Text for cluster_types::admission::Invitation {
    fn text(&self) -> String {
        one_line(&self.command)
    }
}

impl Text for cluster_types::denylist::DenylistReport {
    fn text(&self) -> String {
        let subscriptions = self.list.subscriptions.iter().map(|url| format!("# subscribed: {url}"));
        self.list.rules.iter().cloned().chain(subscriptions).map(|line| one_line(&line)).collect()
    }
}

impl Text for cluster_types::purge::Purged {
    fn text(&self) -> String {
        let peer =
            self.peer.filter(|_| self.peername.is_empty()).map_or(self.peername.clone(), |peer| peer.to_string());
        let counts = format!("blocks: {} deleted, {} kept", self.removed_blocks, self.kept_blocks);
        let result = match self.error.as_str() {
            "" => counts,
            error if self.removed_blocks + self.kept_blocks > 0 => format!("{counts} | FAILED: {error}"),
            error => format!("FAILED: {error}"),
        };
        let unnamed = (self.kept_blocks > 0 && self.kept_by.is_empty())
            .then(|| "the trash, an upload, an unfinished pin or the mutable file system".to_owned());
        let keepers =
            self.kept_by.iter().map(ToString::to_string).chain(unnamed).map(|root| format!("    > kept for {root}\n"));
        one_line(&format!("{peer} | {result}")) + &String::from_iter(keepers)
    }
}

impl Text for SettingsReport {
    fn text(&self) -> String {
        let line = |setting: &Setting| {
            let others = setting.differs.iter().map(|other| format!(" | at {}: {}", name(other), bare(&other.value)));
            one_line(&format!(
                "{} | {} | {}{}",
                setting.key,
                bare(&setting.value),
                origin(setting),
                String::from_iter(others)
            ))
        };
        self.settings.iter().map(line).collect()
    }

    fn fitted(&self, _columns: usize) -> String {
        let rows = self.settings.iter().flat_map(|setting| {
            let others = setting
                .differs
                .iter()
                .map(|other| [format!("  at {}", name(other)), "differs".into(), bare(&other.value)]);
            [[setting.key.clone(), origin(setting), bare(&setting.value)]].into_iter().chain(others)
        });
        table(["KEY", "ORIGIN", "VALUE"], rows)
    }
}

/// The value, in a form that `config set` takes.
pub(crate) fn value_line(setting: &Setting) -> String {
    one_line(&bare(&setting.value))
}

/// A line for each member whose values are not known.
pub(crate) fn warnings(members: &[MemberValue]) -> String {
    members.iter().map(|it| one_line(&format!("warning: peer {}: {}", name(it), bare(&it.value)))).collect()
}

fn origin(setting: &Setting) -> String {
    bare(&json!(setting.origin))
}

fn name(member: &MemberValue) -> String {
    if member.peername.is_empty() { member.peer.to_string() } else { member.peername.clone() }
}

fn bare(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
