//! The text of `user` and `usage`: exact numbers for scripts, and tables for terminals.

use super::text::one_line;
use super::{Text, human};
use cluster_cli::terminal::{cell, width};
use cluster_types::user::{Usage, UserInfo};

impl Text for UserInfo {
    fn text(&self) -> String {
        let Self { name, rights, .. } = self;
        let quotas = quotas(rights.quota_pins, rights.quota_bytes);
        one_line(&format!("{name} | role: {} | tenant: {} | {quotas}", rights.role, yes_or_no(rights.tenant)))
    }

    fn fitted(&self, columns: usize) -> String {
        vec![self.clone()].fitted(columns)
    }
}

impl Text for Vec<UserInfo> {
    fn text(&self) -> String {
        self.iter().map(Text::text).collect()
    }

    fn fitted(&self, _columns: usize) -> String {
        let row = |UserInfo { name, rights, .. }: &UserInfo| {
            let (pins, bytes) = (limit(rights.quota_pins), limit(rights.quota_bytes.map(human::bytes)));
            [name.clone(), rights.role.to_string(), yes_or_no(rights.tenant).into(), pins, bytes]
        };
        table(["USER", "ROLE", "TENANT", "PIN QUOTA", "SIZE QUOTA"], self.iter().map(row))
    }
}

impl Text for Vec<Usage> {
    fn text(&self) -> String {
        let line = |usage: &Usage| {
            let Usage { user, pins, bytes, pins_without_size: unknown, .. } = usage;
            let quotas = quotas(usage.quota_pins, usage.quota_bytes);
            one_line(&format!("{user} | pins: {pins} | bytes: {bytes} | {quotas} | pins without size: {unknown}"))
        };
        self.iter().map(line).collect()
    }

    fn fitted(&self, _columns: usize) -> String {
        let row = |usage: &Usage| {
            let mut size = share(usage.bytes, usage.quota_bytes, human::bytes);
            if usage.pins_without_size > 0 {
                size = format!("{size}, and {} of unknown size", human::count(usage.pins_without_size, "pin"));
            }
            [usage.user.clone(), share(usage.pins, usage.quota_pins, |pins| pins.to_string()), size]
        };
        table(["USER", "PINS", "SIZE"], self.iter().map(row))
    }
}

fn yes_or_no(is_true: bool) -> &'static str {
    if is_true { "yes" } else { "no" }
}

fn limit(quota: Option<impl ToString>) -> String {
    quota.map_or_else(|| "none".into(), |quota| quota.to_string())
}

fn quotas(pins: Option<u64>, bytes: Option<u64>) -> String {
    format!("pin quota: {} | byte quota: {}", limit(pins), limit(bytes))
}

/// Text such as `2.5 GB of 10 GB (25%)`.
pub(super) fn share(used: u64, quota: Option<u64>, show: fn(u64) -> String) -> String {
    let Some(quota) = quota else { return show(used) };
    format!("{} of {} ({}%)", show(used), show(quota), u128::from(used) * 100 / u128::from(quota.max(1)))
}

/// Nothing is cut, because people copy the names.
pub(super) fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = std::iter::once(head.map(String::from)).chain(rows).collect();
    let widths: [usize; N] = std::array::from_fn(|at| rows.iter().map(|row| width(&row[at])).max().unwrap_or(0));
    let line =
        |row: &[String; N]| row.iter().zip(widths).map(|(text, width)| cell(text, width + 2)).collect::<String>();
    rows.iter().map(|row| one_line(line(row).trim_end())).collect()
}
