//! The named random streams of a seed.
//!
//! Each name, such as `net/<from>><to>`, `disk/<node>/latency`, `product/<node>/<incarnation>` or
//! `buggify/<site>`, is an independent stream, so using one stream never affects another. madsim
//! makes the scheduling choices from the same seed.

use runtime::Rng;

/// Returns the root random stream of a seed. All random values come from its named children.
pub fn root(seed: u64) -> Rng {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    bytes[8..16].copy_from_slice(b"hotfire\0");
    Rng::from_seed(bytes)
}
