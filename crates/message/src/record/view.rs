//! Decodes a record without copying.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use bytes::Bytes;

use super::checksum::{self, Checksum};
use super::error::RecordError;
use super::layout::{
    FIXED_LEN, HEAD_LEN_MIN, MAGIC_BLANK, MAGIC_V1, MAGIC_V2, SYS_FLAG_AT, body_crc,
};
use crate::ext::MessageExt;
use crate::message::Message;
use crate::offset::{PhysicalOffset, QueueOffset};
use crate::property::Properties;
use crate::sys_flag::SysFlag;

/// A decoded record that borrows from the bytes it was parsed from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View<'a> {
    /// The size of the record, in bytes.
    pub store_size: u32,
    /// [`MAGIC_V1`] or [`MAGIC_V2`].
    pub magic: u32,
    /// The stored checksum of the body.
    pub body_crc: u32,
    /// The queue ID.
    pub queue_id: u32,
    /// The application-defined flag.
    pub flag: i32,
    /// The message's offset in its queue.
    pub queue_offset: QueueOffset,
    /// The commit log offset stored in the record.
    pub physical_offset: PhysicalOffset,
    /// The system flags.
    pub sys_flag: SysFlag,
    /// The creation time by the producer's clock, in milliseconds since the Unix epoch.
    pub born_timestamp: u64,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// The store time by the broker's clock, in milliseconds since the Unix epoch.
    pub store_timestamp: u64,
    /// The address of the broker that stored the message.
    pub store_host: SocketAddr,
    /// The number of times the message has been redelivered.
    pub reconsume_times: u32,
    /// For a committed transactional message, the physical offset of its half message.
    pub prepared_transaction_offset: PhysicalOffset,
    /// The stored body, which may be compressed.
    pub body: &'a [u8],
    /// The byte position of the body within the record.
    pub body_at: usize,
    /// The topic name.
    pub topic: &'a str,
    /// The encoded properties, without the record checksum. See [`crate::property::find`].
    pub properties: &'a [u8],
}

impl<'a> View<'a> {
    /// Parses the record at the start of `bytes`, ignoring any trailing bytes. Never panics or
    /// allocates.
    ///
    /// Every length is validated, and the lengths must add up to exactly the record size. The
    /// checksum is not verified; see [`View::crc_holds`].
    ///
    /// # Errors
    /// Returns an error if `bytes` starts with a truncated, blank or corrupt record.
    pub fn parse(bytes: &'a [u8]) -> Result<View<'a>, RecordError> {
        let mut cursor = Cursor { bytes, at: 0, total: u32::MAX };
        let total = cursor.u32()?;
        let magic = cursor.u32()?;
        match magic {
            MAGIC_V1 | MAGIC_V2 => {}
            MAGIC_BLANK => return Err(RecordError::Blank { len: total }),
            other => return Err(RecordError::Magic(other)),
        }
        let size = usize::try_from(total as i32).unwrap_or(0);
        if size < FIXED_LEN {
            return Err(cursor.length("record", i64::from(total as i32), total));
        }
        let Some(record) = bytes.get(..size) else {
            return Err(RecordError::Short { needed: size, have: bytes.len() });
        };
        (cursor.bytes, cursor.total) = (record, total);
        cursor.fields(magic)
    }

    /// Returns true if the body matches its checksum. An empty body has no checksum and always
    /// passes.
    #[inline]
    pub fn crc_holds(&self) -> bool {
        self.body.is_empty() || body_crc(self.body) == self.body_crc
    }

    /// Verifies everything except the body. `record` must be the bytes from which this view was
    /// parsed.
    #[inline]
    pub fn checksum(&self, record: &[u8]) -> Checksum {
        let tail = &record[self.body_at + self.body.len()..self.store_size as usize];
        let lengths = if self.magic == MAGIC_V2 { 4 } else { 3 };
        let (middle, properties) = tail.split_at(self.topic.len() + lengths);
        checksum::verify(self.physical_offset, [&record[..self.body_at], middle, properties])
    }

    /// Returns the value of a property. If the name is repeated, the last value wins.
    #[inline]
    pub fn property(&self, name: &str) -> Option<&'a [u8]> {
        crate::property::find(self.properties, name)
    }

    /// Returns true if `id` is this message's unique ID or offset message ID. Also returns true if
    /// `id` is empty or the message has no unique ID, because no mismatch can then be shown.
    ///
    /// This check is needed because, after a power failure, a different message may occupy the
    /// offset that a client refers to.
    pub fn is_called(&self, id: &str) -> bool {
        let key = || self.property(crate::property::UNIQ_KEY);
        let place = || crate::message_id::encode(self.store_host, self.physical_offset);
        id.is_empty() || key().is_none_or(|key| key == id.as_bytes() || place() == id)
    }

    /// Converts the view to an owned [`MessageExt`]. `record` must be the buffer from which this
    /// view was parsed, because the body is sliced from it.
    pub fn to_ext(&self, record: &Bytes) -> MessageExt {
        MessageExt {
            message: Message {
                topic: self.topic.to_owned(),
                flag: self.flag,
                properties: Properties::from_raw(self.properties),
                body: record.slice(self.body_at..self.body_at + self.body.len()),
            },
            queue_id: self.queue_id,
            queue_offset: self.queue_offset,
            physical_offset: self.physical_offset,
            store_size: self.store_size,
            body_crc: self.body_crc,
            sys_flag: self.sys_flag,
            born_timestamp: self.born_timestamp,
            born_host: self.born_host,
            store_timestamp: self.store_timestamp,
            store_host: self.store_host,
            reconsume_times: self.reconsume_times,
            prepared_transaction_offset: self.prepared_transaction_offset,
        }
    }
}

