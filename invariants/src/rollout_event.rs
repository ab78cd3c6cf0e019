//! The observations of a group whose consumers change their filters, as the history records them.

/// A consumer's reaction to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reaction {
    /// The consumer processes the message.
    Process,
    /// The consumer reports a failure.
    Fail,
    /// The consumer neither processes the message nor responds.
    Ignore,
}

/// An observation of a group that consumes queue 0 of the topic with the group's name. Each tag is
/// one letter, and a filter is the string of the tags that it matches.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RolloutOp {
    /// The leader acknowledged the heartbeats of two connected consumers with different filters.
    Mixed {
        /// The start of the first heartbeat in ms of true time.
        started_ms: u64,
        /// The tags that either filter matches.
        tags: String,
    },
    /// A consumer received a message.
    Received {
        /// The consumer's filter.
        filter: String,
        /// The message's tag.
        tag: String,
        /// The message's unique body.
        body: String,
        /// The number of earlier attempts that the broker reported.
        retries: u32,
        /// The number of pops so far that may have leased messages without delivering them.
        failed_pops: u32,
        /// The message's queue offset, if the group must receive its messages in order.
        ordered_offset: Option<u64>,
        /// The consumer's reaction.
        reaction: Reaction,
    },
    /// A response moved the group past a range of queue offsets.
    Advanced {
        /// The group's topic or one of its retry topics.
        topic: String,
        /// The offsets that the group does not read again.
        offsets: std::ops::Range<u64>,
    },
    /// A leader moved a group that may skip foreign messages past a range of its topic.
    Passed {
        /// The offsets that the group does not read again.
        offsets: std::ops::Range<u64>,
    },
    /// A follower responded to a pull of a group that must not skip foreign messages.
    ReadAtFollower {
        /// The consumer's filter.
        filter: String,
        /// The offsets that the read has passed.
        offsets: std::ops::Range<u64>,
    },
    /// The current leader returned the group's findings.
    Diagnosed {
        /// The offset of the finding `messages-skipped`, if the group has that finding.
        skipped: Option<u64>,
    },
    /// The group stopped consuming.
    Ended {
        /// The true time since which all consumers had the same filter, in ms.
        uniform_since_ms: u64,
        /// Whether all other consumers had unregistered by that time.
        has_unregistered: bool,
        /// The number of unconsumed messages, including those in the retry topic.
        lag: u64,
    },
    /// A consumer stayed connected to a leader that stored sends, for longer than a catch-up takes.
    Stayed {
        /// The start of the consumer's heartbeat in ms of true time.
        started_ms: u64,
        /// The consumer's filter.
        filter: String,
    },
    /// A push consumer pulled a retry queue that had messages.
    PulledRetries {
        /// The start of the first pull in ms of true time.
        started_ms: u64,
        /// Whether repeated pulls ended before a message, although the broker stored sends.
        is_blocked: bool,
    },
}
