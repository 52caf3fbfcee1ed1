//! Pubsub: publishes and receives messages, and subscribes to topics.

use super::driver::Driver;
use crate::pubsub::{Forward, Neighborhood, Verdict, links};
use bytes::Bytes;
use cluster_types::PeerId;
use libp2p::gossipsub::{self, IdentTopic, Message, MessageAcceptance, MessageId, PublishError};
use std::sync::atomic::Ordering;
use std::time::Instant;

impl Driver {
    /// Publishes a message to all other subscribers.
    pub(super) fn publish(&mut self, topic: String, data: Bytes) -> Result<(), String> {
        self.publish_links(true);
        match self.swarm.behaviour_mut().gossipsub.publish(IdentTopic::new(topic), data) {
            // It is not an error if nobody else has subscribed yet.
            Ok(_) | Err(PublishError::NoPeersSubscribedToTopic | PublishError::Duplicate) => Ok(()),
            Err(error) => Err(format!("cannot publish the message: {error}")),
        }
    }

    /// Subscribes the swarm to the topics that have subscribers in this process, and unsubscribes it from all others.
    pub(super) fn follow_topics(&mut self) {
        let wanted = self.shared.topics.names();
        let gossipsub = &mut self.swarm.behaviour_mut().gossipsub;
        for name in &wanted {
            if self.topics.contains_key(name) {
                continue;
            }
            let topic = IdentTopic::new(name);
            match gossipsub.subscribe(&topic) {
                Ok(_) => drop(self.topics.insert(name.clone(), topic)),
                Err(error) => tracing::error!(topic = name, %error, "cannot subscribe to the topic"),
            }
        }
        self.topics.retain(|name, topic| wanted.contains(name) || !gossipsub.unsubscribe(topic));
    }

    pub(super) fn on_gossip(&mut self, event: gossipsub::Event) {
        match event {
            gossipsub::Event::Message { propagation_source, message_id, message } => {
                self.on_message(&propagation_source, &message_id, message);
            }
            gossipsub::Event::Subscribed { peer_id, topic, .. } => {
                self.have_neighbors_changed = true;
                if topic.as_str() == links::TOPIC {
                    self.neighborhood.iter_mut().for_each(|neighborhood| neighborhood.greet(&peer_id, Instant::now()));
                    self.publish_links(false);
                } else if self.topics.contains_key(topic.as_str()) {
                    self.shared.arrivals.fetch_add(1, Ordering::Relaxed);
                }
            }
            gossipsub::Event::Unsubscribed { .. } => self.have_neighbors_changed = true,
            gossipsub::Event::SlowPeer { peer_id, .. } => {
                tracing::debug!(peer = %peer_id, "a peer reads pubsub messages too slowly");
            }
            _ => {}
        }
    }

    fn on_message(&mut self, from: &PeerId, id: &MessageId, message: Message) {
        let (acceptance, relying) = match self.deliver(from, message) {
            Forward::ToMeshAnd(relying) => (MessageAcceptance::Accept, relying),
            // The library remembers the ID of an ignored message, so it neither delivers nor requests it again.
            Forward::No => (MessageAcceptance::Ignore, Vec::new()),
        };
        // It queues an accepted message at once, for the mesh and for the explicit peers.
        let gossipsub = &mut self.swarm.behaviour_mut().gossipsub;
        relying.iter().for_each(|peer| gossipsub.add_explicit_peer(peer));
        gossipsub.report_message_validation_result(id, from, acceptance);
        relying.iter().for_each(|peer| gossipsub.remove_explicit_peer(peer));
    }

    fn deliver(&mut self, from: &PeerId, Message { source, data, sequence_number, topic }: Message) -> Forward {
        let Some(author) = source else { return Forward::No };
        if topic.as_str() == links::TOPIC {
            if author == *from {
                self.neighborhood.iter_mut().for_each(|neighborhood| neighborhood.hear(&author, &data));
            }
            return Forward::No;
        }
        match self.shared.topics.deliver(topic.as_str(), author, data) {
            Verdict::Accept => match self.current_neighborhood() {
                Some(neighborhood) => neighborhood.forward(&topic, &author, sequence_number.unwrap_or_default()),
                None => Forward::ToMeshAnd(Vec::new()),
            },
            Verdict::Reject | Verdict::Ignore => Forward::No,
        }
    }

    /// Sends the list of the neighbors to them, if it is due.
    pub(super) fn publish_links(&mut self, message_follows: bool) {
        if let Some(neighborhood) = self.current_neighborhood()
            && let Some(list) = neighborhood.due_list(message_follows, Instant::now())
            && let Err(error) = self.swarm.behaviour_mut().gossipsub.publish(IdentTopic::new(links::TOPIC), list)
        {
            tracing::debug!(%error, "cannot publish the list of neighbors; retrying later");
        }
    }

    fn current_neighborhood(&mut self) -> Option<&mut Neighborhood> {
        let neighborhood = self.neighborhood.as_mut()?;
        if std::mem::take(&mut self.have_neighbors_changed) {
            neighborhood.set_neighbors(self.swarm.behaviour().gossipsub.all_peers());
        }
        Some(neighborhood)
    }
}
