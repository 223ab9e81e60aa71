//! The simulated network: connections that open, delay, break with or without notice, and fail in one direction.
//!
//! Like TCP, a connection is ordered and has no gaps: once a message cannot be delivered, no later one arrives.
//! Messages can be dropped before they enter a full connection, and duplicated if they are sent over two links. Each
//! message class has its own connection, so facts and other messages can overtake each other.

use std::collections::VecDeque;
use std::time::Duration;

use anthill_fleet::membership::{LinkId, MembershipAction, OpenedLink};
use anthill_fleet::{LinkClass, LinkFrame};
use anthill_gossip::GossipMessage as Message;

use super::node::ARRIVALS_MAX;
use super::{Event, Fleet};
use crate::oracle::{Breach, ensure};

/// Longest way of anything that arrives at all.
const LATENCY_MS_MAX: u64 = 30;

/// Longest time until a try to reach a node is given up.
const DIAL_MS_MAX: u64 = 3_000;

/// A connection between two processes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connection {
    /// The places of the nodes and their processes; the first has dialled.
    ends: [(usize, u32); 2],
    /// When the last thing arrives at each end: nothing overtakes it.
    latest: [u64; 2],
    /// Whether nothing arrives at an end any more.
    is_deaf: [bool; 2],
}

impl Fleet {
    fn latency(&mut self) -> u64 {
        self.dice.between(1, LATENCY_MS_MAX)
    }

