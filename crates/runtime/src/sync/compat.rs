//! Deprecated aliases for items that were renamed.

use super::yield_now::yield_now;

/// The former name of [`yield_now`].
#[deprecated(note = "renamed to `yield_now`")]
pub async fn give_way() {
    yield_now().await;
}
