//! Explains to an operator why a dial failed.

use libp2p::Multiaddr;
use libp2p::core::transport::TransportError;
use libp2p::swarm::DialError;
use std::error::Error;
use std::io;

/// How many addresses are listed when all of them have failed.
const REPORTED_MAX: usize = 8;

/// Returns the reason why a dial failed.
#[must_use]
pub fn dial_reason(error: &DialError) -> String {
    match error {
        DialError::NoAddresses => "no addresses are known for it".into(),
        DialError::LocalPeerId { .. } => "it is this peer".into(),
        DialError::WrongPeerId { obtained, .. } => format!("another peer answers at this address: {obtained}"),
        DialError::Aborted => "the dial was aborted".into(),
        DialError::DialPeerConditionFalse(_) => "a dial is already in progress".into(),
        DialError::Denied { cause } => format!("refused by this peer: {}", crate::root_cause(cause)),
        DialError::Transport(tried) => {
            // Relays are often only a guess. Their errors matter if there is no other way.
            let is_direct = |(address, _): &&(Multiaddr, _)| !crate::is_relayed(address);
            let any_direct = tried.iter().any(|tried| is_direct(&tried));
            let worth_reporting = tried.iter().filter(|tried| !any_direct || is_direct(tried));
            let mut told: Vec<String> = worth_reporting.map(one_address).collect();
            // The same address can be known from several sources.
            told.sort();
            told.dedup();
            told.truncate(REPORTED_MAX);
            format!("all dials failed: {}", told.join("; "))
        }
    }
}

fn one_address((address, error): &(Multiaddr, TransportError<io::Error>)) -> String {
    match error {
        TransportError::MultiaddrNotSupported(_) => format!("[{address}] unsupported transport"),
        TransportError::Other(error) => format!("[{address}] {}", crate::root_cause(error)),
    }
}

/// Whether the other side has a different secret, or closed the connection as a peer with another secret does.
#[must_use]
pub fn is_stranger(error: &DialError) -> bool {
    let DialError::Transport(tried) = error else { return false };
    tried.iter().any(|(_, error)| match error {
        TransportError::Other(error) => {
            let error: &(dyn Error + 'static) = error;
            crate::is_wrong_secret(error) || crate::is_hung_up(error)
        }
        TransportError::MultiaddrNotSupported(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_errors_are_reported_only_without_a_direct_address() {
        let failed = |address: &str, reason: &str| {
            (address.parse().expect("an address"), TransportError::Other(io::Error::other(reason.to_owned())))
        };
        let relay = "/ip4/1.2.3.4/tcp/1/p2p/12D3KooWRndVhVZPCiQwHBBBdg769GyrPUW13zxwqQyf9r3ANaba/p2p-circuit";
        let relayed = || failed(relay, "no reservation");

        let reason = dial_reason(&DialError::Transport(vec![relayed(), failed("/ip4/5.6.7.8/tcp/1", "refused")]));
        assert_eq!(reason, "all dials failed: [/ip4/5.6.7.8/tcp/1] refused");
        assert!(dial_reason(&DialError::Transport(vec![relayed()])).ends_with("no reservation"));
    }
}
