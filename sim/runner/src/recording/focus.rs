//! Selects the events on which the timeline opens if a violation names no message.

use timeline::{Class, Record};

/// Adds a subject for the file that `details` names, or else for the node, and marks its events.
/// Returns `None` if the violation concerns neither. `lane` is the violation's node, if known.
pub(super) fn add_subject(record: &mut Record, lane: Option<u32>, details: &str) -> Option<u32> {
    // The further lines of a stall list every node.
    let headline = details.lines().next()?;
    let lane_of = |word: &str| record.lanes.iter().position(|lane| lane.name == word);
    let lane = lane.or_else(|| names(headline).find_map(lane_of).map(|lane| lane as u32));
    let file = names(headline).find(|word| word.starts_with("store/"));
    let node = lane.map(|lane| record.lanes[lane as usize].name.as_str());
    let name = Vec::from_iter(node.into_iter().chain(file)).join(" ");
    if name.is_empty() {
        return None;
    }
    if let Some(known) = record.subjects.iter().position(|subject| *subject == name) {
        return Some(known as u32);
    }
    let subject = record.subjects.len() as u32;
    record.subjects.push(name);
    for event in record.events.iter_mut().filter(|event| lane.is_none() || event.lane == lane) {
        let is_affected = match file {
            // A backup was written under the name of its original.
            Some(file) => event.text.contains(file.trim_end_matches(".bak")),
            None => !matches!(record.kinds[event.kind as usize].class, Class::Net | Class::Disk),
        };
        if is_affected {
            event.about.push(subject);
        }
    }
    Some(subject)
}

/// Splits a sentence into words, and keeps paths and node names intact.
fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && !"/-_.%".contains(letter))
        .map(|word| word.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use timeline::{Event, Kind, Lane};

    use super::*;

    fn marked(lane: Option<u32>, details: &str) -> Option<Vec<u64>> {
        let lanes = ["broker-1", "broker-10"];
        let events = [(0, 0, "store/a"), (0, 0, "store/b"), (1, 0, "store/a"), (1, 1, "killed")];
        let events = (0..).zip(events).map(|(at, (lane, kind, text))| Event {
            at,
            lane: Some(lane),
            kind,
            text: text.to_owned(),
            about: Vec::new(),
        });
        let mut record = Record {
            lanes: lanes.map(|name| Lane { name: name.to_owned(), role: String::new() }).into(),
            kinds: [Class::Disk, Class::Life]
                .map(|class| Kind { name: String::new(), class })
                .into(),
            events: events.collect(),
            ..Record::default()
        };
        let subject = add_subject(&mut record, lane, details)?;
        let marked = record.events.iter().filter(|event| event.about == [subject]);
        Some(marked.map(|event| event.at).collect())
    }

    #[test]
    fn a_file_takes_precedence_over_its_node() {
        assert_eq!(marked(Some(0), "store/a.bak is torn"), Some(vec![0]));
        assert_eq!(marked(None, "broker-10: lost `store/a`."), Some(vec![2]));
        assert_eq!(marked(None, "broker-10 is not ready"), Some(vec![3]));
        assert_eq!(marked(None, "consumers did not drain\nbroker-1: 3 tasks"), None);
    }
}
