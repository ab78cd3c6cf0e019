//! The admin client shared by the commands that inspect and change a cluster.

use std::collections::BTreeSet;
use std::sync::MutexGuard;

use hotfire_client::health::{KnownBrokers, Missed, Survey};
use hotfire_client::{Admin, ClientError, Master, similar_names};
use runtime::sync::Mutex;

use super::args::NameServers;
use super::diagnosis::{INCOMPLETE, NO_MASTER};
use super::system_names::user_names;
use super::tool::Tool;
use crate::failure::{Failure, Unknown};
use crate::term::output;

/// A cluster connection with an admin client, used for the duration of one command.
pub(crate) struct AdminSession {
    pub(crate) tool: Tool,
    pub(crate) admin: Admin,
    /// The reasons why brokers are missing from the command's output.
    gaps: Mutex<BTreeSet<String>>,
    /// The failures on single brokers, after which the command has continued.
    failures: Mutex<Vec<Failure>>,
    /// The suggested fix for an incomplete result.
    remedy: Mutex<&'static str>,
}

impl AdminSession {
    /// Creates a client for the given name servers.
    pub(crate) fn start(servers: &NameServers) -> Result<Self, Failure> {
        Tool::start(servers.namesrv.clone()).map(Self::new)
    }

    /// Creates a session that uses the client of `tool`.
    pub(crate) fn new(tool: Tool) -> Self {
        Self {
            admin: tool.client.admin(),
            tool,
            gaps: Mutex::default(),
            failures: Mutex::default(),
            remedy: Mutex::new(INCOMPLETE),
        }
    }

    /// [Finishes](Self::finish) a command that found its brokers in a route, which omits the brokers
    /// that are down.
    pub(crate) async fn finish_routed(
        tool: Tool,
        result: Result<String, Failure>,
    ) -> Result<(), Failure> {
        let session = Self::new(tool);
        let masters = session.available_masters().await;
        if result.is_ok() {
            session.or_miss(masters);
        }
        session.finish(result).await
    }

    /// Shuts down the client, then prints the command's output or returns its failure. Fails after
    /// printing if the output is incomplete.
    pub(crate) async fn finish(self, result: Result<String, Failure>) -> Result<(), Failure> {
        let result = match result {
            Err(failure) => Err(self.add_suggestions(failure).await),
            text => text,
        };
        self.tool.client.shutdown().await;
        match result {
            Ok(text) => _ = output::write(text.as_bytes())?,
            Err(failure) => self.failures.lock().insert(0, failure),
        }
        self.check_complete()
    }

    /// Adds the existing names that resemble an unknown topic or group. A failed query adds nothing.
    async fn add_suggestions(&self, mut failure: Failure) -> Failure {
        let Some(unknown) = failure.unknown.take().filter(|_| self.is_complete()) else {
            return failure;
        };
        let (Unknown::Topic(name) | Unknown::Group(name)) = &unknown;
        let wants_topics = matches!(unknown, Unknown::Topic(_));
        let names = user_names(self.admin.clone(), wants_topics).await.unwrap_or_default();
        if names.contains(&**name) {
            return failure;
        }
        failure.suggest(&similar_names(name, names.iter().map(String::as_str)))
    }

    /// Converts the error of a missed broker or replica into a failure with a suggested fix.
    pub(crate) fn failed_on(&self, what: &str, missed: &Missed) -> Failure {
        if missed.is_unregistered() {
            return Failure::new(what).because(missed.to_string()).remedy(INCOMPLETE);
        }
        self.tool.failed(format!("{what} of {}", missed.broker), &missed.error)
    }

    /// Fails if a broker was skipped since the last call.
    pub(crate) fn check_complete(&self) -> Result<(), Failure> {
        let gaps = std::mem::take(&mut *self.gaps());
        let mut failures = std::mem::take(&mut *self.failures.lock()).into_iter();
        let first = match failures.next() {
            Some(failure) => failure,
            None if gaps.is_empty() => return Ok(()),
            None => Failure::new("the result is incomplete").remedy(*self.remedy.lock()),
        };
        Err(failures.map(|it| it.summary()).chain(gaps).fold(first, Failure::because))
    }

    /// Records why the result is incomplete, so that the command fails after printing its output.
    pub(crate) fn record_gap(&self, cause: String) {
        self.gaps().insert(cause);
    }

    /// Replaces the suggested fix for an incomplete result.
    pub(crate) fn set_remedy(&self, remedy: &'static str) {
        *self.remedy.lock() = remedy;
    }

    /// Returns true if no broker has been skipped.
    pub(crate) fn is_complete(&self) -> bool {
        self.gaps().is_empty() && self.failures.lock().is_empty()
    }

    /// Returns the response of the broker called `name`. If the request failed, records that the
    /// output is incomplete and returns `None`. Fails if the broker denied the request.
    pub(crate) fn or_skip<T>(
        &self,
        name: &str,
        response: Result<T, ClientError>,
    ) -> Result<Option<T>, Failure> {
        match response {
            Ok(response) => Ok(Some(response)),
            Err(error) if error.is_denied() => {
                Err(self.tool.failed(format!("{name} denied the request"), &error))
            }
            Err(error) => {
                self.gaps().insert(format!("{name}: {error}"));
                Ok(None)
            }
        }
    }

