//! `token`: its commands create, ls and rm.

use super::Context;
use crate::cli::{Encoding, Token};
use crate::failure::Failure;
use crate::format::json;
use cluster_cli::terminal::harmless;
use cluster_types::access::TokenInfo;

pub(super) async fn run(context: &Context, command: Token) -> Result<(), Failure> {
    let (client, is_json) = (&context.client, context.encoding == Encoding::Json);
    match command {
        Token::Create { name, user, role, lifetime } => {
            let created = match user {
                Some(user) => client.token_create_for(&user, &name, role, lifetime).await?,
                None => client.token_create(&name, role, lifetime).await?,
            };
            if is_json {
                print!("{}", json(&created));
            } else {
                eprintln!("{}\nCopy the token now: it cannot be shown again.", line(&created));
                println!("{}", created.token);
            }
        }
        Token::Ls if is_json => print!("{}", json(&client.tokens().await?)),
        Token::Ls => client.tokens().await?.iter().for_each(|token| println!("{}", line(token))),
        Token::Rm { token } => {
            let all = client.tokens().await?;
            match all.iter().filter(|known| known.id == token || known.name == token).collect::<Vec<_>>()[..] {
                [found] => client.token_revoke(&found.id).await?,
                ref found => {
                    let reason =
                        format!("{} tokens have the name or ID {token:?}: use an ID from `token ls`", found.len());
                    return Err(Failure::local("finding the token", reason));
                }
            }
        }
    }
    Ok(())
}

fn line(token: &TokenInfo) -> String {
    let end = token.expires_at.map_or_else(|| "never".to_owned(), |end| end.to_string());
    harmless(&format!("{} | {} | user: {} | role: {} | expires: {end}", token.id, token.name, token.user, token.role))
}