/// A bounds-checked reader over the bytes of one record.
struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
    total: u32,
}

impl<'a> Cursor<'a> {
    /// Decodes all fields after the magic number. Each match arm has constant address sizes, so all
    /// offsets up to the body are constants.
    fn fields(self, magic: u32) -> Result<View<'a>, RecordError> {
        let Some(flag) = self.bytes.get(SYS_FLAG_AT..).and_then(|rest| rest.first_chunk()) else {
            return Err(self.ended(SYS_FLAG_AT + 4));
        };
        let flag = SysFlag(u32::from_be_bytes(*flag));
        match (flag.has_born_host_v6(), flag.has_store_host_v6()) {
            (false, false) => self.fields_with::<false, false>(magic),
            (false, true) => self.fields_with::<false, true>(magic),
            (true, false) => self.fields_with::<true, false>(magic),
            (true, true) => self.fields_with::<true, true>(magic),
        }
    }

    #[inline]
    fn fields_with<const BORN_V6: bool, const STORE_V6: bool>(
        mut self,
        magic: u32,
    ) -> Result<View<'a>, RecordError> {
        let body_at = HEAD_LEN_MIN + 12 * (usize::from(BORN_V6) + usize::from(STORE_V6));
        let Some(bytes) = self.bytes.get(..body_at) else { return Err(self.ended(body_at)) };
        let mut head = Head { bytes, at: self.at };
        let body_crc = head.u32();
        let queue_id = head.u32();
        let flag = head.u32() as i32;
        let queue_offset = QueueOffset(head.u64());
        let physical_offset = PhysicalOffset(head.u64());
        let sys_flag = SysFlag(head.u32());
        let born_timestamp = head.u64();
        let born_host = head.host::<BORN_V6>()?;
        let store_timestamp = head.u64();
        let store_host = head.host::<STORE_V6>()?;
        let reconsume_times = head.u32();
        let prepared_transaction_offset = PhysicalOffset(head.u64());
        let body_len = i64::from(head.u32() as i32);
        self.at = body_at;
        let body = self.slice("body", body_len)?;
        let topic_len = match magic {
            MAGIC_V2 => i64::from(self.u16()? as i16),
            _ => i64::from(self.array::<1>()?[0] as i8),
        };
        let topic = self.slice("topic", topic_len)?;
        let topic = std::str::from_utf8(topic).map_err(|_| RecordError::Topic)?;
        let properties_len = i64::from(self.u16()? as i16);
        let properties = self.slice("properties", properties_len)?;
        if self.at != self.bytes.len() {
            return Err(self.length("record", i64::from(self.total), self.at as u32));
        }
        Ok(View {
            store_size: self.total,
            magic,
            body_crc,
            queue_id,
            flag,
            queue_offset,
            physical_offset,
            sys_flag,
            born_timestamp,
            born_host,
            store_timestamp,
            store_host,
            reconsume_times,
            prepared_transaction_offset,
            body,
            body_at,
            topic,
            properties: checksum::strip(properties),
        })
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        match self.bytes.get(self.at..).and_then(|rest| rest.first_chunk::<N>()) {
            Some(chunk) => {
                self.at += N;
                Ok(*chunk)
            }
            None => Err(self.ended(self.at + N)),
        }
    }

    /// Builds the error for reading past the end of the input: `Short` if the record may be
    /// incomplete, or `Length` if the whole record is present.
    #[cold]
    fn ended(&self, needed: usize) -> RecordError {
        match self.total {
            u32::MAX => RecordError::Short { needed, have: self.bytes.len() },
            total => self.length("record", i64::from(total), total),
        }
    }

    fn length(&self, field: &'static str, len: i64, total: u32) -> RecordError {
        RecordError::Length { field, len, total }
    }

    #[inline]
    fn u16(&mut self) -> Result<u16, RecordError> {
        Ok(u16::from_be_bytes(self.array()?))
    }

    #[inline]
    fn u32(&mut self) -> Result<u32, RecordError> {
        Ok(u32::from_be_bytes(self.array()?))
    }

    #[inline]
    fn slice(&mut self, field: &'static str, len: i64) -> Result<&'a [u8], RecordError> {
        let wrong = RecordError::Length { field, len, total: self.total };
        let Ok(len) = usize::try_from(len) else { return Err(wrong) };
        let bytes: &'a [u8] = self.bytes;
        let found = bytes.get(self.at..).and_then(|rest| rest.get(..len)).ok_or(wrong)?;
        self.at += len;
        Ok(found)
    }
}

/// A reader over the fields before the body, whose length has already been checked.
struct Head<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Head<'_> {
    #[inline]
    fn array<const N: usize>(&mut self) -> [u8; N] {
        let field = *self.bytes[self.at..].first_chunk().expect("the length was checked");
        self.at += N;
        field
    }

    #[inline]
    fn u32(&mut self) -> u32 {
        u32::from_be_bytes(self.array())
    }

    #[inline]
    fn u64(&mut self) -> u64 {
        u64::from_be_bytes(self.array())
    }

    #[inline]
    fn host<const V6: bool>(&mut self) -> Result<SocketAddr, RecordError> {
        let ip = match V6 {
            true => Ipv6Addr::from(self.array::<16>()).into(),
            false => Ipv4Addr::from(self.array::<4>()).into(),
        };
        let port = self.u32();
        let port = u16::try_from(port).map_err(|_| RecordError::Port(port))?;
        Ok(SocketAddr::new(ip, port))
    }
}
