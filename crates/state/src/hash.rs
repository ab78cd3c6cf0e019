//! Hashes that are equal in every build and on every platform.

use std::sync::Arc;

use protocol::body::{SetMessageRequestModeRequestBody, SubscriptionGroupConfig, TopicConfig};
use serde::Serialize;
use twox_hash::XxHash64;

/// A key or a value of a table.
///
/// Replicas of different versions compare these hashes. To change a hash, also rename the part of
/// the digest that includes it.
pub trait Hashed {
    /// Returns a number that identifies the value. Only a pair mixes the bits of its elements.
    fn hashed(&self) -> u64;
}

/// Hashes the JSON form of a value.
pub(crate) fn of_json(value: &impl Serialize) -> u64 {
    XxHash64::oneshot(0, &serde_json::to_vec(value).expect("the keys are valid in JSON"))
}

/// Hashes a sequence of numbers.
pub(crate) fn of_words<const N: usize>(words: [u64; N]) -> u64 {
    XxHash64::oneshot(0, words.map(u64::to_le_bytes).as_flattened())
}

macro_rules! hashed {
    ($($kind:ty),+ => |$it:ident| $hash:expr) => {
        $(impl Hashed for $kind {
            fn hashed(&self) -> u64 {
                let $it = self;
                $hash
            }
        })+
    };
}

hashed!(i32, u32, i64, u64 => |it| i128::from(*it) as u64);
hashed!(str, String => |it| XxHash64::oneshot(0, it.as_bytes()));
hashed!(TopicConfig, SubscriptionGroupConfig, SetMessageRequestModeRequestBody => |it| of_json(it));
hashed!((String, String, u32) => |it| of_words([it.0.hashed(), it.1.hashed(), it.2.hashed()]));

impl<T: Hashed + ?Sized> Hashed for &T {
    fn hashed(&self) -> u64 {
        T::hashed(self)
    }
}

impl<T: Hashed + ?Sized> Hashed for Arc<T> {
    fn hashed(&self) -> u64 {
        T::hashed(self)
    }
}

impl<A: Hashed, B: Hashed> Hashed for (A, B) {
    fn hashed(&self) -> u64 {
        of_words([self.0.hashed(), self.1.hashed()])
    }
}

/// Returns the hash of a set of entries. Toggling an entry with XOR adds or removes it.
pub(crate) fn of_entries(entries: impl IntoIterator<Item = impl Hashed>) -> u64 {
    entries.into_iter().fold(0, |hash, entry| hash ^ entry.hashed())
}
