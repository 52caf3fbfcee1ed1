//! `pin import`: copies the pins of a pinning service page by page (`adding`), waits for their content (`arrival`), and
//! lists what did not arrive (`report`).

mod adding;
mod arrival;
mod end;
mod report;

use super::options::{self, BadAllocations};
use super::{Context, bulk};
use crate::cli::PinImport;
use crate::failure::{Doing, Failure};
use crate::format::human;
use adding::Import;
use cluster_client::pinning_service::{Listing, ServiceError};
use report::Meter;
use std::path::Path;
use std::time::Duration;

const TOKEN_VARIABLE: &str = "PINNING_SERVICE_TOKEN";

pub(super) async fn run(context: &Context, mut args: PinImport) -> Result<(), Failure> {
    let token = token(args.service_token_file.as_deref())?;
    let mut listing = Listing::new(&args.service, token.as_deref(), &args.status).doing("reading the arguments")?;
    options::resolve_names(&context.client, &mut args.options).await?;
    args.options.set_replication(args.replication);
    let mut import = Import::new(&context.client, options::options(&args.options, BadAllocations::Refuse)?);

    // A peer that is cut off shows pins that the cluster has removed. The import writes nothing for these, so no leader
    // refuses it.
    let behind = context.client.search_current(&[("limit".into(), "1".into())]).await.err();
    let copied = copy(&mut listing, &mut import).await;
    let behind = behind.filter(|_| import.existing > 0);
    let (mut lost, pinned) = (std::mem::take(&mut import.lost), std::mem::take(&mut import.pinned));
    if copied.is_ok() || !pinned.is_empty() {
        eprintln!("{}", import.summary());
    }
    let (is_waiting, all) = (copied.is_ok() && behind.is_none() && !args.no_wait, (pinned.len() + lost.len()) as u64);
    if is_waiting {
        lost.extend(arrival::wait(&context.client, pinned, args.stall_timeout.get()).await);
    }
    lost.iter().for_each(|pin| pin.show(context.encoding));
    if is_waiting {
        eprintln!("{} arrived, {} did not", human::count(all - lost.len() as u64, "pin"), lost.len());
    }
    copied?;
    check_complete(&listing)?;
    if let Some(error) = behind {
        return Err(Failure::local("checking that the cluster still has its existing pins", error));
    }
    if lost.is_empty() { Ok(()) } else { Err(Failure::Shown(1)) }
}

async fn copy(listing: &mut Listing, import: &mut Import<'_>) -> Result<(), Failure> {
    let mut meter = Meter::new("pins listed");
    loop {
        let on_retry = |reason: &str, pause: Duration| {
            meter.warn(&format!("{reason}; retrying in {}", human::span(pause.as_secs())));
        };
        let Some(page) = listing.next_page(on_retry).await.map_err(service_failure)? else { return Ok(()) };
        import.add(page, &meter).await?;
        meter.show(import.listed, listing.expected());
    }
}

/// The errors do not name the file, because users can mistake the flag for one that takes the token.
fn token(file: Option<&Path>) -> Result<Option<String>, Failure> {
    let text = match file {
        Some(file) => {
            String::from_utf8_lossy(&bulk::read_input(file).doing("reading --service-token-file")?).into_owned()
        }
        None => std::env::var(TOKEN_VARIABLE).unwrap_or_default(),
    };
    Ok(Some(text.trim().to_owned()).filter(|token| !token.is_empty()))
}

fn service_failure(error: ServiceError) -> Failure {
    let advice = match error {
        ServiceError::Unauthorized(_) => format!(" (put its token into {TOKEN_VARIABLE}, or use --service-token-file)"),
        _ => String::new(),
    };
    Failure::local("listing the pins of the service", format!("{error}{advice}"))
}

fn check_complete(listing: &Listing) -> Result<(), Failure> {
    if listing.missing() == 0 {
        return Ok(());
    }
    let (missing, expected) = (listing.missing(), human::count(listing.expected(), "pin"));
    let reason = format!(
        "it counts {expected}, but did not list {missing} of them. If pins were removed meanwhile, run the command again. \
         Otherwise the service ignores `before`, or more than a page of pins have the same time: export them there, and \
         use `pin add --file`"
    );
    Err(Failure::local("listing the pins of the service", reason))
}
