//! The commands `user` and `usage`.

use super::{Context, PROGRAM, password};
use crate::cli::{Encoding, User, UserFields};
use crate::failure::Failure;
use crate::format::{Show, human, json};
use cluster_cli::terminal::{self, harmless};
use cluster_types::user::{UserChange, UserInfo};

pub(super) async fn run(context: &Context, command: User) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        User::Ls => client.users().await?.show(context.encoding),
        User::Add(args) => add(context, args).await?,
        User::Set(args) => set(context, args).await?,
        User::Rm { name } => remove(context, &name).await?,
        User::Passwd(args) => {
            let password = password::read(args)?.map_or_else(password::ask, Ok)?;
            show(context, &client.change_password(&password).await?);
            eprintln!("The password is changed, and your tokens are revoked.");
        }
    }
    Ok(())
}

pub(super) async fn usage(context: &Context, name: Option<String>) -> Result<(), Failure> {
    let mut all = context.client.usage().await?;
    if let Some(name) = name {
        all.retain(|usage| usage.user == name);
        if all.is_empty() {
            let reason = format!("{name:?} is not among the users that you can see: `usage` lists them");
            return Err(Failure::local("finding the user", reason));
        }
    }
    all.show(context.encoding);
    Ok(())
}

async fn add(context: &Context, args: UserFields) -> Result<(), Failure> {
    let ((name, fields), client) = (change(args)?, &context.client);
    show(context, &client.user_add(&name, &fields).await?);
    if client.version().await.is_err_and(|error| error.code() == 401) {
        eprintln!("This is the first user: from now on, the APIs of all peers need a login.");
    }
    eprintln!("To log in: export CLUSTER_HOST={} CLUSTER_CREDENTIALS='{name}:PASSWORD'", context.address);
    Ok(())
}

async fn set(context: &Context, args: UserFields) -> Result<(), Failure> {
    let (name, change) = change(args)?;
    if change == UserChange::default() {
        let reason = "nothing to change: give a flag such as --role, --quota-bytes or --new-password";
        return Err(Failure::local("changing the user", reason));
    }
    show(context, &context.client.user_set(&name, &change).await?);
    if change.password.is_some() {
        eprintln!("The password is changed, and the tokens of {name} are revoked.");
    }
    Ok(())
}

async fn remove(context: &Context, name: &str) -> Result<(), Failure> {
    // Admins can remove themselves, so the pins are counted first. A failed count must not prevent a revocation.
    let count = async |owner| {
        let all = context.client.for_owner(owner).usage().await.ok()?;
        all.iter().find(|usage| usage.user == name).map(|usage| usage.pins)
    };
    let (pins, own) = (count(None).await, count(Some(name)).await);
    context.client.user_rm(name).await?;
    match pins {
        _ if context.encoding == Encoding::Json => print!("{}", json(&serde_json::json!({"name": name, "pins": pins}))),
        Some(pins) => println!("removed {name}, and kept {}", human::count(pins, "pin")),
        None => println!("removed {name}, and kept their pins"),
    }
    if let Some(uploads @ 1..) = pins.zip(own).map(|(pins, own)| pins.saturating_sub(own)) {
        eprintln!("Uploads that belong to the cluster: {uploads}. `pin rm CID` removes one.");
    }
    if own != Some(0) {
        eprintln!("A new user with this name would get the pins that {name} owns. To remove them:");
        eprintln!("  {PROGRAM} --owner {name} --enc json pin ls | {PROGRAM} --owner {name} pin rm -f -");
    }
    Ok(())
}

fn change(args: UserFields) -> Result<(String, UserChange), Failure> {
    let mut change = UserChange::default();
    (change.role, change.quota_bytes, change.quota_pins) = (args.role, args.quota_bytes, args.quota_pins);
    change.tenant = (args.tenant || args.no_tenant).then_some(args.tenant);
    change.password = password::read(args.password)?;
    Ok((args.name, change))
}

/// A password that the peer has chosen is the only text on standard output, as a new token is.
fn show(context: &Context, user: &UserInfo) {
    if context.encoding == Encoding::Json || user.password.is_empty() {
        user.show(context.encoding);
    } else {
        eprintln!(
            "{}Copy the password now: it cannot be shown again.",
            user.shown(context.encoding, terminal::columns())
        );
        println!("{}", harmless(&user.password));
    }
}
