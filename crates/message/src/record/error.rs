//! The error for an invalid record.

/// The reason why [`super::View::parse`] did not find a valid record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The input ends before the end of the record.
    #[error("truncated record: {needed} bytes are required, but only {have} are available")]
    Short {
        /// The minimum number of bytes known to be required.
        needed: usize,
        /// The number of bytes available.
        have: usize,
    },
    /// The input starts with the blank record that pads the end of a segment file. The next record
    /// is at the start of the next file.
    #[error("found {len} bytes of end-of-file padding instead of a record")]
    Blank {
        /// The length of the padding, according to its header.
        len: u32,
    },
    /// The magic number is not that of a record or a blank. It is zero in unwritten space.
    #[error("invalid record magic 0x{0:08x}; the log ends here or is corrupt")]
    Magic(u32),
    /// A length field is inconsistent with the record's size.
    #[error("corrupt record: the {field} length {len} does not fit a record of {total} bytes")]
    Length {
        /// The part of the record whose length is invalid.
        field: &'static str,
        /// The invalid length.
        len: i64,
        /// The record size, according to its header.
        total: u32,
    },
    /// A host's port is greater than 65,535.
    #[error("corrupt record: invalid port {0}")]
    Port(u32),
    /// The topic is not valid UTF-8.
    #[error("corrupt record: the topic is not valid UTF-8")]
    Topic,
}
