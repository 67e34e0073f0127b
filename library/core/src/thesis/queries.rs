//! Leader queries, which bypass the log and are served from the memory of the leader's state
//! machine.
//!
//! A query is handled like a linearizable read: it waits for a heartbeat round that starts after
//! the query arrived. This prevents a deposed leader from answering queries after its successor has
//! taken over. Queries may be lost, in which case the caller retries.

use bytes::Bytes;

use crate::figure2::server::Server;
use crate::message::Body;
use crate::thesis::reads::Reader;
use crate::{MemberId, Raft, Term};

/// A query for the leader's state machine. The replica emits it only after a quorum has confirmed
/// the replica's leadership in a heartbeat round that started after the query arrived.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaderQuery {
    /// The replica that sent the query.
    pub from: MemberId,
    /// The query number, unique per sender.
    pub number: u64,
    /// The leader's term.
    pub term: u64,
    /// The index that the state machine must apply before it responds.
    pub index: u64,
    /// The timestamp that a new entry would have received, in nanoseconds since the Unix epoch.
    pub time: u64,
    /// The query payload.
    pub query: Bytes,
}

impl Raft {
    /// Delivers the state machine's response to a query. The response is dropped unless this
    /// replica is still the leader of the term in which the query was confirmed.
    pub(crate) fn respond_to_query(&mut self, query: &LeaderQuery, response: Option<Bytes>) {
        if !self.is_leader() || Term(query.term) != self.server.current_term {
            return;
        }
        if query.from == self.server.config.id {
            complete(&mut self.server, query.number, response);
        } else {
            let reply = Body::QueryReply(query.number, response);
            self.server.send(query.from, reply);
        }
    }

    /// Sends a query to the leader, which may be this replica.
    pub(crate) fn query_leader(&mut self, number: u64, query: Bytes) {
        let server = &mut self.server;
        match server.leader {
            Some(leader) if leader == server.config.id => queue(server, leader, number, query),
            Some(leader) => server.send(leader, Body::Query(number, query)),
            None => {}
        }
    }
}

/// Queues a query on the leader for the next heartbeat round. If the leader is a witness, it drops
/// the query because it has no state machine. The sender then retries with the next leader.
pub(crate) fn queue(server: &mut Server, from: MemberId, number: u64, query: Bytes) {
    if !server.config.witness {
        server.reads.add(Reader::LeaderQuery(from, number, query));
    }
}

/// Passes the response to one of this replica's queries to the caller.
pub(crate) fn complete(server: &mut Server, number: u64, response: Option<Bytes>) {
    server.out.query_responses.push((number, response));
}
