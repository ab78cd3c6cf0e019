//! Encodes a record.

use std::net::{IpAddr, SocketAddr};

use super::checksum::{self, CHECKSUM_LEN};
use super::layout::{FIXED_LEN, HEAD_LEN_MAX, MAGIC_V1, MAGIC_V2, TOPIC_V1_MAX};
use crate::offset::{PhysicalOffset, QueueOffset};
use crate::property;
use crate::sys_flag::SysFlag;

/// The maximum number of slices that [`Fields::with_parts`] can provide without allocating.
const PARTS_MAX: usize = 16;
/// The number of slices that precede the properties.
const PARTS_FIXED: usize = 5;
/// The length up to which the bytes that the record checksum covers are joined without allocation.
const COVERED_ON_STACK_MAX: usize = 384;

/// The borrowed fields of a record that is to be encoded.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a> {
    /// The queue ID.
    pub queue_id: u32,
    /// The application-defined flag.
    pub flag: i32,
    /// The message's offset in its queue, or 0 for a half message.
    pub queue_offset: QueueOffset,
    /// The record's own byte offset in the commit log.
    pub physical_offset: PhysicalOffset,
    /// The system flags. The two IPv6 bits are overwritten to match the hosts.
    pub sys_flag: SysFlag,
    /// The creation time by the producer's clock, in milliseconds since the Unix epoch.
    pub born_timestamp: u64,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// The store time by the broker's clock, in milliseconds since the Unix epoch.
    pub store_timestamp: u64,
    /// The broker's advertised address.
    pub store_host: SocketAddr,
    /// The number of times the message has been redelivered.
    pub reconsume_times: u32,
    /// For a committed transactional message, the physical offset of its half message.
    pub prepared_transaction_offset: PhysicalOffset,
    /// The body's checksum, computed with [`super::body_crc`].
    pub body_crc: u32,
    /// The message body.
    pub body: &'a [u8],
    /// The topic, at most 32,767 bytes long. Topics longer than 127 bytes use the V2 format.
    pub topic: &'a str,
    /// The encoded properties, as slices to be concatenated. Their total size must not exceed
    /// [`property::LEN_MAX`] bytes.
    pub properties: &'a [&'a [u8]],
}

