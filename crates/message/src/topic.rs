//! Topic names: system topics, topics derived from group names, and name validation.

/// The template topic whose configuration auto-created topics inherit.
pub const AUTO_CREATE: &str = "TBW102";
/// The topic that stores pending delayed messages, with one queue per delay level.
pub const SCHEDULE: &str = "SCHEDULE_TOPIC_XXXX";
/// The topic that stores the half messages of transactions.
pub const TRANS_HALF: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
/// The topic that records which half messages have been committed or rolled back.
pub const TRANS_OP_HALF: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
/// The topic that receives half messages whose transaction checks never produced an outcome.
pub const TRANS_CHECK_MAX_TIME: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
/// The topic reserved for broker self-tests. Producers cannot send to it.
pub const SELF_TEST: &str = "SELF_TEST_TOPIC";
/// The predefined topic for benchmarks.
pub const BENCHMARK: &str = "BenchmarkTest";
/// The topic that records corrections of out-of-range consumer offsets.
pub const OFFSET_MOVED_EVENT: &str = "OFFSET_MOVED_EVENT";
/// The topic to which clients write message traces.
pub const TRACE: &str = "RMQ_SYS_TRACE_TOPIC";
/// The topic that stores pending messages with an arbitrary delivery time.
pub const TIMER: &str = "rmq_sys_wheel_timer";
/// The topic of the records that contain the broker's replicated state. It has no queues.
pub const STATE: &str = "rmq_sys_hotfire_state";

/// The prefix that turns a group name into its retry topic.
pub const RETRY_PREFIX: &str = "%RETRY%";
/// The prefix that turns a group name into its dead-letter topic.
pub const DLQ_PREFIX: &str = "%DLQ%";
/// The suffix that turns a cluster name into its reply topic.
pub const REPLY_SUFFIX: &str = "_REPLY_TOPIC";
/// The name prefix of system topics that are not listed in [`SYSTEM`].
pub const SYSTEM_PREFIX: &str = "rmq_sys_";

/// The maximum length, in bytes, of a topic that producers can send to. Valid names are ASCII.
pub const LEN_MAX: usize = 127;

/// The system topics, which are predefined or created on first use.
pub const SYSTEM: [&str; 9] = [
    AUTO_CREATE,
    SCHEDULE,
    BENCHMARK,
    TRANS_HALF,
    TRANS_OP_HALF,
    TRANS_CHECK_MAX_TIME,
    SELF_TEST,
    OFFSET_MOVED_EVENT,
    TRACE,
];

/// The topics that store delayed and half messages until they reach their destination.
pub const STAGING: [&str; 4] = [SCHEDULE, TIMER, TRANS_HALF, TRANS_CHECK_MAX_TIME];

/// The reason why a topic name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    /// The name is empty or contains only whitespace.
    #[error("the topic is blank; specify a topic name")]
    Blank,
    /// The name is longer than [`LEN_MAX`].
    #[error("the topic has {len} bytes; at most {LEN_MAX} are allowed")]
    TooLong {
        /// The length of the name, in bytes.
        len: usize,
    },
    /// The name contains a character that is not allowed.
    #[error("the topic contains {character:?}; use only letters, digits, %, |, _ and -")]
    Character {
        /// The first invalid character.
        character: char,
    },
}

/// Returns the name of a consumer group's retry topic.
pub fn retry(group: &str) -> String {
    format!("{RETRY_PREFIX}{group}")
}

/// Returns the name of the topic from which `group` receives retries when it pops `topic`.
pub fn pop_retry(group: &str, topic: &str) -> String {
    format!("{RETRY_PREFIX}{group}_{topic}")
}

/// Returns the original topic if `name` has the form of a [`pop_retry`] topic of `group`.
pub fn pop_retry_origin<'a>(name: &'a str, group: &str) -> Option<&'a str> {
    name.strip_prefix(RETRY_PREFIX)?.strip_prefix(group)?.strip_prefix('_')
}

/// Returns the name of a consumer group's dead-letter topic.
pub fn dead_letter(group: &str) -> String {
    format!("{DLQ_PREFIX}{group}")
}

