//! A tiered store whose directory has more or fewer segments than its log.

use super::{BUSY, bodies, run};
use crate::scene::pull_header;

#[test]
fn copy_in_two_passes_ignores_the_released_segments() {
    run(1, async |tiered| {
        tiered.start_single().await;
        tiered.send(0, 0..15).await;
        let mut files = tiered.cluster.files(0);
        tiered.send(0, 15..150).await;
        tiered.roll(0, BUSY, 1).await;
        assert!(!tiered.has_first_segment(0));
        files.extend(tiered.cluster.files(0));
        tiered.cluster.restore(0, &files, "no file", tiered.configure(0, tiered.local_only()));
        tiered.sleep(5).await;
        assert!(!tiered.cluster.has_finding(0, "data-").await);
        assert!(tiered.consume(0, pull_header(0)).await == bodies(0..150));
        tiered.send(0, 150..151).await;
    });
}

#[test]
fn backup_keeps_missing_segments_until_their_loss_is_confirmed() {
    run(2, async |tiered| {
        let config = tiered.configure(0, tiered.local_only());
        let mut keeping = config.clone();
        keeping.properties.retain(|(key, _)| key != "tierLocalTime");
        tiered.restart(keeping).await;
        tiered.send(0, 0..40).await;
        tiered.sleep(10).await;
        tiered.cluster.lose_first_segment(0, config);
        tiered.sleep(90).await;
        let first_chunk = format!("/log/{:020}-", 0);
        let is_backed_up = || tiered.bucket.objects().keys().any(|key| key.contains(&first_chunk));
        assert!(is_backed_up());
        assert!(tiered.cluster.has_finding(0, "release-missing").await);
        tiered.cluster.release_missing().await;
        assert!(!is_backed_up());
        assert!(tiered.consume(0, pull_header(12)).await == bodies(12..40));
    });
}
