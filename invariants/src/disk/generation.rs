//! Finds the newest complete generation of the snapshot in `state/`.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;
use twox_hash::XxHash64;

use super::crc;
use super::image::DiskImage;

/// The length of the checksum's digits and of the two characters that end a manifest.
const TRAILER_LEN: usize = 10;

#[derive(Deserialize)]
struct Manifest {
    position: u64,
    base: Option<u64>,
    parts: BTreeMap<String, String>,
}

/// A snapshot whose checksums are valid.
#[derive(Debug)]
#[non_exhaustive]
pub struct Generation {
    /// The log offset from which records apply.
    pub position: u64,
    /// Identifies the tables to which the records were applied.
    pub base: Option<u64>,
    /// The contents of the parts, by name.
    pub parts: BTreeMap<String, Bytes>,
}

impl Generation {
    /// Returns the generation from which a broker would start.
    pub fn of(image: &DiskImage) -> Option<Self> {
        ["manifest", "manifest.prev"].into_iter().find_map(|name| Self::read(image, name))
    }

    /// Returns the generation of the manifest `name`, if that generation is complete.
    pub(crate) fn read(image: &DiskImage, name: &str) -> Option<Self> {
        let file = |name: &str| image.get(&format!("store/state/{name}"));
        let text = file(name)?;
        let (before, trailer) = text.split_at(text.len().checked_sub(TRAILER_LEN)?);
        let (digits, after) = trailer.split_at(8);
        if digits != format!("{:08x}", crc::of(&[before, after].concat())).as_bytes() {
            return None;
        }
        let Manifest { position, base, parts } = serde_json::from_slice(text).ok()?;
        let parts = parts.into_iter().map(|(part, hash)| {
            let copies = ["", ".copy"].map(|suffix| file(&format!("{part}-{hash}{suffix}")));
            let is_valid = |bytes: &&Bytes| format!("{:016x}", XxHash64::oneshot(0, bytes)) == hash;
            Some((part, copies.into_iter().flatten().find(is_valid)?.clone()))
        });
        Some(Self { position, base, parts: parts.collect::<Option<_>>()? })
    }
}
