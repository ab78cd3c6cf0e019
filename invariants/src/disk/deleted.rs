//! Decodes `deleted.json`, which lists the queues of deleted topics and the offsets at which they
//! resume.

use std::collections::BTreeMap;

use super::image::{DiskImage, QueueKey};

/// Returns the first valid offset of each deleted queue.
pub(super) fn read(image: &DiskImage) -> BTreeMap<QueueKey, u64> {
    let file = image.iter().find(|(path, _)| path.ends_with("deleted.json"));
    let text = file.map(|(_, bytes)| String::from_utf8_lossy(bytes)).unwrap_or_default();
    let topics = text.trim().strip_prefix("{\"topics\":{").unwrap_or_default();
    let mut places = BTreeMap::new();
    // Splitting is safe because topic names contain no quotes or braces.
    for topic in topics.split("},") {
        let Some((name, queues)) = topic.split_once(":{") else { continue };
        for queue in queues.trim_end_matches('}').split(',') {
            let numbers = queue
                .split_once(':')
                .map(|(queue_id, first)| (queue_id.trim_matches('"').parse(), first.parse()));
            if let Some((Ok(queue_id), Ok(first))) = numbers {
                places.insert((name.trim_matches('"').to_owned(), queue_id), first);
            }
        }
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_decoded_and_a_corrupt_file_yields_none() {
        let image = |text: &str| {
            DiskImage::from([("store/deleted.json".to_owned(), text.as_bytes().to_vec().into())])
        };
        let text = r#"{"topics":{"T":{"0":5,"12":1},"U":{}}}"#;
        let wanted = BTreeMap::from([(("T".to_owned(), 0), 5), (("T".to_owned(), 12), 1)]);
        assert_eq!(read(&image(text)), wanted);
        assert!(read(&image("{")).is_empty() && read(&DiskImage::default()).is_empty());
    }
}
