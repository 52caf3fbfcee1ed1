//! Adds the pins of a page that the cluster lacks. Existing pins stay as they are, so each is looked up.

use super::end::End;
use super::report::{Lost, Meter};
use crate::format::human;
use cluster_client::pinning_service::{InvalidPin, RemotePin};
use cluster_client::{Client, ClientError};
use cluster_types::{Cid, PinOptions};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::HashSet;

/// How many pins are looked up at a time. Each takes one of the peer's connections.
const LOOKUPS_AT_ONCE: usize = 32;

const KEPT_BY: &str = "`pin add --extend --file` keeps it";

/// What has become of the pins so far.
pub(super) struct Import<'a> {
    client: &'a Client,
    options: PinOptions,
    /// The CIDs that are in `pinned` or `lost`.
    seen: HashSet<Cid>,
    /// What an existing pin must reach.
    needed: End,
    /// The number of requests at the service.
    pub(super) listed: u64,
    /// The pins that are in the pinset, new or not.
    pub(super) pinned: Vec<Cid>,
    pub(super) lost: Vec<Lost>,
    added: u64,
    pub(super) existing: u64,
    /// Further requests for a CID.
    repeated: u64,
}

impl<'a> Import<'a> {
    pub(super) fn new(client: &'a Client, options: PinOptions) -> Self {
        let (seen, pinned, lost) = Default::default();
        let needed = End::needed(options.expire_at, super::options::now());
        Self { client, options, seen, needed, listed: 0, pinned, lost, added: 0, existing: 0, repeated: 0 }
    }

    pub(super) async fn add(
        &mut self,
        page: Vec<Result<RemotePin, InvalidPin>>,
        meter: &Meter,
    ) -> Result<(), ClientError> {
        let (client, mut new) = (self.client, Vec::new());
        let pins: Vec<RemotePin> = page.into_iter().filter_map(|row| self.first_of_its_cid(row)).collect();
        let mut found = stream::iter(pins).map(|pin| look_up(client, pin)).buffered(LOOKUPS_AT_ONCE);
        while let Some((pin, existing)) = found.try_next().await? {
            match existing {
                Some(existing) => self.keep(&pin, existing, meter),
                None => new.push(pin),
            }
        }
        if new.is_empty() { Ok(()) } else { self.pin(&new, meter).await }
    }

    pub(super) fn summary(&self) -> String {
        let Self { listed, added, existing, repeated, .. } = *self;
        let mut text =
            format!("{} listed: {added} added, {existing} already in the cluster", human::count(listed, "pin"));
        if repeated > 0 {
            text += &format!(", {repeated} with the CID of another");
        }
        match listed - added - existing - repeated {
            0 => text,
            failed => format!("{text}, {failed} failed"),
        }
    }

    fn first_of_its_cid(&mut self, row: Result<RemotePin, InvalidPin>) -> Option<RemotePin> {
        self.listed += 1;
        match row {
            Ok(pin) if self.seen.insert(pin.cid) => return Some(pin),
            Ok(_) => self.repeated += 1,
            Err(InvalidPin { cid, name, request_id }) => {
                self.lost.push(Lost { cid, name, error: format!("invalid CID in the request {request_id:?}") });
            }
        }
        None
    }

    /// Leaves a pin as it is, but reports if none of its requests promises as much as the service's.
    fn keep(&mut self, pin: &RemotePin, end: End, meter: &Meter) {
        match end {
            End::Direct => self.lose(pin, "the cluster pins only its root block (`pin add` pins all of it)".into()),
            End::NextVersion => {
                self.lose(pin, format!("the cluster pins all of it only for a followed name ({KEPT_BY})"))
            }
            End::At(at) if end < self.needed => {
                self.lose(pin, format!("the cluster's pin expires at {at} ({KEPT_BY})"))
            }
            End::At(_) | End::Never => {
                if let End::At(at) = end
                    && at < self.options.expire_at
                {
                    meter.warn(&format!("{}: the cluster's pin expires at {at}", pin.cid));
                }
                self.existing += 1;
                self.pinned.push(pin.cid);
            }
        }
    }

    async fn pin(&mut self, pins: &[RemotePin], meter: &Meter) -> Result<(), ClientError> {
        let line = |pin| serde_json::to_string(pin).expect("a pin has only text") + "\n";
        let list: Vec<u8> = pins.iter().map(line).collect::<String>().into();
        // A client can have made one of these pins since it was looked up. Earlier versions can only replace that.
        let mut results = match self.client.extend_pins(list.clone(), &self.options).await {
            Err(ClientError::Unsupported(_)) => self.client.pin_list(list, &self.options).await?,
            results => results?,
        };
        // Each line gets a result, in order.
        for pin in pins {
            let result = results.try_next().await?.filter(|result| result.cid.is_none_or(|cid| cid == pin.cid));
            let result = result.ok_or_else(|| ClientError::Answer(format!("the result for {} is missing", pin.cid)))?;
            if !result.error.is_empty() {
                self.lose(pin, result.error);
                continue;
            }
            self.added += 1;
            self.pinned.push(pin.cid);
            if let Some(warning) = pin.warning {
                meter.warn(&format!("{}: {warning}", pin.cid));
            }
        }
        Ok(())
    }

    fn lose(&mut self, pin: &RemotePin, error: String) {
        self.lost.push(Lost { cid: pin.cid.to_string(), name: pin.name.clone(), error });
    }
}

async fn look_up(client: &Client, pin: RemotePin) -> Result<(RemotePin, Option<End>), ClientError> {
    match client.requests(&pin.cid).await {
        Ok(existing) => Ok((pin, Some(End::of(&existing)))),
        // A reverse proxy can answer 404 for a pin that exists.
        Err(error) if error.is_not_pinned() => Ok((pin, None)),
        Err(error) => Err(error),
    }
}
