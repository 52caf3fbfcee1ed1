//! The text of `pin trash`.

use super::text::{date, one_line};
use super::{Text, human};
use cluster_cli::terminal::cut;
use cluster_types::trash::Removed;

impl Text for Removed {
    /// The name comes last, so that it cannot pass for another field.
    fn text(&self) -> String {
        let Self { pin, by, owner, removed_at, .. } = self;
        let [user, token, owner] =
            [&by.user, &by.token, human::owner(owner)].map(|text: &str| if text.is_empty() { "-" } else { text });
        let (cid, name, how, time) = (pin.cid, &pin.options.name, how(self), removed_at.trunc_secs());
        one_line(&format!("{cid} | {how}: {time} | user: {user} | token: {token} | owner: {owner} | {name}"))
    }

    fn fitted(&self, columns: usize) -> String {
        let (cid, people) = (self.pin.cid.to_string(), human::people(&self.by, Some(&self.owner)).join("  "));
        let name = cut(&self.pin.options.name, columns.saturating_sub(cid.len() + 2).max(1));
        let lines = [format!("{cid}  {name}"), format!("    {} {}  {people}", how(self), date(self.removed_at, "-"))];
        lines.map(|line| one_line(line.trim_end())).concat()
    }
}

fn how(removed: &Removed) -> &'static str {
    if removed.by.user.is_empty() && removed.pin.is_expired(removed.removed_at) { "expired" } else { "removed" }
}