/// Returns the name of a cluster's reply topic.
pub fn reply(cluster: &str) -> String {
    format!("{cluster}{REPLY_SUFFIX}")
}

/// Returns true if `topic` is a retry topic.
pub fn is_retry(topic: &str) -> bool {
    topic.starts_with(RETRY_PREFIX)
}

/// Returns true if `topic` is a dead-letter topic.
pub fn is_dead_letter(topic: &str) -> bool {
    topic.starts_with(DLQ_PREFIX)
}

/// Validates a topic name with the rules that the broker applies to sends. The retry topic and the
/// dead-letter topic of every valid group are valid.
///
/// # Errors
/// Returns an error if the name is blank, contains an invalid character, or is too long.
pub fn validate(topic: &str) -> Result<(), TopicError> {
    if topic.trim().is_empty() {
        return Err(TopicError::Blank);
    }
    let group = topic.strip_prefix(RETRY_PREFIX).or_else(|| topic.strip_prefix(DLQ_PREFIX));
    if group.is_some_and(|group| crate::group::validate(group).is_ok()) {
        return Ok(());
    }
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '%' | '|' | '_' | '-');
    if let Some(character) = topic.chars().find(|c| !allowed(*c)) {
        return Err(TopicError::Character { character });
    }
    if topic.len() > LEN_MAX {
        return Err(TopicError::TooLong { len: topic.len() });
    }
    Ok(())
}

/// Returns true if `topic` is a system topic, which users can neither create nor delete.
pub fn is_system(topic: &str) -> bool {
    SYSTEM.contains(&topic) || topic.starts_with(SYSTEM_PREFIX)
}

/// Returns true if only the broker itself may write to `topic`.
pub fn is_closed_to_producers(topic: &str) -> bool {
    const CLOSED: [&str; 8] = [
        STATE,
        SCHEDULE,
        TIMER,
        TRANS_HALF,
        TRANS_OP_HALF,
        TRANS_CHECK_MAX_TIME,
        SELF_TEST,
        OFFSET_MOVED_EVENT,
    ];
    CLOSED.contains(&topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_topics_carry_their_group() {
        assert_eq!(retry("g"), "%RETRY%g");
        assert_eq!(dead_letter("g"), "%DLQ%g");
        assert_eq!(reply("c"), "c_REPLY_TOPIC");
        assert!(is_retry("%RETRY%g") && !is_retry("%DLQ%g"));
        assert!(is_dead_letter("%DLQ%g") && !is_dead_letter("RETRY"));
    }

    #[test]
    fn validation_matches_rocketmq_4_9() {
        assert_eq!(validate("%RETRY%a-b_c|9"), Ok(()));
        assert_eq!(validate(&"a".repeat(127)), Ok(()));
        assert_eq!(validate(&"a".repeat(128)), Err(TopicError::TooLong { len: 128 }));
        assert_eq!(validate(" "), Err(TopicError::Blank));
        assert_eq!(validate(""), Err(TopicError::Blank));
        assert_eq!(validate("a.b"), Err(TopicError::Character { character: '.' }));
        assert_eq!(validate("日"), Err(TopicError::Character { character: '日' }));
    }

    #[test]
    fn topics_of_valid_groups_are_valid() {
        assert_eq!(validate(&retry("orders.eu")), Ok(()));
        assert_eq!(validate(&dead_letter(&"g".repeat(crate::group::LEN_MAX))), Ok(()));
        assert_eq!(validate(&retry("a/b")), Err(TopicError::Character { character: '/' }));
        assert_eq!(pop_retry_origin(&pop_retry("a_b", "T"), "a_b"), Some("T"));
        assert_eq!(pop_retry_origin(&retry("ab"), "a"), None);
    }

    #[test]
    fn recognizes_system_topics() {
        assert!(is_system("TBW102") && is_system("rmq_sys_anything") && !is_system("TopicA"));
        assert!(is_closed_to_producers(SCHEDULE) && !is_closed_to_producers(AUTO_CREATE));
    }
}