    /// Does what a membership asks for.
    pub(super) fn perform(&mut self, place: usize, actions: Vec<MembershipAction>) {
        let mono = self.mono();
        let is_liar = self.climate.is_liar(place);
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            let Some(process) = self.nodes[place].process.as_mut() else {
                return;
            };
            match action {
                MembershipAction::Dial { address, class } => self.dial(place, address, class),
                MembershipAction::Send { link, frame } => {
                    if !self.carry(place, link, frame)
                        && let Some(process) = self.nodes[place].process.as_mut()
                    {
                        actions.extend(process.membership.on_queue_full(link, mono));
                    }
                }
                MembershipAction::Close { link, .. } => self.close(place, link),
                MembershipAction::Connected(card) => process.connect(card, is_liar),
                MembershipAction::Disconnected(node) => process.disconnect(node),
                MembershipAction::SaveMembers(members) => self.nodes[place].disk.members = members,
                MembershipAction::RecordRoundTrip(_) | MembershipAction::Unreachable { .. } => {}
            }
        }
    }

    /// Connects two nodes, where both are awake and hear each other.
    fn dial(&mut self, place: usize, address: String, class: LinkClass) {
        let other: usize = address.parse().expect("addresses are places");
        let node = &self.nodes[other];
        let is_awake = node.process.is_some() && node.paused_until <= self.now;
        let is_cut = self.cuts.contains(&(place, other)) || self.cuts.contains(&(other, place));
        if !is_awake || is_cut {
            let at = self.now + self.dice.between(10, DIAL_MS_MAX);
            self.schedule(at, place, Event::Failed(address));
            return;
        }
        self.last += 1;
        let link = self.last;
        let ends = [place, other].map(|place| (place, self.nodes[place].life));
        let latest = [self.now + self.latency(), self.now + self.latency()];
        let opened = |end: usize, dialled| OpenedLink {
            node: self.nodes[ends[1 - end].0].number,
            class,
            dialled,
            expires_at: Duration::MAX,
        };
        let opened = [opened(0, Some(address)), opened(1, None)];
        for ((end, at), opened) in ends.into_iter().zip(latest).zip(opened) {
            self.schedule_for(end, at, Event::Opened(link, opened));
        }
        let is_deaf = [false; 2];
        self.connections.insert(
            link,
            Connection {
                ends,
                latest,
                is_deaf,
            },
        );
    }

    /// Sends messages of the exchange. Those to a node without a link are lost.
    pub(super) fn send(&mut self, place: usize, messages: Vec<Message>) {
        for Message { to, bytes } in messages {
            let process = self.nodes[place].process.as_ref();
            let link = process.and_then(|process| process.membership.link_to(to, LinkClass::Facts));
            let is_sent = link.is_some_and(|link| self.carry(place, link, LinkFrame::Facts(bytes)));
            self.report.lost_messages += u64::from(!is_sent);
        }
    }

    /// Brings a frame to the other end of a link. False where it finds no room.
    fn carry(&mut self, place: usize, link: LinkId, frame: LinkFrame) -> bool {
        let is_facts = matches!(frame, LinkFrame::Facts(_));
        if self.is_stormy {
            let rarity = if is_facts { 12 } else { 200 };
            if self.dice.one_in(rarity) {
                return false;
            }
            if self.dice.one_in(300) {
                self.break_off(link);
            }
        }
        let from = self.nodes[place].number;
        let event = Event::Arrived { link, from, frame };
        let again = (self.is_stormy && is_facts && self.dice.one_in(20)).then(|| event.clone());
        let Some((end, at)) = self.arrival(place, link) else {
            return true;
        };
        self.schedule_for(end, at, event);
        if let Some(again) = again {
            let at = at + self.dice.between(1, 2_000);
            self.schedule_for(end, at, again);
        }
        true
    }

    /// Where and when something arrives that is sent now; `None` where it does not.
    fn arrival(&mut self, place: usize, link: LinkId) -> Option<((usize, u32), u64)> {
        let soonest = self.now + self.latency();
        let connection = self.connections.get_mut(&link)?;
        let end = usize::from(connection.ends[0].0 == place);
        let other = connection.ends[end];
        connection.is_deaf[end] |= self.cuts.contains(&(place, other.0));
        if connection.is_deaf[end] {
            return None;
        }
        connection.latest[end] = connection.latest[end].max(soonest);
        Some((other, connection.latest[end]))
    }

    /// Ends a link behind what was sent over it.
    fn close(&mut self, place: usize, link: LinkId) {
        if let Some((end, at)) = self.arrival(place, link) {
            self.schedule_for(end, at, Event::Closed(link));
        }
        self.connections.remove(&link);
    }

    /// Breaks a connection. An end that is not told finds out by the silence.
    fn break_off(&mut self, link: LinkId) {
        let Some(connection) = self.connections.remove(&link) else {
            return;
        };
        for (end, latest) in connection.ends.into_iter().zip(connection.latest) {
            if self.dice.one_in(2) {
                self.schedule_for(end, latest.max(self.now), Event::Closed(link));
            }
        }
    }

    /// Breaks all connections of a node.
    pub(super) fn break_all(&mut self, place: usize) {
        let all = self.connections.iter();
        let own = all.filter(|(_, connection)| connection.ends.iter().any(|(end, _)| *end == place));
        let own: Vec<LinkId> = own.map(|(link, _)| *link).collect();
        for link in own {
            self.break_off(link);
        }
    }

    /// A frame has come. Those of the exchange are for the knowledge, which reads them when it has time.
    pub(super) fn receive(
        &mut self,
        place: usize,
        link: LinkId,
        from: u64,
        frame: LinkFrame,
    ) -> Result<(), Breach> {
        let mono = self.mono();
        let wall = self.wall(place);
        let Some(process) = self.nodes[place].process.as_mut() else {
            return Ok(());
        };
        if !process.membership.on_activity(link, mono) {
            return Ok(());
        }
        match frame {
            LinkFrame::Facts(message) => {
                let waiting = process.queue(from, message);
                ensure(waiting <= ARRIVALS_MAX, "F5 memory", || {
                    format!("{waiting} messages wait at node {place}")
                })?;
                if process.busy_until <= self.now {
                    let messages = process.read(wall);
                    self.send(place, messages);
                }
            }
            frame => {
                let actions = process.membership.on_frame(link, frame, mono);
                self.perform(place, actions);
            }
        }
        Ok(())
    }
}