impl Fields<'_> {
    /// Returns the size of the encoded record, in bytes.
    #[inline]
    pub fn encoded_len(&self) -> usize {
        let wide = |host: SocketAddr| if host.is_ipv6() { 12 } else { 0 };
        let v2 = usize::from(self.is_v2());
        let hosts = wide(self.born_host) + wide(self.store_host);
        FIXED_LEN + v2 + hosts + self.body.len() + self.topic.len() + self.properties_len()
    }

    /// Returns the total size of the encoded properties, in bytes.
    #[inline]
    pub fn properties_len(&self) -> usize {
        self.properties.iter().map(|part| part.len()).sum()
    }

    /// Calls `f` with the encoded record as a list of slices. The fixed fields are encoded on the
    /// stack, and everything else is borrowed. Allocates only if the properties have more than 11
    /// parts.
    ///
    /// # Panics
    /// Panics if the properties exceed [`property::LEN_MAX`], or if the topic or the record is too
    /// long for its length field. The caller must validate these sizes when it accepts a message.
    pub fn with_parts<R>(&self, f: impl FnOnce(&[&[u8]]) -> R) -> R {
        let head = self.head(self.encoded_len());
        let topic_len = u16::try_from(self.topic.len()).ok().filter(|len| *len <= 32_767);
        let topic_len = topic_len.expect("a topic's length was checked").to_be_bytes();
        let topic_len = if self.is_v2() { &topic_len[..] } else { &topic_len[1..] };
        let properties_len = self.properties_len();
        assert!(properties_len <= property::LEN_MAX, "a properties string's length was checked");
        let properties_len = (properties_len as u16).to_be_bytes();
        let fixed: [&[u8]; PARTS_FIXED] =
            [head.bytes(), self.body, topic_len, self.topic.as_bytes(), &properties_len];
        let count = PARTS_FIXED + self.properties.len();
        if count > PARTS_MAX {
            return f(&[&fixed, self.properties].concat());
        }
        let mut parts: [&[u8]; PARTS_MAX] = [&[]; PARTS_MAX];
        parts[..PARTS_FIXED].copy_from_slice(&fixed);
        parts[PARTS_FIXED..count].copy_from_slice(self.properties);
        f(&parts[..count])
    }

    /// Returns the number of bytes that [`Fields::with_checksummed_parts`] adds to the record. It is
    /// 0 if the properties are so close to their limit that the checksum does not fit.
    #[inline]
    pub fn checksum_len(&self) -> usize {
        if self.properties_len() + CHECKSUM_LEN <= property::LEN_MAX { CHECKSUM_LEN } else { 0 }
    }

    /// Like [`Fields::with_parts`], but adds the [record checksum](super::Checksum).
    ///
    /// # Panics
    /// See [`Fields::with_parts`].
    pub fn with_checksummed_parts<R>(&self, f: impl FnOnce(&[&[u8]]) -> R) -> R {
        if self.checksum_len() == 0 {
            return self.with_parts(f);
        }
        let len = self.encoded_len();
        let head = self.head(len + CHECKSUM_LEN);
        // Hashing the covered bytes in one piece is faster than hashing each part.
        let (mut short, mut long);
        let covered: &mut [u8] = if len - self.body.len() <= COVERED_ON_STACK_MAX {
            short = [0; COVERED_ON_STACK_MAX];
            &mut short
        } else {
            long = vec![0; len - self.body.len()];
            &mut long
        };
        covered[..HEAD_LEN_MAX].copy_from_slice(&head.bytes);
        let mut end = head.len;
        let mut put = |part: &[u8]| {
            covered[end..end + part.len()].copy_from_slice(part);
            end += part.len();
            end
        };
        let topic_len = i16::try_from(self.topic.len()).expect("a topic's length was checked");
        if self.is_v2() {
            put(&topic_len.to_be_bytes())
        } else {
            put(&[topic_len as u8])
        };
        put(self.topic.as_bytes());
        let properties_at = put(&((self.properties_len() + CHECKSUM_LEN) as u16).to_be_bytes());
        for part in self.properties {
            put(part);
        }
        let checksum = checksum::encode(self.physical_offset, &[&covered[..end]]);
        let (middle, properties) =
            (&covered[head.len..properties_at], &covered[properties_at..end]);
        f(&[head.bytes(), self.body, middle, &checksum, properties])
    }

    /// Encodes the record into a single buffer.
    ///
    /// # Panics
    /// See [`Fields::with_parts`].
    pub fn encode(&self) -> Vec<u8> {
        self.with_parts(|parts| parts.concat())
    }

    #[inline]
    fn is_v2(&self) -> bool {
        self.topic.len() > TOPIC_V1_MAX
    }

    /// Encodes the fields that precede the body. Each match arm has constant address sizes, so all
    /// field offsets are constants and compile to plain stores.
    fn head(&self, total: usize) -> Head {
        let (born, store) = (self.born_host, self.store_host);
        match (born.ip(), store.ip()) {
            (IpAddr::V4(b), IpAddr::V4(s)) => self.head_with(total, b.octets(), s.octets()),
            (IpAddr::V4(b), IpAddr::V6(s)) => self.head_with(total, b.octets(), s.octets()),
            (IpAddr::V6(b), IpAddr::V4(s)) => self.head_with(total, b.octets(), s.octets()),
            (IpAddr::V6(b), IpAddr::V6(s)) => self.head_with(total, b.octets(), s.octets()),
        }
    }

    #[inline]
    fn head_with<const B: usize, const S: usize>(
        &self,
        total: usize,
        born: [u8; B],
        store: [u8; S],
    ) -> Head {
        let mut head = Head { bytes: [0; HEAD_LEN_MAX], len: 0 };
        let total = i32::try_from(total).expect("a record's length was checked");
        let flag = self.sys_flag.with_hosts(self.born_host.is_ipv6(), self.store_host.is_ipv6());
        head.put(total.to_be_bytes());
        head.put(if self.is_v2() { MAGIC_V2 } else { MAGIC_V1 }.to_be_bytes());
        head.put(self.body_crc.to_be_bytes());
        head.put(self.queue_id.to_be_bytes());
        head.put(self.flag.to_be_bytes());
        head.put(self.queue_offset.0.to_be_bytes());
        head.put(self.physical_offset.0.to_be_bytes());
        head.put(flag.0.to_be_bytes());
        head.put(self.born_timestamp.to_be_bytes());
        head.put(born);
        head.put(u32::from(self.born_host.port()).to_be_bytes());
        head.put(self.store_timestamp.to_be_bytes());
        head.put(store);
        head.put(u32::from(self.store_host.port()).to_be_bytes());
        head.put(self.reconsume_times.to_be_bytes());
        head.put(self.prepared_transaction_offset.0.to_be_bytes());
        head.put((self.body.len() as u32).to_be_bytes());
        head
    }
}

/// A stack buffer for the fields that precede the body.
struct Head {
    bytes: [u8; HEAD_LEN_MAX],
    len: usize,
}

impl Head {
    #[inline]
    fn put<const N: usize>(&mut self, bytes: [u8; N]) {
        self.bytes[self.len..self.len + N].copy_from_slice(&bytes);
        self.len += N;
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}
