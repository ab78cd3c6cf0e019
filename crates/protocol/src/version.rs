//! Version numbers, which are ordinals of RocketMQ's release enum (protocol.md §1.5).

/// The version that hotfire reports in every command. Peers check it: consumers reject SQL92
/// subscriptions if the broker's version is below 232, and brokers ignore a consumer's retry limit
/// if its version is below 121.
pub const VERSION: i32 = V4_9_8;

/// The first version whose `REGISTER_BROKER` body is a `RegisterBrokerBody`.
pub const V3_0_11: i32 = 37;
/// The first version whose `maxReconsumeTimes` in `CONSUMER_SEND_MSG_BACK` is honored.
pub const V3_4_9: i32 = 121;
/// The first version whose brokers support SQL92 filters.
pub const V4_1_0: i32 = 232;
/// The first version whose Java clients each have their own connections by default.
pub const V4_9_0: i32 = 393;
/// The first version whose clients read routes in standard JSON, with quoted map keys.
pub const V4_9_4: i32 = 401;
/// The version whose behavior hotfire follows.
pub const V4_9_8: i32 = 409;
/// The first version whose compressed `REGISTER_BROKER` body ends with a queue mapping section.
pub const V5_0_0: i32 = 413;
/// The latest version that hotfire's protocol support is based on.
pub const V5_3_3: i32 = 479;

/// The version of a gRPC client that reports no valid release number.
pub const UNKNOWN: i32 = 0;

/// From this ordinal up to 5.9.9, each release has two ordinals, of which the first is its snapshot.
const V4_0_0_SNAPSHOT: i32 = 212;
/// The versions of the releases without an ordinal, which have two decimal digits for each part.
/// They are above all of RocketMQ's ordinals.
const WITHOUT_ORDINAL: std::ops::Range<i32> = 1_000_000..2_000_000;

/// Returns the version of a release such as `5.1.2` or `v1.0.8-rc.1`.
pub fn parse(release: &str) -> Option<i32> {
    let mut parts = release.trim_start_matches('v').split(['.', '-', '+']);
    let mut part = || parts.next()?.parse::<i32>().ok().filter(|it| *it < 100);
    Some(match (part()?, part()?, part()?) {
        (major @ 4..6, minor @ ..10, patch @ ..10) => {
            V4_0_0_SNAPSHOT + 2 * ((major - 4) * 100 + minor * 10 + patch) + 1
        }
        (major, minor, patch) => WITHOUT_ORDINAL.start + major * 10_000 + minor * 100 + patch,
    })
}

/// Returns the major, minor and patch number of a version from 4.0.0 to 5.9.9, or from [`parse`].
pub fn release(version: i32) -> Option<(i32, i32, i32)> {
    if WITHOUT_ORDINAL.contains(&version) {
        return Some((version / 10_000 % 100, version / 100 % 100, version % 100));
    }
    let index = version.checked_sub(V4_0_0_SNAPSHOT).filter(|index| (0..400).contains(index))? / 2;
    Some((4 + index / 100, index / 10 % 10, index % 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinals_map_to_release_numbers() {
        let releases = [V4_1_0, V4_9_8, V5_0_0, V5_3_3].map(release);
        assert_eq!(releases, [(4, 1, 0), (4, 9, 8), (5, 0, 0), (5, 3, 3)].map(Some));
        assert_eq!([V3_4_9, i32::MIN, i32::MAX].map(release), [None; 3]);
    }

    #[test]
    fn releases_of_sdks_round_trip() {
        assert_eq!(["4.9.8", "5.3.3"].map(parse), [V4_9_8, V5_3_3].map(Some));
        let releases = ["5.1.2", "v1.0.8-rc.1", "5.0.12"].map(|it| release(parse(it)?));
        assert_eq!(releases, [(5, 1, 2), (1, 0, 8), (5, 0, 12)].map(Some));
        assert_eq!(["", "5.1", "5.-1.2", "5.1.100"].map(parse), [None; 4]);
    }
}
