//! Limits a client to the pins of one tenant.

use crate::calls::escape;
use crate::client::{Ask, Client};
use crate::error::ClientError;
use crate::features::Feature;

impl Client {
    /// Returns a client that sees and changes only the pins of this tenant, or with `None` all that the login can. A
    /// call fails if its route or the peer would ignore the owner.
    #[must_use]
    pub fn for_owner(&self, name: Option<&str>) -> Self {
        let mut client = self.clone();
        client.owner = name.map(str::to_owned);
        client
    }

    /// The name that was given to [`for_owner`](Self::for_owner).
    #[must_use]
    pub fn owner(&self) -> Option<&str> {
        self.owner.as_deref()
    }

    pub(crate) fn with_owner(&self, mut ask: Ask) -> Result<Ask, ClientError> {
        let Some(owner) = &self.owner else { return Ok(ask) };
        let (path, separator) = ask.target.split_once('?').map_or((&*ask.target, '?'), |(path, _)| (path, '&'));
        if !takes_owner(path) {
            return Err(ClientError::Local(format!(
                "{} {path} cannot be limited to one owner: remove --owner",
                ask.method
            )));
        }
        ask.target = format!("{}{separator}owner={}", ask.target, escape(owner));
        Ok(ask.needing(Feature::Accounts))
    }
}

fn takes_owner(path: &str) -> bool {
    match path.split('/').skip(1).collect::<Vec<_>>()[..] {
        ["pins", "recover"] | ["pins", _, "verify"] => false,
        ["add" | "allocations" | "changes" | "content" | "ls" | "pins" | "trash" | "usage", ..] => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_routes_with_an_owner_are_those_of_the_api() {
        let api: serde_json::Value = serde_json::from_str(include_str!("../../../docs/openapi.json")).expect("JSON");
        for (path, methods) in api["paths"].as_object().expect("paths") {
            for route in methods.as_object().expect("methods").values() {
                assert_eq!(takes_owner(path), route["parameters"].to_string().contains("owner\""), "{path}");
            }
        }
    }
}