    /// Returns the result of a change on one broker. If the change failed, records that
    /// failure and returns `None`, so that the command continues with the other brokers.
    pub(crate) fn or_miss<T>(&self, result: Result<T, Failure>) -> Option<T> {
        result.map_err(|failure| self.failures.lock().push(failure)).ok()
    }

    /// Records the brokers and replicas that a command has missed.
    pub(crate) fn record_missed(&self, missed: &[Missed]) {
        let mut denying = BTreeSet::new();
        for it in missed {
            match it.error.is_denied() {
                // The replicas of a broker name have the same accounts.
                true if !denying.insert(&it.broker) => {}
                true => self
                    .failures
                    .lock()
                    .push(self.tool.failed(format!("{} denied the request", it.broker), &it.error)),
                false => self.record_gap(it.to_string()),
            }
        }
    }

    /// Returns the master of every known broker, or only of the broker called `name`. Fails if one
    /// of those brokers has no master.
    pub(crate) async fn masters(&self, name: Option<&str>) -> Result<Vec<Master>, Failure> {
        let known = self.known(name).await?;
        let missing: Vec<String> = known.missing().into_iter().map(|it| it.broker).collect();
        if missing.is_empty() {
            return Ok(known.masters());
        }
        let what = format!("no master is registered for {}", missing.join(", "));
        Err(Failure::new(what).remedy(NO_MASTER))
    }

    /// Returns the registered masters, for a command that prints partial results. Each known broker
    /// without a master makes the output incomplete.
    pub(crate) async fn available_masters(&self) -> Result<Vec<Master>, Failure> {
        let known = self.known(None).await?;
        self.record_missed(&known.missing());
        Ok(known.masters())
    }

    /// Returns the masters that respond, of all known brokers or of the broker called `name`. Each
    /// other broker makes the result incomplete. Fails if no master responds.
    pub(crate) async fn reachable_masters(
        &self,
        name: Option<&str>,
    ) -> Result<Vec<Master>, Failure> {
        let probe = |master: Master| async move {
            // Every account may read the status, so the probe causes no denial in the audit log.
            match self.tool.client.copies(&master.address).await {
                Err(error @ ClientError::Remoting(_)) => Err(error),
                _ => Ok(()),
            }
        };
        let outcome = self.known(name).await?.on_masters(probe).await;
        if let ([], [first, others @ ..]) = (&outcome.reached[..], &outcome.missed[..]) {
            self.record_missed(others);
            return Err(self
                .tool
                .failed(format!("failed to reach {}", first.broker), &first.error));
        }
        self.record_missed(&outcome.missed);
        Ok(outcome.reached.into_iter().map(|(master, ())| master).collect())
    }

    /// Returns a client that is limited to the [reachable masters](Self::reachable_masters).
    pub(crate) async fn reachable_admin(&self) -> Result<Admin, Failure> {
        Ok(self.admin.limited_to(self.reachable_masters(None).await?))
    }

    /// Returns all known brokers, or only the broker called `name`. Fails if no broker matches.
    pub(crate) async fn known(&self, name: Option<&str>) -> Result<KnownBrokers, Failure> {
        let mut known = self.admin.known_brokers().await.map_err(|it| self.listing_failed(&it))?;
        known.brokers.retain(|it, _| name.is_none_or(|name| name == it));
        self.require_any(&known, name).map(|()| known)
    }

    /// Returns the replicas of the brokers that [`known`](Self::known) returns.
    pub(crate) async fn survey(&self, name: Option<&str>) -> Result<Survey, Failure> {
        let mut survey = self.admin.survey().await.map_err(|it| self.listing_failed(&it))?;
        if let Some(name) = name {
            survey.retain(name);
        }
        self.require_any(&survey.known, name).map(|()| survey)
    }

    /// Returns the [survey](Self::survey) without the stopped followers of replica groups, and prints
    /// a warning for each, because it may still accept a revoked key.
    pub(crate) async fn survey_for_account_changes(
        &self,
        name: Option<&str>,
    ) -> Result<Survey, Failure> {
        let mut survey = self.survey(name).await?;
        for replica in survey.remove_stopped_followers() {
            output::warn(&format!(
                "{}: replica {} is down or unreachable, and keeps its accounts until it has caught up",
                replica.broker,
                replica.label()
            ));
        }
        Ok(survey)
    }

    fn listing_failed(&self, error: &ClientError) -> Failure {
        self.tool.failed("failed to list the brokers", error)
    }

    fn require_any(&self, known: &KnownBrokers, name: Option<&str>) -> Result<(), Failure> {
        let (what, remedy) = match name {
            _ if !known.brokers.is_empty() => return Ok(()),
            Some(name) => {
                (format!("broker {name} not found"), "list the brokers with `hotfire cluster`")
            }
            None => (
                "no brokers found".to_owned(),
                "wait a few seconds if the nodes have just started; otherwise read their logs",
            ),
        };
        Err(Failure::new(what)
            .because(format!("no matching broker is registered at {}", self.tool.namesrv))
            .remedy(remedy))
    }

    fn gaps(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.gaps.lock()
    }
}
