//! The replication mode, which is all that log shipping knows about how the leader was chosen.

use crate::consensus::Election;

/// How the replicas of a broker name determine their leader.
#[derive(Clone)]
pub(crate) enum Mode {
    /// A replica group elects its leader.
    Group(Election),
    /// The configuration or a promotion determines the master, which may be a RocketMQ broker.
    Pair,
}

impl Mode {
    pub(crate) fn election(&self) -> Option<&Election> {
        match self {
            Self::Group(election) => Some(election),
            Self::Pair => None,
        }
    }

    /// Returns the current term. A pair has no terms.
    pub(crate) fn term(&self) -> Option<u64> {
        self.election().map(|election| election.leader().0)
    }

    /// Returns true if the acknowledgements of follower `id` count towards the commit point.
    pub(crate) fn is_voter(&self, id: i64) -> bool {
        self.election().is_none_or(|election| election.votes(id as u64))
    }

    /// Returns a future that completes at the first decision after this call. A pair has none.
    pub(crate) fn next_decision(&self) -> impl Future<Output = ()> {
        let current = self.election().map(|election| (election, election.decisions()));
        async move {
            match current {
                Some((election, count)) => election.wait_for_decision(count).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Waits until `term` has ended, which never happens in a pair.
    pub(crate) async fn wait_for_term_end(&self, term: Option<u64>) {
        match self {
            Self::Group(election) => election.wait_until(|it| Some(it.term) > term).await,
            Self::Pair => std::future::pending().await,
        }
    }
}
