//! Validated settings for a broker or a name server.

use std::collections::BTreeMap;

use super::key::{Effect, Key, Role, Value};
use super::known;
use super::raw::{ConfigError, Origin, Pair};

/// The validated settings specified by the user. Keys that are not set have their default values.
#[derive(Debug)]
pub(crate) struct Settings {
    role: Role,
    set: BTreeMap<&'static str, (Value, Origin)>,
    warnings: Vec<String>,
    /// Warnings about obsolete key names from older RocketMQ versions.
    renamed: Vec<String>,
}

impl Settings {
    /// Validates every pair against the key table. If a key is repeated, the last value wins.
    pub(crate) fn check(role: Role, pairs: Vec<Pair>) -> Result<Self, ConfigError> {
        let mut settings =
            Self { role, set: BTreeMap::new(), warnings: Vec::new(), renamed: Vec::new() };
        let mut refused = Vec::new();
        for Pair { key: name, value: text, origin } in pairs {
            let Some(key) = known::find(role, &name) else {
                match known::renamed(&name) {
                    Some(new) => settings.renamed.push(format!(
                        "{origin}: {name}={text} has no effect, as in RocketMQ 4.9, which \
                         renamed the key to {new}; remove the line, or use the new name if the \
                         store was created with this value"
                    )),
                    None => refused.push(format!("{origin}: {}", known::unknown(role, &name))),
                }
                continue;
            };
            let written =
                if origin.is_properties() { key.strip_decoration(&text) } else { Ok(&*text) };
            let text = match written.and_then(|text| expand_home(key, text)) {
                Ok(text) => text,
                Err(expected) => {
                    refused.push(format!("{origin}: {name}={text}: {expected}"));
                    continue;
                }
            };
            match key.parse(&text) {
                Err(expected) => refused.push(format!("{origin}: {name}={text}: {expected}")),
                Ok(value) if key.effect == Effect::DefaultOnly && !is_default(key, &value) => {
                    refused.push(format!(
                        "{origin}: {name}={text}: not supported, and ignoring it would be \
                         unsafe; only the default value {:?} is accepted",
                        key.default
                    ));
                }
                Ok(value) => {
                    if !is_default(key, &value) {
                        settings.warnings.extend(warning(key, &text, &origin));
                    }
                    settings.set.insert(key.name, (value, origin));
                }
            }
        }
        settings.warnings.extend(settings.renamed.iter().cloned());
        if refused.is_empty() { Ok(settings) } else { Err(ConfigError::Refused(refused)) }
    }

    /// Returns one warning for each setting that was accepted but has no effect.
    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns only the warnings about obsolete key names.
    pub(crate) fn renamed(&self) -> &[String] {
        &self.renamed
    }

    /// Returns the kind of server that these settings configure.
    pub(crate) fn role(&self) -> Role {
        self.role
    }

    /// Returns every key with its effective value. Passwords are omitted, because any client that
    /// may query the configuration receives this list.
    pub(crate) fn all(&self) -> Vec<(String, String)> {
        let value = |key: &Key| match self.set.get(key.name) {
            Some((value, _)) => as_text(value),
            None => key.default.to_owned(),
        };
        let visible = known::keys(self.role).filter(|key| !key.is_secret());
        visible.map(|key| (key.name.to_owned(), value(key))).collect()
    }

    /// Returns the key, value and origin of each explicit setting, sorted by line number. Passwords
    /// are masked.
    pub(crate) fn set(&self) -> Vec<(&'static Key, String, &Origin)> {
        let key = |name: &str| known::find(self.role, name).expect("only known keys are set");
        let text = |key: &Key, value| if key.is_secret() { "***".into() } else { as_text(value) };
        let all =
            self.set.iter().map(|(name, (value, from))| (key(name), text(key(name), value), from));
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(_, _, origin)| origin.line());
        all
    }

    /// Creates an error for a value that fails a later check, such as a conflict with another
    /// setting.
    pub(crate) fn refuse(&self, name: &str, expected: &str) -> ConfigError {
        let origin = self.set.get(name).map_or(&Origin::CommandLine, |(_, origin)| origin);
        ConfigError::Refused(vec![format!("{origin}: {name}: {expected}")])
    }

    /// Returns true if the key was set explicitly, even to its default value.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.set.contains_key(name)
    }

    /// Returns the value of a string key, or its default.
    pub(crate) fn text(&self, name: &str) -> String {
        match self.value(name) {
            Value::Text(text) => text,
            other => unreachable!("{name} was read as a string but is {other:?}"),
        }
    }

    /// Returns the value of a numeric key, or its default.
    pub(crate) fn number(&self, name: &str) -> u64 {
        match self.value(name) {
            Value::Number(number) => u64::try_from(number).unwrap_or(0),
            other => unreachable!("{name} was read as a number but is {other:?}"),
        }
    }

    /// Returns the value of a boolean key, or its default.
    pub(crate) fn flag(&self, name: &str) -> bool {
        match self.value(name) {
            Value::Flag(flag) => flag,
            other => unreachable!("{name} was read as a boolean but is {other:?}"),
        }
    }

    fn value(&self, name: &str) -> Value {
        if let Some((value, _)) = self.set.get(name) {
            return value.clone();
        }
        let key = known::find(self.role, name).expect("callers read only known keys");
        key.parse(key.default).expect("a test verifies that all defaults are valid")
    }
}

fn as_text(value: &Value) -> String {
    match value {
        Value::Flag(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        Value::Text(text) => text.clone(),
    }
}

/// Returns the warning for a key that has a non-default value, if the key has no effect.
fn warning(key: &Key, text: &str, origin: &Origin) -> Option<String> {
    let (name, advice) = (key.name, known::advice(key.name));
    match key.effect {
        Effect::Supported | Effect::DefaultOnly => None,
        Effect::Unimplemented => Some(format!(
            "{origin}: {name}={text} has no effect: hotfire does not implement this key; {advice}"
        )),
        Effect::NotApplicable => Some(format!(
            "{origin}: {name}={text} has no effect: it applies only to the Java broker; {advice}"
        )),
    }
}

/// Returns true if `value` equals the key's parsed default.
fn is_default(key: &Key, value: &Value) -> bool {
    key.parse(key.default).is_ok_and(|default| default == *value)
}

/// Expands a leading `~` in a path value to the home directory. Rejects paths that contain
/// variables.
fn expand_home(key: &Key, text: &str) -> Result<String, String> {
    if !key.is_path() {
        return Ok(text.to_owned());
    }
    if text.contains("${") || text.starts_with('$') {
        return Err("variables are not expanded; write the full path".to_owned());
    }
    match text.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with('/')) {
        None => Ok(text.to_owned()),
        Some(rest) => match std::env::var("HOME") {
            Ok(home) => Ok(format!("{home}{rest}")),
            Err(_) => Err("failed to expand ~: $HOME is not set; write the full path".to_owned()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::super::raw::from_command_line;
    use super::*;

    fn settings(role: Role, pairs: &[&str]) -> Result<Settings, ConfigError> {
        let pairs = pairs.iter().map(|pair| from_command_line(pair).unwrap()).collect();
        Settings::check(role, pairs)
    }

    fn refusal(role: Role, pair: &str) -> String {
        settings(role, &[pair]).unwrap_err().to_string()
    }

    #[test]
    fn unset_keys_have_rocketmq_defaults() {
        let settings = settings(Role::Broker, &[]).unwrap();
        assert_eq!(settings.text("flushDiskType"), "ASYNC_FLUSH");
        assert_eq!(settings.number("mappedFileSizeCommitLog"), 1 << 30);
        assert!(settings.flag("autoCreateTopicEnable"));
    }

    #[test]
    fn the_last_value_of_a_key_wins() {
        let set = ["flushDiskType=SYNC_FLUSH", "brokerName=a", "brokerName=b"];
        let settings = settings(Role::Broker, &set).unwrap();
        assert_eq!(settings.text("brokerName"), "b");
        assert_eq!(settings.text("flushDiskType"), "SYNC_FLUSH");
    }

    #[test]
    fn a_misspelt_key_is_refused_with_the_nearest_name() {
        assert_eq!(
            refusal(Role::Broker, "flushDiskTyp=SYNC_FLUSH"),
            "--set: unknown key flushDiskTyp; did you mean flushDiskType?"
        );
        assert_eq!(
            refusal(Role::Broker, "brokername=a"),
            "--set: unknown key brokername; did you mean brokerName?"
        );
    }

    #[test]
    fn dissimilar_key_is_rejected_without_a_suggestion() {
        let refusal = refusal(Role::Broker, "zzzzzzzz=1");
        assert!(refusal.starts_with("--set: unknown key zzzzzzzz"), "{refusal}");
        assert!(!refusal.contains("did you mean"), "{refusal}");
    }

    #[test]
    fn a_key_of_the_other_role_is_refused_with_that_role() {
        assert_eq!(
            refusal(Role::Namesrv, "flushDiskType=SYNC_FLUSH"),
            "--set: flushDiskType is a key of the broker, not of the name server"
        );
    }

    #[test]
    fn invalid_value_is_rejected_with_the_expected_format() {
        let cases = [
            ("flushDiskType=SYNC", "flushDiskType=SYNC: expected ASYNC_FLUSH or SYNC_FLUSH"),
            ("listenPort=70000", "listenPort=70000: expected an integer from 0 to 65535"),
            ("maxMessageSize=4M", "maxMessageSize=4M: expected an integer from 1 to 16777216"),
            ("autoCreateTopicEnable=yes", "autoCreateTopicEnable=yes: expected true or false"),
        ];
        for (pair, expected) in cases {
            assert_eq!(refusal(Role::Broker, pair), format!("--set: {expected}"));
        }
    }

    #[test]
    fn all_errors_are_reported_together() {
        let error = settings(Role::Broker, &["listenPort=a", "brokerNam=b"]).unwrap_err();
        assert_eq!(error.to_string().lines().count(), 2);
    }

    #[test]
    fn default_only_key_rejects_other_values() {
        let refusal = refusal(Role::Broker, "enableControllerMode=true");
        assert!(refusal.contains("not supported"), "{refusal}");
        assert!(settings(Role::Broker, &["brokerRole=ASYNC_MASTER"]).is_ok());
    }

    #[test]
    fn a_key_without_effect_warns_unless_it_is_at_its_default() {
        let set =
            ["haTransferBatchSize=1", "haMaxGapNotInSync=268435456", "sendMessageThreadPoolNums=9"];
        let settings = settings(Role::Broker, &set).unwrap();
        assert_eq!(settings.warnings().len(), 2);
        assert!(settings.warnings()[0].contains("does not implement"));
        assert!(settings.warnings()[1].contains("Java broker"));
    }
}
